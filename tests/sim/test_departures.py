"""Hosts leave in turn, a group never has two leaders, and a lost majority can be recovered."""

import json
from itertools import combinations
from unittest.mock import AsyncMock, patch

import pytest

from steadlib.errors import ConflictError
from supervisor.base import clock
from supervisor.cluster.lease import candidates
from supervisor.cluster.lease.enforcement import FAILED_DEMOTION_S
from supervisor.gossip.membership.member_state import RETAINED_MEMBER_S
from supervisor.model.spec.spec import ServiceGroup
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.leaders import ROLE, LeaderChecker
from tests.support.sim.fleet.locked_ring import lock, people
from tests.support.sim.fleet.operator import GROUP
from tests.support.sim.fleet.patches import forget_stopped_hosts, get_loop
from tests.support.sim.fleet.planned_work import find_leader, read_leader
from tests.support.sim.fleet.service import PEERS, extend_config
from tests.support.supervisor.real_supervisor import RECONFIGURE
from tests.support.supervisor.simulated_programs import Program, fails

__all__ = ["people"]  # A fixture.

pytestmark = [pytest.mark.simulation, pytest.mark.long]
HANDOVER_S = 3.0  # The test service restarts to become the leader.


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        yield fleet


def start(fleet, count, files=ROLE):
    fleet.publish("t/web/1", files)
    fleet.load("t/web", strategy="rolling", topology="leader")
    fleet.add_hosts(count)
    fleet.wait(5)
    names = [host.name for host in fleet.hosts[:3]]
    assert fleet.hosts[0].stead("lease", "electorate", GROUP, *names).returncode == 0
    fleet.until_serving()
    fleet.wait(30)
    return LeaderChecker(fleet)


def list_electors(host):
    status = host.send_command("lease status", group=GROUP)
    return {row["host"].split()[0] for row in status["electors"]}


def list_names(fleet):
    return {host.name for host in fleet.hosts}


def list_incidents(host):
    return json.loads(host.stead("incident", "list", "--json").stdout)["incidents"]


def list_followers(fleet):
    leader = find_leader(fleet)
    return [host for host in fleet.hosts if host is not leader]


@pytest.mark.parametrize("pair", list(combinations(range(5), 2)), ids=str)
def test_five_hosts_shrink_to_three(fleet, pair):
    checker = start(fleet, 5)
    fleet.remove_host(*(fleet.hosts[index] for index in pair))
    fleet.wait(40)
    assert list_electors(fleet.hosts[0]) == list_names(fleet)
    assert checker.longest_gap_s <= HANDOVER_S
    assert len(checker.terms) <= 2


@pytest.mark.parametrize("launches_first", [True, False])
def test_a_refresh_replaces_every_elector(fleet, launches_first):
    checker = start(fleet, 3)
    fleet.aws.desired_capacity = 3
    for old in list(fleet.hosts):
        if launches_first:
            fleet.add_host()
        fleet.announce_termination(old)
        if not launches_first:
            fleet.wait(200)
            assert old.serves()
            fleet.add_host()
        fleet.await_termination(old)
        assert list_electors(fleet.hosts[0]) == list_names(fleet)
    assert checker.longest_gap_s <= HANDOVER_S


@pytest.mark.parametrize("keeps_leader", [True, False])
def test_three_hosts_shrink_to_one_and_grow_again(fleet, keeps_leader):
    checker = start(fleet, 3)
    staying = find_leader(fleet) if keeps_leader else list_followers(fleet)[0]
    fleet.remove_host(*(host for host in fleet.hosts if host is not staying))
    fleet.wait(40)
    assert list_electors(staying) == {staying.name}
    fleet.add_hosts(2)
    fleet.wait(60)
    assert list_electors(staying) == list_names(fleet)
    assert checker.longest_gap_s <= HANDOVER_S


@pytest.mark.parametrize("order", [1, -1])
def test_three_hosts_shrink_to_one_in_two_steps(fleet, order):
    checker = start(fleet, 3)
    for host in list_followers(fleet)[::order]:
        fleet.remove_host(host)
        fleet.wait(60)
    assert checker.longest_gap_s == 0


def test_hosts_that_all_leave_do_not_wait(fleet):
    start(fleet, 3)
    began_at = fleet.now
    fleet.remove_host(*fleet.hosts)
    assert fleet.now - began_at < 30


