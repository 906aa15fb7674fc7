"""A host whose disk holds only old rollouts keeps its state, and reports the loss."""

import pytest

from supervisor.ring.disk_queue import Backlog
from tests.sim.fleet import simulated_fleet

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

GROUP = "web.default"


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        yield fleet


def finish_rollout(fleet, **config):
    fleet.until_serving(**config)
    host = fleet.hosts[0]
    fleet.until("the rollout ends", lambda: not host.ask("deploy status", group=GROUP)["open"])


def join_with_outdated_disk(fleet, monkeypatch, words=("one", "two")):
    """Add a host that stores two revisions of each record, as Stead 0.1 did, and power it off.

    Return the first host, the new host and the state that both have served.
    """
    fleet.publish("t/web/1")
    fleet.load("t/web", strategy="rolling", policy={"min_healthy_time": "2s"})
    old = fleet.add_host()
    fleet.until_serving()
    for version, word in enumerate(words, start=1):
        old.apply(GROUP, version, f'word = "{word}"', wait_s=0)
        finish_rollout(fleet, word=word)
    state = {"release": fleet.publish("t/web/2"), "word": words[-1]}
    finish_rollout(fleet, **state)
    put = Backlog.put

    def put_oldest(queue, record):
        if not record.key.startswith("group/") or record.version.major <= 2:
            put(queue, record)

    with monkeypatch.context() as patch:
        patch.setattr(Backlog, "put", put_oldest)
        new = fleet.add_host()
        fleet.until_serving(**state)
        fleet.wait(15)
        fleet.isolate(new)
        new.power_off()
    fleet.aws.outages.add("s3")
    return old, new, state


def is_reported(host):
    incidents = host.ask("incident list")["incidents"]
    return any("stored rollout" in row.get("topics", row.get("topic", "")) for row in incidents)


def list_started_states(fleet, host):
    configs = [process.config for process in fleet.processes if process.host == host.name]
    return {(config["release"], config["word"]) for config in configs}


@pytest.mark.parametrize("source", ["peer", pytest.param("snapshot", marks=pytest.mark.long)])
def test_the_host_keeps_its_state_until_its_disk_is_repaired(fleet, monkeypatch, source):
    """The depot stays reachable, so the channel must not start a rollout from the old state."""
    old, new, state = join_with_outdated_disk(fleet, monkeypatch)
    if source == "snapshot":
        fleet.lose_host(old)
    new.power_on()
    fleet.wait(150)
    assert new.serves(**state)
    assert is_reported(new)

    if source == "peer":
        fleet.heal()
    else:
        fleet.aws.outages.clear()
    fleet.until("the incident ends", lambda: not is_reported(new))
    assert new.ask("deploy status", group=GROUP)["desired_release"] == state["release"]
    assert list_started_states(fleet, new) == {tuple(state.values())}


@pytest.mark.long
@pytest.mark.parametrize("words", [("one", "two"), ("one", "two", "three")])
def test_a_new_rollout_replaces_a_history_that_no_host_has(fleet, monkeypatch, words):
    """With three configurations, the host also lacks the one that it needs to start."""
    old, new, state = join_with_outdated_disk(fleet, monkeypatch, words)
    fleet.lose_host(old)
    fleet.aws.outages.clear()
    fleet.aws.snapshot = b"corrupt"
    new.power_on()
    fleet.wait(150)
    assert is_reported(new)
    assert list_started_states(fleet, new) == {tuple(state.values())}

    if len(words) == 2:
        new.ask("deploy start", group=GROUP, release=state["release"], wait_s=0)
    else:
        state["word"] = "four"
        new.ask("config apply", group=GROUP, body=b'word = "four"', wait_s=0)
    finish_rollout(fleet, **state)
    new.restart()
    fleet.wait(150)
    assert new.serves(**state)
    assert not is_reported(new)
