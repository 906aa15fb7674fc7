"""Test a rollback to a state that no longer starts, as after a migration of the data."""

import pytest

from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.operator import GROUP
from tests.support.supervisor.real_supervisor import RUN

pytestmark = pytest.mark.simulation
DEADLINE_S = 30


@pytest.fixture
def fleet(tmp_path):
    """Return a group that has begun to roll back to the word `first`, which no longer starts."""
    check = f"test -e {tmp_path}/{{{{cfg.word}}}}.obsolete && exit 1"
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1", {"hooks/run": RUN.replace("exec", f"{check}\nexec")})
        policy = {"deadline": f"{DEADLINE_S}s", "min_healthy_time": "2s"}
        fleet.load("t/web", strategy="rolling", policy=policy)
        host, *_ = fleet.add_hosts(3)
        fleet.until_serving()
        fleet.wait(15)
        assert host.stead("config", "apply", GROUP, "word=second").returncode == 0
        (tmp_path / "first.obsolete").touch()
        host.stead("rollout", "rollback", GROUP, "--wait=5")
        yield fleet


def list_down(fleet):
    return [host.name for host in fleet.hosts if not host.serves()]


def test_rollback_halts_at_the_first_member_until_it_recovers(fleet, tmp_path):
    for state in ("turning back", "halted"):
        status = fleet.hosts[0].send_command("deploy status", group=GROUP)
        assert (status["result"], [status["blocked_by"]]) == (state, list_down(fleet))
        assert not fleet.wait_for(lambda: len(list_down(fleet)) > 1, DEADLINE_S + 5)
    (tmp_path / "first.obsolete").unlink()
    fleet.until_serving(word="first")


@pytest.mark.long
@pytest.mark.parametrize("delay_s", [0, DEADLINE_S + 5])
def test_new_change_replaces_a_halted_rollback(fleet, delay_s):
    fleet.wait(delay_s)
    fleet.on_stop.append(lambda _: list_down(fleet) and fleet.fail(AssertionError("two are down")))
    result = fleet.hosts[0].stead("config", "apply", GROUP, "word=third", "--wait=200")
    assert result.returncode == 0, result.stderr
    fleet.until_serving(word="third")


def test_a_change_repairs_broken_members_that_need_each_other(tmp_path):
    """A member serves only after all have started with its word, like a synchronous database."""
    ready = " && ".join(f"test -e {tmp_path}/{{{{cfg.word}}}}.h{n}" for n in (1, 2, 3))
    hooks = {
        "hooks/run": RUN.replace(
            "exec",
            f"test -e {tmp_path}/{{{{cfg.word}}}}.obsolete && exit 1\n"
            f"touch {tmp_path}/{{{{cfg.word}}}}.{{{{sys.hostname}}}}\nexec",
        ),
        "service.toml": f"[ready]\nexec = '{ready}'\ninterval_s = 0.5\ndeadline_s = 300\n",
    }
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1", hooks)
        fleet.load("t/web", strategy="rolling")
        hosts = fleet.add_hosts(3)
        fleet.until_serving()
        fleet.wait(60)
        (tmp_path / "first.obsolete").touch()
        for host in hosts:
            host.exit("web", code=1)
        fleet.wait(30)
        result = hosts[0].stead("config", "apply", GROUP, "word=second", "--wait=200")
        assert result.returncode == 0, result.stderr
        assert all(host.serves(word="second") for host in hosts)
