"""Tests that a planned stop waits for running scheduled jobs, and reports any that it
interrupts.
"""

from types import SimpleNamespace

import pytest

from stead.hosts import running_jobs
from stead.hosts.running_jobs import RunningJob
from stead.project import job_scopes
from stead.project.configuration.project_file import Project
from stead.project.hosts import Host
from stead.project.snapshot import Snapshots
from supervisor.model.messages.service_status import ProcessRow, RunRow, ServiceRow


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


def test_a_stop_waits_until_the_job_has_finished(monkeypatch):
    monkeypatch.setattr(running_jobs, "POLL_S", 0)
    host = JobHost("web1", "shop", polls=5)
    assert running_jobs.wait({host: ["shop"]}, wait_s=60) == []
    assert host.polls == 0


def test_job_still_running_after_timeout_is_reported(capsys):
    # Only `shop` is being stopped, so the job of `forum` is ignored.
    scope = {JobHost("web1", "shop", "forum"): ["shop"]}
    assert running_jobs.wait(scope, wait_s=0) == [RunningJob("web1", "shop", "invoices", "1")]
    assert len(running_jobs.plan(scope)) == 1
    running_jobs.finish(scope, wait_s=3600)  # The same run gets no second wait.
    assert "invoices" in capsys.readouterr().err


@pytest.mark.parametrize(("neighbor", "clients"), [("forum", []), ("shop-redis", ["shop"])])
def test_a_reboot_affects_all_local_jobs_and_the_clients_of_a_database(neighbor, clients):
    """Host web1 reboots. Jobs on web2 are affected only if their database runs on web1."""
    first, second = JobHost("web1", "shop", neighbor), JobHost("web2", "shop", "forum")
    hosts = SimpleNamespace(project=Project(name="shop"), connected=[first, second])
    jobs = running_jobs.read_running(
        job_scopes.select_host(hosts.project.service, hosts.connected, first)
    )
    assert [job.service for job in jobs if job.host == "web1"] == ["shop", neighbor]
    assert [job.service for job in jobs if job.host == "web2"] == clients
