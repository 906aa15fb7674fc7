"""Tests for rollouts in a simulated group where some members are already crashing.

A member that fails with the old release is no evidence against the new release. `word` is the test
service's configuration setting.
"""

import pytest

from supervisor.cluster.rollout.core.document import Result
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.rollouts import GROUP, finish_rollout, get_rollout
from tests.support.sim.fleet.service import CRASHES
from tests.support.supervisor.simulated_programs import fails

pytestmark = pytest.mark.simulation


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1")
        fleet.load("t/web", strategy="rolling")
        fleet.add_hosts(3)
        fleet.until_serving()
        fleet.wait(15)
        yield fleet


def break_hosts(fleet, hosts):
    """Crash the service on these hosts, and make each restart fail.

    `host.holder.clear_override` repairs a host by restoring its real run hook.
    """
    for host in hosts:
        host.stub_hook("web", "run", fails(1))
        host.exit("web", code=1)
    fleet.wait(10)


@pytest.mark.parametrize("kind", ["release", "word"])
def test_a_good_change_succeeds_and_names_the_members_left_out(fleet, kind):
    healthy, *broken = fleet.hosts
    break_hosts(fleet, broken)
    value = fleet.publish("t/web/2") if kind == "release" else "new"
    if kind == "word":
        healthy.send_command("config apply", group=str(GROUP), body=b'word = "new"', wait_s=0)
    rollout = finish_rollout(fleet)
    assert (rollout.result, rollout.quarantine) == (Result.DONE, ())
    status = healthy.send_command("deploy status", group=str(GROUP))
    for host in broken:
        assert host.name in status["because"]
        host.holder.clear_override("web", "run")
    fleet.until_serving(**{kind: value})


@pytest.mark.parametrize("broken_count", [1, 3])
def test_a_bad_release_is_still_rolled_back(fleet, broken_count):
    break_hosts(fleet, fleet.hosts[:broken_count])
    release = fleet.publish("t/web/2", CRASHES)
    rollout = finish_rollout(fleet)
    assert rollout.result is Result.ROLLED_BACK
    assert [str(entry.release) for entry in rollout.quarantine] == [release]


@pytest.mark.parametrize("position", [0, 2])
def test_a_fix_succeeds_if_it_repairs_one_of_the_broken_members(fleet, position):
    break_hosts(fleet, fleet.hosts)
    release = fleet.publish("t/web/2")
    fleet.step_until("the rollout begins", lambda: get_rollout(fleet))
    name = get_rollout(fleet).roster[position].name
    host = next(host for host in fleet.hosts if host.name == name)
    records = host.internals.services["web"].records
    fleet.step_until("the host switches", lambda: str(records.current.choice.release) == release)
    host.holder.clear_override("web", "run")
    assert finish_rollout(fleet).result is Result.DONE
    assert host.serves(release=release)


def test_members_that_have_recovered_from_a_crash_still_stop_a_bad_release(fleet):
    for host in fleet.hosts:
        host.exit("web", code=1)
    fleet.wait(15)
    fleet.publish("t/web/2", CRASHES)
    assert finish_rollout(fleet).result is Result.ROLLED_BACK
    # Only one host has ever run the crashing release.
    assert len({process.host for process in fleet.processes if process.config["crash"]}) == 1