def test_a_host_that_cannot_leave_safely_opens_an_incident_and_leaves_at_its_deadline(fleet):
    start(fleet, 3)
    leader, (leaving, broken) = find_leader(fleet), list_followers(fleet)
    broken.power_off()
    fleet.wait(30)
    fleet.announce_termination(leaving)
    fleet.wait(900)
    assert leader.serves(leads="true")
    assert leaving.name in {row["host"] for row in list_incidents(leader)}
    fleet.await_termination(leaving)


def test_spot_notices_fit_into_their_two_minutes(fleet):
    checker = start(fleet, 5)
    leader, elector = find_leader(fleet), list_followers(fleet)[0]
    began_at = fleet.now
    for host in (leader, elector):
        time = clock.format_timestamp(clock.wall() + 120)
        fleet.aws.instances[host.name].spot_notice = json.dumps(
            {"action": "terminate", "time": time}
        )
    fleet.await_termination(leader, elector)
    assert fleet.now - began_at < 100
    fleet.wait(60)
    assert list_electors(fleet.hosts[0]) == list_names(fleet)
    assert checker.longest_gap_s <= HANDOVER_S


def test_a_reboot_waits_until_the_previous_host_votes_again(fleet):
    checker = start(fleet, 3)
    for host in fleet.hosts:
        host.send_command("reserve turns", wait_s=120)
        host.restart()
    fleet.wait(30)
    assert checker.longest_gap_s <= HANDOVER_S


def test_the_holder_stops_the_leader_of_a_hung_supervisor(fleet):
    start(fleet, 3)
    former = find_leader(fleet)
    former.hang_supervisor(300)
    fleet.wait(40)
    assert former.process() is None
    assert any(host.serves(leads="true") for host in fleet.hosts)
    fleet.wait(300)
    assert former.serves(leads="false")


def test_a_leader_that_is_cut_off_stops_before_its_successor_starts(fleet):
    checker = start(fleet, 3)
    fleet.isolate(find_leader(fleet))
    fleet.wait(60)
    assert len(checker.terms) == 2


@pytest.mark.parametrize("phase_s", range(0, 9, 2))
def test_a_killed_supervisor_that_returns_in_time_restarts_nothing(fleet, phase_s):
    start(fleet, 3)
    fleet.wait(phase_s)
    start_count = len(fleet.processes)
    for host in (*fleet.hosts, find_leader(fleet)):
        host.kill_supervisor()
        fleet.wait(10)
    fleet.wait(40)
    assert len(fleet.processes) == start_count


def test_a_leader_that_is_cut_off_during_its_promotion_is_stopped(fleet):
    start(fleet, 3, ROLE | {"hooks/reconfigure": RECONFIGURE})
    host = list_followers(fleet)[0]
    process = host.process()
    host.stub_hook("web", "reconfigure", Program(after_s=55))
    assert host.stead("lease", "promote", GROUP, host.name, "--wait=3").returncode == 7
    assert host.send_command("lease status", group=GROUP)["leader"].split()[0] == host.name
    fleet.isolate(host)
    fleet.wait(20)
    assert process.ended_at is not None


@pytest.mark.parametrize(("hook", "code"), [(Program(after_s=10), 0), (fails(1), 7)])
def test_a_promotion_succeeds_only_when_the_service_has_accepted_it(fleet, hook, code):
    start(fleet, 3, ROLE | {"hooks/reconfigure": RECONFIGURE})
    host, other = list_followers(fleet)
    host.stub_hook("web", "reconfigure", hook)
    began_at = fleet.world.now
    assert other.stead("lease", "promote", GROUP, host.name).returncode == code
    assert fleet.world.now - began_at >= 10


def test_a_healthy_leader_is_not_replaced_by_an_unhealthy_follower(fleet):
    start(fleet, 3, ROLE | {"hooks/health-check": "#!/bin/sh\n"})
    leader, followers = find_leader(fleet), list_followers(fleet)
    process = leader.process()
    for host in followers:
        host.stub_hook("web", "health-check", fails(2))
    fleet.wait(120)

    for arguments in (("step-down", GROUP), ("promote", GROUP, followers[0].name)):
        result = leader.stead("lease", *arguments)
        assert result.returncode != 0
        assert "unhealthy" in result.stderr

    assert leader.process() is process


