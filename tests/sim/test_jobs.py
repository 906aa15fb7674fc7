"""Test which hosts of a service group run a scheduled (cron) job.

By default, each run happens on a single host, which is chosen without needing a majority.
"""

from collections import Counter

import pytest

from supervisor.base import clock
from supervisor.service.jobs.job_scheduler import Scheduler
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.service import PACKAGE
from tests.support.supervisor.simulated_programs import Program, fails

pytestmark = [pytest.mark.simulation, pytest.mark.slow, pytest.mark.long]
PERIOD_S = 120
FILES = {
    "service.toml": f"{PACKAGE['service.toml']}[process.digest]\ncron = '*/2 * * * *'\n",
    "hooks/process-digest": "#!/bin/sh\ntrue\n",
}


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        yield fleet


def start_group(fleet, files=FILES, **options):
    fleet.publish("t/web/1", files)
    fleet.load("t/web", **options)
    hosts = fleet.add_hosts(2)
    fleet.until_serving()
    fleet.until("the job has run", lambda: count_runs(fleet).total())
    fleet.wait(10)
    return hosts


def count_runs(fleet):
    return Counter({host.name: len(host.start_times("web.digest")) for host in fleet.hosts})


def collect_job_runs(fleet, periods):
    """Wait for `periods` scheduled times, and return the host name of each run, sorted."""
    before = count_runs(fleet)
    fleet.wait(periods * PERIOD_S)
    return sorted((count_runs(fleet) - before).elements())


@pytest.mark.parametrize(("options", "runs"), [({}, 2), ({"jobs": "each-host"}, 4)])
def test_the_mode_decides_how_often_a_job_runs(fleet, options, runs):
    """The group has two hosts, and the job is due twice."""
    start_group(fleet, **options)
    assert len(collect_job_runs(fleet, 2)) == runs


def test_job_fails_over_and_is_not_repeated_when_the_first_host_returns(fleet):
    hosts = start_group(fleet)
    other, runner = sorted(hosts, key=lambda host: count_runs(fleet)[host.name])
    runner.power_off()
    assert collect_job_runs(fleet, 2) == [other.name] * 2
    runner.power_on()
    assert len(collect_job_runs(fleet, 2)) == 2


def test_job_moves_on_when_its_service_is_stopped_on_the_runner(fleet):
    hosts = start_group(fleet)
    other, runner = sorted(hosts, key=lambda host: count_runs(fleet)[host.name])
    assert runner.stead("svc", "stop", "web").returncode == 0
    assert collect_job_runs(fleet, 2) == [other.name] * 2


def test_each_side_of_a_partition_runs_the_job(fleet):
    first, second = start_group(fleet)
    fleet.partition([first], [second])
    assert collect_job_runs(fleet, 1) == ["h1", "h2"]
    fleet.heal()
    assert len(collect_job_runs(fleet, 1)) == 1


@pytest.mark.parametrize("name", ["h1", "h2"])
def test_job_with_run_on_runs_only_on_that_host(fleet, name):
    start_group(fleet, run_on=[f"digest={name}"])
    assert collect_job_runs(fleet, 1) == [name]


def test_a_failure_is_resolved_once_another_host_has_run_the_job(fleet):
    hosts = start_group(fleet)
    other, runner = sorted(hosts, key=lambda host: count_runs(fleet)[host.name])
    other.stub_hook("web.digest", "run", fails(1))
    runner.power_off()
    collect_job_runs(fleet, 1)
    runner.power_on()
    fleet.wait(20)
    assert [row["event"] for row in other.send_command("incident list")["incidents"]] == [
        "job failed"
    ]
    collect_job_runs(fleet, 1)
    assert other.send_command("incident list")["incidents"] == []


@pytest.mark.parametrize(("overlap", "later_runs"), [("skip", 0), ("queue", 1)])
def test_a_run_overlaps_none_that_the_previous_runner_has_begun(fleet, overlap, later_runs):
    """A member is the runner only while it serves, but its run outlasts a restart."""
    service_file = f"{FILES['service.toml']}overlap = '{overlap}'\n"
    hosts = start_group(fleet, FILES | {"service.toml": service_file})
    other, runner = sorted(hosts, key=lambda host: count_runs(fleet)[host.name])
    runner.stub_hook("web.digest", "run", Program(after_s=2.5 * PERIOD_S))
    assert collect_job_runs(fleet, 1) == [runner.name]

    runner.stub_hook("web", "run", fails(1))
    runner.exit("web", code=1)

    assert collect_job_runs(fleet, 2) == []
    assert collect_job_runs(fleet, 0.75) == [other.name] * later_runs
    assert collect_job_runs(fleet, 0.25) == [other.name]


def test_a_host_starts_the_run_that_it_has_claimed_although_another_has_become_the_runner(
    fleet, monkeypatch
):
    hosts = start_group(fleet)
    other, runner = sorted(hosts, key=lambda host: count_runs(fleet)[host.name])
    before = count_runs(fleet)
    fleet.wait(PERIOD_S - clock.wall() % PERIOD_S + 0.1)  # The claim is on its way.
    assert count_runs(fleet) == before
    monkeypatch.setattr(Scheduler, "_choose_runner", lambda _: other.internals.sys.member_id)
    assert collect_job_runs(fleet, 0.5) == [runner.name]
    assert collect_job_runs(fleet, 1) == [other.name]
