"""One table of faults for a replicated PostgreSQL, for the tests and for benchmarks/failover.py.

A scenario takes a `FaultCluster`, and uses nothing that only Stead has. It waits for the client
wherever a safe leader exists, and requires silence where none does.
"""

import shutil

from tests.support.plans.fault_cluster import Layout

PAIR, VOTER, TRIO = Layout
ELECTION_S = 45  # A lease expires in this time, and a successor is promoted.


def standby_loses_power(lab):
    lab.power_off(lab.standbys[0])
    lab.await_client()
    lab.pass_time(25)  # The leader must renew its lease without that host.
    lab.await_client()
    assert lab.find_leader() == lab.leader


def standby_reboots(lab):
    lab.reboot(lab.standbys[0])


def standby_crashes(lab):
    lab.kill_server(lab.standbys[0])
    lab.await_client()


def standbys_stop_receiving(lab):
    with lab.freeze_receiver(lab.standbys[0]):
        lab.pass_time(2)
        lab.await_client()


def standby_is_partitioned(lab):
    with lab.isolate(lab.standbys[0]):
        lab.pass_time(ELECTION_S)
        lab.await_client()


def standby_loses_its_data(lab):
    lab.power_off(lab.standbys[0])
    shutil.rmtree(lab.get_data(lab.standbys[0]))


def standby_is_removed_and_added(lab):
    lab.unload(lab.standbys[0])
    lab.await_client()
    lab.load(lab.standbys[0])


def all_standbys_stop(lab):
    for number in lab.standbys:
        lab.control(number, "stop")
    lab.await_client()
    for number in lab.standbys:
        lab.control(number, "start")


def voter_loses_power(lab):
    lab.power_off_voter()
    lab.pass_time(25)
    lab.step_down()


def leader_loses_power(lab):
    lab.power_off(lab.leader)
    lab.await_client()


def leader_of_two_is_lost(lab):
    lab.power_off(lab.leader)
    lab.require_no_writes(ELECTION_S)
    lab.confirm_loss()
    lab.await_client()


def leader_reboots(lab):
    lab.reboot(lab.leader)


def leader_steps_down(lab):
    leader = lab.find_leader()
    lab.step_down()
    lab.until_all("are healthy", lab.is_healthy)
    lab.await_synchronous()
    assert lab.find_leader() != leader


def leader_steps_down_twice(lab):
    for _ in range(2):
        leader_steps_down(lab)


def leader_steps_down_as_a_standby_fails(lab):
    lab.power_off(lab.standbys[0])
    lab.step_down(wait=False)
    lab.until("the standby leads", lambda: lab.call_client(lab.standbys[1], "is_leader"))
    lab.await_client()


def leader_crashes(lab):
    lab.kill_server(lab.leader)
    lab.await_client()
    assert lab.find_leader() == lab.leader


def leader_keeps_crashing_while_its_standbys_lag(lab):
    with lab.block_replication(lab.leader, lab.standbys):
        lab.pass_time(2)
        lab.await_client()
        for _ in range(6):
            lab.kill_server(lab.leader)
            lab.pass_time(4)
        lab.await_client()


def leader_restarts_while_its_standbys_lag(lab):
    with lab.freeze_receiver(lab.standbys[0]):
        lab.pass_time(2)
        lab.await_client()
        lab.control(lab.leader, "restart")
        lab.pass_time(2)
        lab.await_client()
        assert lab.find_leader() == lab.leader


def leader_restarts_as_its_standbys_are_cut_off(lab):
    with lab.block_replication(lab.leader, lab.standbys):
        lab.pass_time(2)
        lab.control(lab.leader, "restart")
        lab.pass_time(2)
        lab.await_client()


def leader_freezes(lab):
    # A suspended machine does not acknowledge packets either, so its clients notice.
    with lab.freeze(lab.leader), lab.isolate(lab.leader):
        lab.pass_time(2)
        lab.await_client()


def leader_is_partitioned(lab):
    with lab.isolate(lab.leader):
        lab.pass_time(2)
        if lab.layout is PAIR:  # It continues for the clients on its side.
            lab.pass_time(ELECTION_S)
            lab.wait_for_writes()
        else:
            lab.await_client()


def leader_has_a_closed_port(lab):
    with lab.close_port(lab.leader):
        lab.pass_time(2)
        lab.await_client()


def leader_has_a_hung_supervisor(lab):
    with lab.suspend([lab.find_supervisor(lab.leader)]):
        lab.pass_time(25)
        lab.await_client()


