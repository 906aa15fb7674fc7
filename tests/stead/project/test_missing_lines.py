"""A project gets one refusal for all choices that its file leaves open, before anything changes."""

import copy

import pytest
from msgspec import UNSET

from stead.files.project_directory import find_project
from stead.hosts.protocol import ABILITIES
from stead.project.hosts import Hosts
from stead.project.steps import missing_lines
from steadlib.errors import ErrorCode
from supervisor.fleet.core.project_record import Record
from supervisor.model.messages.service_status import ProcessRow
from tests.support.errors import raises_error
from tests.support.projects.fake_agent import FakeAgent, build_default
from tests.support.projects.fake_deployments import FIRST, PROJECT, SECOND, deploy, ring

__all__ = ["ring"]  # Fixtures.


@pytest.fixture
def agents(ring):
    return [FakeAgent(host, ABILITIES) for host in ring.hosts]


def configure(ring, *lines):
    (ring.directory / "stead.toml").write_text(PROJECT + "\n".join(lines))


def list_missing(agents):
    """Return the lines that a refused deployment names."""
    before = copy.deepcopy([(agent.record, agent.installed) for agent in agents])
    with raises_error(ErrorCode.MISSING_LINES) as caught:
        deploy(agents, SECOND)
    assert [(agent.record, agent.installed) for agent in agents] == before
    return [item["line"] for item in caught.value.data["lines"]]


def deploy_as_earlier_version(ring, agents):
    """Deploy a project that is not isolated, and whose job runs on each host."""
    job = build_default(ProcessRow, process="digest", schedule="* * * * *")
    for agent in agents:
        agent.row_changes = {"isolation": UNSET, "processes": [job]}
    configure(ring, "isolate = false", 'jobs = "each-host"')
    deploy(agents, FIRST)


def test_one_refusal_names_all_lines(ring, agents):
    deploy_as_earlier_version(ring, agents)
    agents[1].data_files = ["uploads/1.png"]
    configure(ring)
    assert list_missing(agents) == ['jobs = "once"', "isolate = true", "disposable-data = true"]
    configure(ring, "isolate = false", 'jobs = "each-host"', "disposable-data = true")
    deploy(agents, SECOND)
    assert ring.release == SECOND


def test_no_line_delays_the_removal_of_a_host(ring, agents):
    deploy_as_earlier_version(ring, agents)
    agents[1].data_files = ["uploads/1.png"]
    configure(ring, 'jobs = "each-host"')
    deploy(agents, FIRST, command_name="host remove", checks_protection=False, should_build=False)


@pytest.mark.parametrize("line", ["disposable-data = true", 'backup-at = "never"'])
def test_separate_data_needs_consent_that_it_is_not_backed_up(ring, agents, line):
    configure(ring, "separate-data = true")
    assert list_missing(agents) == ["disposable-data = true"]
    configure(ring, "separate-data = true", line)
    deploy(agents, FIRST)


def test_an_emptied_application_is_not_restarted_unless_its_data_is_disposable(ring, agents):
    deploy(agents, FIRST)
    agents[2].emptied_services = ["shop", "blog"]
    assert list_missing(agents) == ["disposable-data = true"]
    with Hosts(find_project("production").project, ring.directory) as hosts:
        hosts.start_agents(agents)
        with raises_error(ErrorCode.MISSING_LINES):
            missing_lines.require_data(hosts)
    configure(ring, "disposable-data = true")
    deploy(agents, SECOND)
    assert all(Record.from_wire(agent.record).has_disposable_data for agent in agents)


def test_no_line_lets_an_emptied_server_start(ring, agents):
    configure(ring, "disposable-data = true")
    deploy(agents, FIRST)
    agents[0].emptied_services = ["shop-postgresql"]
    assert list_missing(agents) == [""]