def test_a_step_down_fails_if_every_successor_declines(fleet):
    start(fleet, 3, ROLE | {"hooks/health-check": "#!/bin/sh\n"})
    leader = find_leader(fleet)
    for host in list_followers(fleet):
        host.stub_hook("web", "run", fails(1))

    result = leader.stead("lease", "step-down", GROUP, "--wait=300")

    assert result.returncode != 0
    assert "again, because no other member has taken over" in result.stderr


def read_handover_term(host):
    return host.internals.leases.get_handover_term(ServiceGroup.parse(GROUP))


@pytest.mark.parametrize("ending", ["successor serves", "host is lost"])
def test_the_members_know_of_a_handover_until_it_has_ended(fleet, ending):
    start(fleet, 3, ROLE | {"hooks/reconfigure": RECONFIGURE}).is_suspended = True
    leader, followers = find_leader(fleet), list_followers(fleet)
    token = leader.send_command("lease status", group=GROUP)["token"]
    for host in followers:
        host.stub_hook("web", "reconfigure", Program(after_s=50))
    leader.stead("lease", "step-down", GROUP, "--wait=0")
    fleet.wait(5)
    assert [read_handover_term(host) for host in (leader, *followers)] == [0, token, token]

    if ending == "host is lost":
        leader.power_off()
    fleet.wait(40 if ending == "host is lost" else 120)

    assert [read_handover_term(host) for host in followers] == [0, 0]


def test_the_release_by_a_failed_leader_is_no_handover(fleet):
    hooks = {"hooks/reconfigure": RECONFIGURE, "hooks/health-check": "#!/bin/sh\n"}
    start(fleet, 3, ROLE | hooks).is_suspended = True
    leader, (follower, _) = find_leader(fleet), list_followers(fleet)
    leader.stub_hook("web", "health-check", fails(2))
    for _ in range(1200):
        fleet.wait(0.1)
        assert read_handover_term(follower) == 0
    assert not leader.internals.leases.token(ServiceGroup.parse(GROUP))


def test_a_follower_reports_that_another_member_leads(fleet):
    start(fleet, 3)
    status = list_followers(fleet)[0].send_command("lease status", group=GROUP)
    assert status["here"].endswith("holds the lease")


def test_a_leader_that_is_starting_finds_later_members_in_its_files(fleet):
    """Its post-run hook may be waiting for their data."""
    files = {"hooks/reconfigure": RECONFIGURE, "hooks/post-run": "#!/bin/sh\n"}
    files["config/members"] = "{{#each svc.all_members}}{{sys.hostname}} {{/each}}"
    fleet.publish("t/web/1", files)
    leader = fleet.add_host()
    leader.stub_hook("web", "post-run", fails(1))
    leader.stub_hook("web", "probe", fails(1))
    assert leader.stead("lease", "electorate", GROUP, leader.name).returncode == 0
    fleet.load("t/web", topology="leader")
    fleet.until("it starts", leader.process)
    fleet.add_host()
    fleet.wait(10)
    assert not leader.internals.services["web"].serving
    members = leader.root.service("web") / "config/members"
    assert sorted(members.read_text().split()) == ["h1", "h2"]


def test_a_service_that_ignores_its_role_survives_its_lease_while_it_waits_for_a_turn(fleet):
    start(fleet, 3, extend_config(peers=PEERS)).is_suspended = True
    fleet.wait(120)
    leader = find_leader(fleet)
    process = leader.process()
    list_followers(fleet)[0].send_command("reserve turns", wait_s=120)
    fleet.add_host()
    fleet.wait(20)
    leader.stead("lease", "step-down", GROUP)
    fleet.wait(40)
    assert leader.process() is process


def test_an_unhealthy_leader_that_ignores_its_stop_signal_is_killed(fleet):
    plan = {"hooks/health-check": "#!/bin/sh\n"}
    checker = start(fleet, 3, ROLE | plan)
    checker.is_suspended = True
    hung = find_leader(fleet)
    process = hung.process()
    hung.stub_hook("web", "health-check", fails(2))
    with patch.object(hung.holder, "signal", AsyncMock(return_value=True)):
        fleet.wait(120)
    successor = find_leader(fleet).process()
    assert successor.started_at < process.ended_at <= successor.started_at + FAILED_DEMOTION_S


