"""Test what the clients of a leader see of handovers, stops and upgrades."""

import json
from contextlib import contextmanager
from itertools import pairwise

import pytest

from supervisor.cli.fleet import all_hosts
from supervisor.model.lifecycle.drain import FENCING_DRAIN_S
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.operator import GROUP
from tests.support.sim.fleet.planned_work import (
    FormerLeaderChecker,
    check_handover,
    check_upgrades,
    find_leader,
    load_clients,
    read_leader,
)
from tests.support.sim.fleet.service import BOUND, PACKAGE, extend_config
from tests.support.supervisor.real_supervisor import RECONFIGURE, RUN

pytestmark = [pytest.mark.simulation, pytest.mark.long]


@contextmanager
def start_group(directory, files=None, **options):
    with simulated_fleet(directory) as fleet:
        fleet.publish("t/web/1", files)
        fleet.load("t/web", strategy="rolling", topology="leader", **options)
        fleet.add_hosts(3)
        fleet.wait(5)
        run(fleet.hosts[0], "lease", "electorate", GROUP, "h1", "h2", "h3")
        fleet.until_serving()
        fleet.wait(3)  # All hosts learn that the members serve.
        yield fleet


@pytest.fixture
def fleet(tmp_path):
    with start_group(tmp_path) as fleet:
        yield fleet


def run(host, *arguments):
    result = host.stead(*arguments)
    assert result.returncode == 0, result.stderr
    return result.stdout


def start_clients(fleet, *template):
    load_clients(fleet, *template)
    fleet.until_serving("client")
    fleet.wait(12)


def list_client_starts(host):
    processes = (process for process in host.fleet.processes if process.service == "client")
    return [process.config["leader"] for process in processes if process.host == host.name]


def list_events(host, kind):
    return json.loads(run(host, "events", "--kind", kind, "--json"))


def test_clients_restart_once_and_without_a_turn_for_each_new_leader(fleet):
    """Six handovers exceed the restarts that other members may cause without a delay."""
    start_clients(fleet)
    FormerLeaderChecker(fleet)
    leaders = [find_leader(fleet).name]
    for _ in range(6):
        run(fleet.hosts[0], "lease", "step-down", GROUP, "--wait=2")
        leaders.append(find_leader(fleet).name)
        fleet.until_serving("client", leader=leaders[-1])
    assert all(list_client_starts(host) == leaders for host in fleet.hosts)


def test_clients_of_a_lost_leader_restart_only_for_its_successor(fleet):
    start_clients(fleet)
    FormerLeaderChecker(fleet)
    fleet.lose_host(former := find_leader(fleet))
    successor = find_leader(fleet)
    fleet.until_serving("client", leader=successor.name)
    assert all(list_client_starts(host) == [former.name, successor.name] for host in fleet.hosts)


def test_template_that_requires_a_leader_waits_for_the_election(fleet):
    start_clients(fleet, "{{bind.db.leader.sys.hostname}}")
    fleet.lose_host(find_leader(fleet))
    host = fleet.hosts[0]
    fleet.until("the leader is missed", lambda: not read_leader(host))
    run(host, "config", "apply", "client.default", "word=second")
    fleet.until_serving("client", word="second", leader=find_leader(fleet).name)


def test_stop_command_and_shutdown_are_separate_events(fleet):
    a, b, c = fleet.hosts
    run(a, "svc", "stop", "web")
    fleet.wait(3)
    b.shut_down()
    fleet.wait(10)
    events = json.loads(run(c, "events", "--json"))
    assert [event["hosts"] for event in events if event["kind"] == "stop"] == [["h1"], ["h2"]]


def test_start_after_a_power_failure_is_not_merged_with_an_earlier_one(fleet):
    a, b, c = fleet.hosts
    run(a, "svc", "restart", "web")
    b.power_off()
    b.power_on()
    fleet.until_serving()
    fleet.wait(3)
    events = json.loads(run(c, "events", "--json"))
    assert [event["hosts"] for event in events if event["kind"] == "start"][-2:] == [["h1"], ["h2"]]


def test_clients_that_do_not_name_the_leader_still_take_turns(fleet):
    start_clients(fleet, "{{#with bind.db}}{{#each members}}{{sys.ip}} {{/each}}{{/with}}")
    run(find_leader(fleet), "svc", "stop", "web")
    run(fleet.hosts[0], "lease", "step-down", GROUP)
    fleet.wait(6)
    assert sorted(len(list_client_starts(host)) for host in fleet.hosts) == [1, 1, 2]


@pytest.mark.parametrize("work", ["stop", "unload", "restart", "shutdown", "termination"])
def test_planned_work_hands_over_first(fleet, work):
    leader = find_leader(fleet)
    stops = {"shutdown": leader.shut_down, "termination": lambda: fleet.remove_host(leader)}
    check_handover(leader, stops.get(work, lambda: run(leader, "svc", work, "web")))
    fleet.wait(5)
    successor = find_leader(fleet)
    hosts = [event["hosts"] for event in list_events(successor, "leader")]
    assert hosts == [[leader.name], [leader.name], [successor.name]]


def test_restart_on_all_hosts_reaches_the_leader_last(fleet, monkeypatch):
    relay, leader, _ = fleet.hosts
    if find_leader(fleet) is not leader:
        run(relay, "lease", "promote", GROUP, leader.name)

    def send(_, fields, *arguments):
        return relay.send_command(**fields)

    def restart(arguments):
        order.append(arguments[0])
        return 0

    order = []
    monkeypatch.setattr("supervisor.ring.remote_commands.client.run_on_host", send)
    assert all_hosts.run_on_all(["svc", "restart", "t/web"], restart, ["svc restart"]) == 0
    assert order[2:] == [leader.internals.sys.member_id]


