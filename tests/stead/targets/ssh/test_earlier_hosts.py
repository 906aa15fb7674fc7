"""Test that replacing all hosts of a fleet starts no second, empty fleet unasked."""

import tomllib
from contextlib import suppress
from unittest.mock import MagicMock, Mock

import pytest
from msgspec.structs import replace

from stead.apply.confirmation import confirm
from stead.apply.executor import Executor
from stead.clones import run_git
from stead.files import project_file
from stead.files.fleet_file import parse_fleet_file
from stead.files.project_translation import Circumstances, translate
from stead.plan.plan_steps import PublishRevision
from stead.plan.ring_state import RingState
from stead.targets.ssh import apply, earlier_hosts, setup
from stead.targets.ssh.setup_rules import HostSurvey
from steadlib.errors import ConflictError
from supervisor.fleet.core.declaration import Declaration
from tests.support.errors import raises_error

FILE = """
fleet.name = "{name}"
service.web = {{ ident = "t/web", roles = ["web"] }}
hosts."me@{host}" = ["web"]
environments.staging.hosts."me@test" = ["web"]
"""
RUNNING = {"keys": "shop-1", "supervisor": "active", "services": "web"}


@pytest.fixture
def write(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))

    def write(host, name="shop", environment="production"):
        path, text = tmp_path / "fleet.toml", FILE.format(host=host, name=name)
        path.write_text(text)
        return parse_fleet_file(tomllib.loads(text), str(path), environment)

    return write


def commit(directory, file="fleet.toml"):
    identity = ("-c", "user.name=ann", "-c", "user.email=ann@example.org")
    for arguments in (["init"], ["add", file], [*identity, "commit", "-m", "edit"]):
        assert run_git(directory, *arguments).ok


def survey(**facts):
    return HostSurvey.parse("\n".join(f"stead-survey {name} {facts[name]}" for name in facts))


def test_git_knows_the_hosts_that_the_same_ring_had(write, tmp_path):
    first = write("old")
    commit(tmp_path)
    assert earlier_hosts.list_earlier_hosts(first) == []
    replaced = write("new")
    assert earlier_hosts.list_earlier_hosts(replaced) == ["me@old"]
    commit(tmp_path)
    assert earlier_hosts.list_earlier_hosts(replaced) == ["me@old"]
    assert earlier_hosts.list_earlier_hosts(write("new", environment="staging")) == []
    assert earlier_hosts.list_earlier_hosts(write("new", name="other")) == []


def test_this_machine_knows_its_last_hosts_until_they_are_purged(write):
    fleet = write("old")
    earlier_hosts.record_hosts(fleet, fleet.ssh_hosts)
    assert earlier_hosts.list_earlier_hosts(write("new")) == ["me@old"]
    assert earlier_hosts.list_earlier_hosts(fleet) == ["me@old"]  # It may have been reinstalled.
    assert earlier_hosts.list_earlier_hosts(write("new", environment="staging")) == []
    earlier_hosts.forget_hosts(fleet)
    assert earlier_hosts.list_earlier_hosts(fleet) == []


def test_a_first_ring_needs_no_confirmation(write):
    assert earlier_hosts.plan_replacement(write("new"), [], {}) == []


@pytest.mark.parametrize(
    "surveys",
    [
        {},
        {"me@old": survey(**RUNNING | {"supervisor": "inactive"})},
        {"me@old": survey(**RUNNING | {"keys": "other-1"})},
    ],
)
def test_a_ring_that_replaces_a_lost_or_stopped_one_needs_confirmation(write, surveys):
    steps = earlier_hosts.plan_replacement(write("new"), ["me@old"], surveys)
    with pytest.raises(ConflictError):
        confirm(steps, can_prompt=False)


def test_an_earlier_host_that_still_runs_the_fleet_must_be_listed(write):
    with raises_error("missing_lines") as caught:
        earlier_hosts.plan_replacement(write("new"), ["me@old"], {"me@old": survey(**RUNNING)})
    (missing,) = caught.value.data["lines"]
    assert (missing["table"], tomllib.loads(missing["line"])) == ("hosts", {"me@old": []})


@pytest.mark.parametrize("is_refused", [True, False])
def test_only_an_apply_that_publishes_services_leaves_a_ring_to_replace(
    write, monkeypatch, is_refused
):
    def apply_to_target(target, *_):
        if is_refused:
            raise ConflictError("the file", "is refused")
        step = Mock(PublishRevision, declaration=Declaration(services={"web": None}), restore=None)
        step.new_configs = {}
        Executor(replace(target, ring=Mock()), MagicMock(), Mock(clone=None)).run_step(step)

    fleet, connections = write("old"), MagicMock(failures={})
    connections.__enter__.return_value, connections.fleet = connections, fleet
    connections.__exit__.return_value = False
    monkeypatch.setattr(apply, "Connections", lambda _: connections)
    monkeypatch.setattr(apply, "find_settled_members", lambda *_, **__: {})
    monkeypatch.setattr(apply, "apply_to_target", apply_to_target)
    with suppress(ConflictError):
        apply.apply_over_ssh(fleet, Mock(dry_run=False), None)

    earlier = earlier_hosts.list_earlier_hosts(write("new"))
    assert bool(earlier_hosts.plan_replacement(write("new"), earlier, {})) != is_refused


@pytest.mark.parametrize(("revision", "is_replaced"), [(0, False), (1, False), (5, True)])
def test_a_host_that_was_only_set_up_has_no_ring_to_replace(
    write, tmp_path, monkeypatch, revision, is_replaced
):
    write("old")
    commit(tmp_path)
    connections = MagicMock(fleet=write("new"))
    connections.__enter__.return_value = connections
    connections.try_each = lambda work, entries, **_: list(map(work, entries))
    connections.survey.return_value = survey(keys="shop-1", supervisor="active")
    state = replace(RingState.build_empty("shop").fleet, revision=revision)
    connections.read_fleet.return_value = state
    monkeypatch.setattr(setup, "Connections", lambda *_, **__: connections)

    assert bool(setup.Setup(connections, assume_yes=False).plan_replacement()) == is_replaced


def write_project(directory, host):
    (directory / "stead.toml").write_text(text := f'name = "shop"\nhosts = ["{host}"]\n')
    return translate(project_file.parse(text, "production"), directory, Circumstances(ring="shop"))


def test_git_knows_the_hosts_that_a_project_had(write, tmp_path):
    write_project(tmp_path, "old")
    commit(tmp_path, "stead.toml")
    replaced = write_project(tmp_path, "me@new")
    assert earlier_hosts.list_earlier_hosts(replaced) == ["@old"]
    assert earlier_hosts.list_known_hosts(replaced) == {"@old"}


def test_a_project_replaces_only_a_host_that_no_longer_runs_it(write, tmp_path):
    project, running = write_project(tmp_path, "new"), survey(**RUNNING | {"services": "shop"})
    with pytest.raises(ConflictError):
        earlier_hosts.plan_replacement(project, ["@old"], {"@old": running})
    (line,) = earlier_hosts.plan_replacement(project, ["@old"], {"@old": survey(**RUNNING)})
    assert line.is_removal