def test_a_leader_with_a_full_disk_hands_over_and_comes_last(fleet):
    checker = start(fleet, 3)
    full = find_leader(fleet)
    with patch.object(candidates, "is_disk_full", lambda _: get_loop().machine is full):
        for _ in range(4):
            fleet.wait(30)
            leader = find_leader(fleet)
            assert leader is not full
            leader.stead("lease", "step-down", GROUP)
    assert checker.longest_gap_s <= HANDOVER_S


def test_a_leader_that_keeps_crashing_is_replaced_and_comes_last(fleet):
    checker = start(fleet, 3)
    broken = find_leader(fleet)
    broken.stub_hook("web", "run", fails(1))
    broken.exit("web", code=1)
    fleet.wait(20)
    broken.holder.clear_override("web", "run")
    fleet.until_serving()
    find_leader(fleet).stead("lease", "step-down", GROUP)
    assert find_leader(fleet) is not broken
    assert checker.longest_gap_s <= 10


@pytest.mark.parametrize("loses_leader", [True, False])
@pytest.mark.parametrize("returning_count", [1, 2])
def test_one_command_recovers_a_lost_majority(fleet, loses_leader, returning_count):
    checker = start(fleet, 3)
    survivor = list_followers(fleet)[0] if loses_leader else find_leader(fleet)
    lost = [host for host in fleet.hosts if host is not survivor]
    for host in lost:
        host.power_off()
    fleet.wait(8)

    assert survivor.stead("lease", "recover", GROUP).returncode == ConflictError.exit_code
    assert list_electors(survivor) == list_names(fleet)
    result = survivor.stead("lease", "recover", GROUP, "--yes")

    assert result.returncode == 0, result.stderr
    assert read_leader(survivor) == survivor.name
    for host in lost[:returning_count]:
        host.power_on()
    fleet.wait(120)
    assert survivor.serves(leads="true")
    assert all(host.serves(leads="false") for host in lost[:returning_count])
    assert not survivor.internals.leases.get_recovery_term(ServiceGroup.parse(GROUP))
    assert len(list_electors(survivor)) == (3 if returning_count == 2 else 1)
    assert len(checker.terms) == 2


def test_a_recovery_fails_if_its_leader_never_serves(fleet):
    start(fleet, 3).is_suspended = True
    survivor = list_followers(fleet)[0]
    for host in fleet.hosts:
        host.power_off()
    survivor.stub_hook("web", "probe", fails(1))
    survivor.power_on()
    fleet.wait(30)
    assert survivor.stead("lease", "recover", GROUP, "--yes").returncode == 7


def test_a_later_electorate_that_the_survivor_has_missed_does_not_undo_a_recovery(fleet):
    start(fleet, 4).is_suspended = True
    leader, survivor = find_leader(fleet), list_followers(fleet)[0]
    lost = [host for host in fleet.hosts if host is not survivor]
    fleet.isolate(survivor)
    for electors in (fleet.hosts, lost):
        fleet.wait(15)
        names = (host.name for host in electors)
        assert leader.stead("lease", "electorate", GROUP, *names).returncode == 0
    for host in lost:
        host.power_off()
    fleet.heal()
    assert survivor.stead("lease", "recover", GROUP, "--yes").returncode == 0
    for host in lost:
        host.power_on()
        fleet.wait(60)
        assert read_leader(host) == survivor.name


def test_a_locked_ring_is_recovered_through_any_host_despite_a_pin(people, fleet):
    start(fleet, 3)
    leader, (survivor, other) = find_leader(fleet), list_followers(fleet)
    witness = fleet.add_host(load=False)
    fleet.wait(10)
    lock(survivor, people)
    fleet.wait(30)
    assert survivor.stead("lease", "pin", GROUP, leader.name).returncode == 0
    leader.power_off()
    other.power_off()
    result = witness.stead("lease", "recover", GROUP, "--yes")
    assert (result.returncode, read_leader(witness)) == (0, survivor.name), result.stderr


def test_a_group_with_a_quorum_is_not_recovered(fleet):
    start(fleet, 3)
    leader = find_leader(fleet)
    list_followers(fleet)[0].power_off()
    fleet.wait(8)
    assert leader.stead("lease", "recover", GROUP, "--yes").returncode == 0
    assert list_electors(leader) == list_names(fleet)


