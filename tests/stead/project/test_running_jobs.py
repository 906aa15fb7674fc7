"""A planned stop waits for running jobs, and interrupts one only if the user has asked for that."""

from functools import partial
from math import inf
from types import SimpleNamespace
from unittest.mock import Mock

import click
import pytest

from stead.cli.host_reboot import select_jobs
from stead.cli.main import command_tree
from stead.files.project_file import Project
from stead.hosts import running_jobs
from stead.hosts.reboot import reboot_hosts
from stead.hosts.running_jobs import Scope
from stead.project import job_scopes
from stead.project.hosts import Host
from stead.project.snapshot import Snapshots
from steadlib.errors import ErrorCode, UnavailableError
from steadlib.limits import JOB_WAIT_S
from supervisor.model.messages.service_status import GetStatus, ProcessRow, RunRow, ServiceRow
from tests.support.errors import raises_error


class JobHost(Host):
    """A host on which each service has a job that runs for a number of polls."""

    def __init__(self, label, *names, polls=100):
        self.label, self.names, self.polls = label, names, polls
        self.snapshots = Snapshots()
        self.refresh_services()

    def send(self, _):
        self.polls -= 1
        run = RunRow(id="1", outcome="begun" if self.polls > 0 else "ok", because="")
        job = ProcessRow(process="invoices", state="running", schedule="daily", runs=[run])
        return [ServiceRow(service=name, state="ready", processes=[job]) for name in self.names]


@pytest.fixture(autouse=True)
def _no_pause(monkeypatch):
    monkeypatch.setattr(running_jobs, "POLL_S", 0)


def test_a_stop_waits_until_the_job_has_finished():
    host = JobHost("web1", "shop", polls=5)
    running_jobs.finish(Scope({host: ["shop"]}, wait_s=60))
    assert host.polls == 0


def test_a_job_that_outlasts_the_wait_fails_the_command():
    # Only `shop` is being stopped, so the job of `forum` is ignored.
    scope = Scope({JobHost("web1", "shop", "forum", polls=inf): ["shop"]}, wait_s=0.01)
    job = {"host": "web1", "service": "shop", "process": "invoices"}
    assert len(running_jobs.plan(scope)) == 1
    with raises_error(ErrorCode.WORK_UNFINISHED, jobs=[job]) as caught:
        running_jobs.finish(scope)
    assert caught.value.exit_code == UnavailableError.exit_code


def test_only_a_wait_of_zero_interrupts_a_job_and_the_plan_names_it():
    scope = Scope({JobHost("web1", "shop", polls=inf): ["shop"]}, wait_s=0)
    (line,) = running_jobs.plan(scope)
    assert "invoices" in line
    running_jobs.finish(scope)


def test_a_reboot_takes_no_turn_while_a_job_runs_and_resumes_with_the_remaining_hosts():
    host = JobHost("web1", "shop", polls=inf)
    host.send = Mock(wraps=host.send)
    hosts = Mock(members=[host], service="shop", reboot_command="stead host reboot")
    hosts.select_jobs = partial(job_scopes.select_host, "shop", [host])
    with raises_error(ErrorCode.WORK_UNFINISHED, rebooted=[], remaining=["web1"]) as caught:
        reboot_hosts(hosts, ["web1"], 0.01)
    assert {type(call.args[0]) for call in host.send.call_args_list} == {GetStatus}
    assert "stead host reboot web1" in caught.value.next


@pytest.mark.parametrize(
    "command",
    [
        *("up", "down", "restore", "host add", "host remove", "host reboot", "database import"),
        *("fleet down", "fleet restore", "fleet remove-host", "fleet database import"),
    ],
)
def test_each_command_that_waits_for_jobs_can_be_told_to_interrupt_them(command):
    found = command_tree()
    for word in command.split():
        found = found.get_command(click.Context(found), word)
    (option,) = (item for item in found.params if "--wait" in item.opts)
    assert option.default >= JOB_WAIT_S
    assert option.type.convert("0", option, None) == 0


def test_a_fleets_reboot_affects_the_jobs_of_its_services_clients():
    def create_host(**binds):
        rows = {
            name: ServiceRow(service=name, group=f"{name}.default", state="ready", binds=bound)
            for name, bound in binds.items()
        }
        return Mock(services=rows)

    server, client = create_host(db=[]), create_host(shop=["postgresql:db.default"], forum=[])
    scope = select_jobs([server, client], server, 60)
    assert scope.services == {server: ["db"], client: ["shop"]}


@pytest.mark.parametrize(("neighbor", "clients"), [("forum", []), ("shop-redis", ["shop"])])
def test_a_reboot_affects_all_local_jobs_and_the_clients_of_a_database(neighbor, clients):
    """Host web1 reboots. Jobs on web2 are affected only if their database runs on web1."""
    first, second = JobHost("web1", "shop", neighbor), JobHost("web2", "shop", "forum")
    hosts = SimpleNamespace(project=Project(name="shop"), connected=[first, second])
    jobs = running_jobs.read_running(
        job_scopes.select_host(hosts.project.service, hosts.connected, first, wait_s=60)
    )
    assert [job.service for job in jobs if job.host == "web1"] == ["shop", neighbor]
    assert [job.service for job in jobs if job.host == "web2"] == clients