def leader_has_a_killed_supervisor(lab):
    lab.kill_supervisor(lab.leader)
    lab.pass_time(10)
    lab.power_off(lab.standbys[0])
    lab.await_client()


def lose_the_leader_after_its_standbys(lab):
    for number in lab.standbys:
        lab.control(number, "stop")
    lab.await_client()
    lab.power_off(lab.leader)
    for number in lab.standbys:
        lab.control(number, "start")


def outdated_standbys_wait_for_the_leader(lab):
    lose_the_leader_after_its_standbys(lab)
    lab.require_no_writes(ELECTION_S)


def outdated_standbys_lead_after_a_confirmation(lab):
    lose_the_leader_after_its_standbys(lab)
    lab.require_no_writes(ELECTION_S)
    lab.acknowledged.clear()  # The operator gives up these writes.
    lab.confirm_loss()
    lab.await_client()


def leader_fails_just_after_a_standby(lab):
    """Only these two may have the last commit, so the remaining standby waits for one of them."""
    confirming, lagging = lab.standbys
    with lab.freeze_receiver(lagging):
        lab.await_client()
        lab.power_off(confirming, lab.leader)
    lab.boot(confirming)
    lab.await_client()


def all_hosts_lose_power(lab):
    lab.power_off(*lab.members)


def only_the_leader_returns(lab):
    lab.power_off(*lab.members)
    lab.boot(lab.leader)
    lab.await_client()


def a_limit_is_lowered(lab):
    lab.set_limit("max_connections", 50)
    assert lab.query(lab.find_leader(), "SHOW max_connections") == ["50"]
    lab.until_all("use it", lambda number: lab.query(number, "SHOW max_connections") == ["50"])


def alter_system_disables_the_standbys(lab):
    lab.query(lab.leader, "ALTER SYSTEM SET synchronous_standby_names = ''")
    lab.query(lab.leader, "SELECT pg_reload_conf()")
    lab.pass_time(1)
    lab.until("they are back", lambda: lab.query(lab.leader, "SHOW synchronous_standby_names")[0])


# Each scenario, its layouts, and the longest pause of the client in seconds where one is promised.
SCENARIOS = [
    (standby_loses_power, Layout, 30),
    (standby_reboots, Layout, 2),
    (standby_crashes, [PAIR], 30),
    (standbys_stop_receiving, [PAIR], 30),
    (standby_is_partitioned, [PAIR, VOTER], 30),
    (standby_loses_its_data, [PAIR], 30),
    (standby_is_removed_and_added, [PAIR, TRIO], 2),
    (all_standbys_stop, [TRIO], 2),
    (voter_loses_power, [VOTER], None),
    (leader_loses_power, [VOTER, TRIO], ELECTION_S),
    (leader_of_two_is_lost, [PAIR], None),
    (leader_reboots, Layout, 8),
    (leader_steps_down, [TRIO], 8),
    (leader_steps_down_twice, Layout, 8),
    (leader_steps_down_as_a_standby_fails, [TRIO], None),
    (leader_crashes, [PAIR, TRIO], 15),
    (leader_keeps_crashing_while_its_standbys_lag, [PAIR, TRIO], None),
    (leader_restarts_while_its_standbys_lag, [VOTER], 30),
    (leader_restarts_as_its_standbys_are_cut_off, [PAIR, TRIO], ELECTION_S),
    (leader_freezes, [VOTER, TRIO], ELECTION_S),
    (leader_is_partitioned, Layout, None),
    (leader_has_a_closed_port, [PAIR, TRIO], None),
    (leader_has_a_hung_supervisor, [VOTER], ELECTION_S),
    (leader_has_a_killed_supervisor, [PAIR], 30),
    (outdated_standbys_wait_for_the_leader, Layout, None),
    (outdated_standbys_lead_after_a_confirmation, [VOTER], None),
    (leader_fails_just_after_a_standby, [TRIO], None),
    (all_hosts_lose_power, Layout, None),
    (only_the_leader_returns, [PAIR, VOTER], None),
    (a_limit_is_lowered, [PAIR, TRIO], None),
    (alter_system_disables_the_standbys, [PAIR], None),
]
# These change the electors or the settings for good, so the next scenario needs a new cluster.
LASTING_SCENARIOS = {
    voter_loses_power,
    leader_of_two_is_lost,
    outdated_standbys_lead_after_a_confirmation,
    a_limit_is_lowered,
}