def test_secret_that_needs_no_restart_moves_no_lease(fleet):
    fleet.until_serving(release=fleet.publish("t/web/2", {"hooks/reconfigure": RECONFIGURE}))
    fleet.wait(15)
    leader = find_leader(fleet)
    result = leader.stead(
        "config", "apply", "--secret", GROUP, "password", "--for=h1,h2,h3", stdin="second"
    )
    assert result.returncode == 0, result.stderr
    assert find_leader(fleet) is leader


def test_start_during_a_handover_cancels_the_stop(fleet):
    leader = find_leader(fleet)
    process = leader.process()
    leader.send_command("stop", name="web", wait_s=0)
    leader.send_command("start", name="web", wait_s=0)
    fleet.wait(25)
    assert leader.process() is process


def test_hosts_that_shut_down_together_do_not_wait_for_a_successor(fleet):
    for host in fleet.hosts:
        host.shut_down()
    fleet.until("all are off", lambda: not any(host.is_powered for host in fleet.hosts), within_s=8)


@pytest.mark.parametrize("pause_s", [1.0, 8.0])
def test_upgrades_restart_nothing_and_keep_the_leader(fleet, pause_s):
    start_clients(fleet, BOUND.replace("each", "eachAlive") + "{{bind.db.leader.sys.hostname}}")
    starts = [list_events(host, "start") for host in fleet.hosts]
    check_upgrades(fleet, pause_s)
    assert [list_events(host, "start") for host in fleet.hosts] == starts


def test_leader_that_never_returns_from_its_upgrade_is_replaced(fleet):
    former = find_leader(fleet)
    former.upgrade(pause_s=3600)
    fleet.wait(45)
    successor = find_leader(fleet)
    assert successor is not former
    assert len(successor.internals.census.serving_members(GROUP)) == 2


def test_lease_is_resumed_only_under_the_same_holder(fleet):
    leader = find_leader(fleet)
    for replace_supervisor in (leader.upgrade, leader.kill_supervisor):
        replace_supervisor()
        fleet.wait(5)
        assert read_leader(leader) == leader.name
    leader.kill_supervisor()
    leader.holder.identity = "another holder"
    fleet.wait(5)
    assert not read_leader(leader)


@pytest.mark.parametrize("is_first_check_failing", [False, True])
def test_service_with_a_secret_serves_throughout_an_upgrade(tmp_path, is_first_check_failing):
    """The new supervisor has yet to read the secret, and knows no earlier health checks."""
    (flag := tmp_path / "healthy").touch()
    failures = 3 if is_first_check_failing else 1
    health = f"[health]\nexec = 'test -e {flag}'\ninterval_s = 5\nfailures = {failures}\n"
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1", {"service.toml": health})
        fleet.load("t/web")
        a, b = fleet.add_hosts(2)
        fleet.wait(5)
        a.stead("config", "apply", "--secret", GROUP, "password", "--for=h1,h2", stdin="second")
        fleet.until_serving(password="second")
        starts = list_events(a, "start")
        a.upgrade()
        fleet.until("the supervisor has exited", lambda: not a.is_up)
        if is_first_check_failing:
            flag.unlink()
            fleet.world.after(3, flag.touch)
        assert not fleet.wait_for(lambda: len(b.internals.census.serving_members(GROUP)) < 2, 15)
        assert list_events(a, "start") == starts


ROLE = extend_config(leads="{{svc.me.leader}}")
LONG_DRAIN = {"service.toml": PACKAGE["service.toml"] + "[drain]\nwait_s = 25\ntimeout_s = 60\n"}


@pytest.mark.parametrize("work", [("svc", "stop", "web"), ("lease", "step-down", GROUP)])
def test_former_leader_does_not_act_as_one_during_a_long_drain(tmp_path, work):
    with start_group(tmp_path, ROLE | LONG_DRAIN) as fleet:
        leader = find_leader(fleet)
        process, began_at = leader.process(), fleet.now
        run(leader, *work)
        fleet.until("the former leader stops", lambda: process.ended_at)
        assert process.ended_at - began_at <= FENCING_DRAIN_S


def test_leader_that_does_not_hand_over_keeps_its_lease_while_it_drains(tmp_path):
    with start_group(tmp_path, ROLE | LONG_DRAIN) as fleet:
        leader = find_leader(fleet)
        run(leader, "lease", "pin", GROUP, leader.name)
        leader.send_command("stop", name="web", wait_s=0)
        fleet.until("the lease is released", lambda: read_leader(leader) != leader.name)
        assert leader.process() is None


def test_handover_does_not_restart_the_members_that_wait_for_their_turns(tmp_path):
    """A bind restarts the service, whereas a new leader only reloads it."""
    files = ROLE | {"hooks/reconfigure": RECONFIGURE, "hooks/run": f"{RUN}# {BOUND}\n"}
    with start_group(tmp_path, files, binds=["db:db.default"], binding_mode="relaxed") as fleet:
        first = min(fleet.hosts, key=lambda host: host.internals.sys.member_id)
        run(first, "lease", "promote", GROUP, first.name)
        first.load(fleet.publish("t/db/1"))
        fleet.until_serving(db=f"{first.address[0]} ")
        starts = sorted(host.process().started_at for host in fleet.hosts)
        assert all(later - earlier >= 10 for earlier, later in pairwise(starts))