def test_electors_that_were_only_cut_off_give_their_lease_up_on_contact(fleet):
    checker = start(fleet, 3)
    checker.is_suspended = True
    survivor = list_followers(fleet)[0]
    fleet.isolate(survivor)
    fleet.wait(30)
    assert survivor.stead("lease", "recover", GROUP, "--yes").returncode == 0
    token = survivor.internals.leases.token(ServiceGroup.parse(GROUP))
    assert token > max(term for term in checker.terms if term != token)
    fleet.heal()
    fleet.until("all follow it", lambda: {*map(read_leader, fleet.hosts)} == {survivor.name})


@pytest.mark.parametrize(("count", "lost_count"), [(3, 2), (5, 2), (5, 3)])
def test_a_terminated_majority_is_recovered_automatically(fleet, count, lost_count):
    start(fleet, count)
    for host in fleet.hosts[:lost_count]:
        fleet.lose_host(host)
    fleet.wait(120)
    assert any(host.serves(leads="true") for host in fleet.hosts)
    assert list_electors(fleet.hosts[0]) == list_names(fleet)


def test_a_stopped_majority_is_not_recovered_automatically(fleet):
    start(fleet, 3)
    terminated, stopped, survivor = fleet.hosts
    fleet.lose_host(terminated)
    stopped.power_off()
    fleet.wait(600)
    assert not read_leader(survivor)


def test_a_host_that_has_missed_the_replacement_of_its_fellow_electors_does_not_recover(fleet):
    checker = start(fleet, 3)
    outdated = list_followers(fleet)[0]
    others = [host for host in fleet.hosts if host is not outdated]
    fleet.isolate(outdated)
    for old in others:
        fleet.add_host(load=False)
        fleet.isolate(outdated)
        fleet.load_services(fleet.hosts[-1])
        fleet.wait(30)
        fleet.remove_host(old)
    fleet.wait(300)
    assert not read_leader(outdated)
    assert checker.longest_gap_s <= HANDOVER_S


def list_words(fleet):
    return {host.process().config["word"] for host in fleet.hosts}


@pytest.mark.parametrize("is_locked", [False, True])
def test_a_rollout_that_waits_for_a_refresh_does_not_delay_a_departure(people, fleet, is_locked):
    start(fleet, 4)
    if is_locked:
        lock(fleet.hosts[0], people)
        fleet.wait(30)
    fleet.aws.is_refreshing = True
    fleet.hosts[0].stead("config", "apply", GROUP, "--wait=0", stdin='word = "second"')
    fleet.wait(30)

    began_at = fleet.now
    fleet.remove_host(find_leader(fleet))

    assert fleet.now - began_at < 300
    assert list_words(fleet) == {"first"}
    fleet.aws.is_refreshing = False
    fleet.until_serving(word="second")


@pytest.mark.parametrize("is_locked", [False, True])
def test_a_rollout_outlasts_the_retention_of_a_departed_host(people, fleet, is_locked):
    with forget_stopped_hosts(after_s=60):
        start(fleet, 4)
        leader, (leaving, *others) = find_leader(fleet), list_followers(fleet)
        if is_locked:
            lock(leader, people)
            fleet.wait(30)
        fleet.aws.is_refreshing = True
        leader.stead("config", "apply", GROUP, "--wait=0", stdin='word = "second"')
        fleet.wait(30)
        fleet.remove_host(leaving)
        fleet.wait(120)
        others[0].restart()  # It learns of the departure again from the other hosts.
        fleet.wait(RETAINED_MEMBER_S + 60)

    fleet.aws.is_refreshing = False

    fleet.until_serving(word="second")
    fleet.until("it is forgotten", lambda: len(leader.internals.ring.members) == 3)


def test_a_suspended_supervisor_does_not_forget_a_departed_member_of_a_rollout(fleet):
    with forget_stopped_hosts(after_s=60):
        start(fleet, 4)
        leader, (leaving, suspended, _) = find_leader(fleet), list_followers(fleet)
        leader.stead("rollout", "freeze", GROUP)
        leader.stead("config", "apply", GROUP, "--wait=0", stdin='word = "second"')
        fleet.wait(30)
        fleet.remove_host(leaving)
        fleet.wait(120)
        suspended.hang_supervisor(RETAINED_MEMBER_S + 100)
        fleet.wait(RETAINED_MEMBER_S + 190)
    assert list_words(fleet) == {"first"}

    leader.stead("rollout", "unfreeze", GROUP)

    fleet.until_serving(word="second")
