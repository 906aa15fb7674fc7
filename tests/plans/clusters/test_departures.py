"""What PostgreSQL's client sees when its hosts leave, hang or are lost. `-s` shows the pauses."""

import os
import signal
import subprocess
import time
from contextlib import ExitStack, contextmanager, suppress

import psutil
import pytest

from supervisor.base import clock
from tests.support.fleet.namespaces import find_namespace_obstacle
from tests.support.plans.cluster_clients import CLIENT_ERRORS
from tests.support.plans.data_fleet import start_data_fleet
from tests.support.plans.scaling_cluster import mount_volume, start_scaling_cluster

pytestmark = [
    pytest.mark.network,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(bool(skip_reason := find_namespace_obstacle()), reason=skip_reason),
]
# A lost lease, or a successor that waits for a member that has gone, takes at least this long.
FAILOVER_S = 8.0
HANG_S = float(os.environ.get("STEAD_TEST_HANG_S", "45"))


def require_no_failover(lab, since, title):
    lab.verify()
    print(f"{title}: writes paused for at most {lab.measure_pause(since):.2f} s")
    assert lab.measure_pause(since) < FAILOVER_S, lab.describe()


@pytest.mark.parametrize("pair", ["leader and elector", "two electors", "leader and other"])
def test_five_hosts_shrink_to_three_and_are_then_refreshed(tmp_path, pair):
    with start_scaling_cluster(tmp_path, 5, is_synchronous=True) as lab:
        leader = lab.find_leader()
        electors = sorted({0, 1, 2} - {leader})
        numbers = {
            "leader and elector": (leader, electors[0]),
            "two electors": electors,
            "leader and other": (leader, 4),
        }[pair]
        began_at = clock.now()
        lab.terminate(*numbers)
        lab.await_termination(*numbers)
        require_no_failover(lab, began_at, pair)
        if pair != "leader and elector":
            return

        began_at, lab.scaling.group.desired = clock.now(), 3
        for new, old in enumerate(list(lab.hosts), start=5):
            lab.terminate(old)
            lab.add_host(new)
            lab.load(new)
            lab.await_termination(old)
        require_no_failover(lab, began_at, "refresh")


def test_a_hung_supervisor_leaves_one_primary_and_a_killed_one_restarts_nothing(tmp_path):
    with start_scaling_cluster(tmp_path, 3, is_synchronous=False) as lab:
        former = lab.find_leader()
        pids = [lab.service_status(number)["pid"] for number in lab.hosts]
        os.kill(lab.hosts[former].send_command("sup status")["pid"], signal.SIGKILL)
        time.sleep(25)
        assert [lab.service_status(number)["pid"] for number in lab.hosts] == pids

        supervisor, writes = lab.hosts[former].send_command("sup status")["pid"], []
        os.kill(supervisor, signal.SIGSTOP)
        resume_at = clock.now() + HANG_S
        while clock.now() < resume_at:
            for number in lab.hosts:
                with suppress(*CLIENT_ERRORS):
                    lab.call_client(number, "write", -1)
                    writes.append(number == former)
            time.sleep(0.05)
        os.kill(supervisor, signal.SIGCONT)

        assert writes == sorted(writes, reverse=True)
        assert set(writes) == {True, False}
        lab.until_all("are healthy", lab.is_healthy)


def test_a_hung_primary_is_killed_before_its_successor_accepts_writes(tmp_path):
    with start_scaling_cluster(tmp_path, 3, is_synchronous=False) as lab:
        former = lab.find_leader()
        os.kill(lab.service_status(former)["pid"], signal.SIGSTOP)  # Its sessions continue.

        address = lab.network.address(former)
        lab.until("another server accepts writes", lambda: lab.writes[-1][2] != address)

        lab.verify()


def suspend_child(lab, number, title):
    children = psutil.Process(lab.service_status(number)["pid"]).children()
    [child] = [child for child in children if title in " ".join(child.cmdline())]
    child.suspend()
    return child


@pytest.mark.parametrize("delays_replay", [False, True])
def test_a_handover_to_a_follower_that_is_behind_loses_no_write(tmp_path, delays_replay):
    with start_scaling_cluster(tmp_path, 3, is_synchronous=False) as lab:
        successor, other = ((lab.find_leader() + offset) % 3 for offset in (1, 2))
        replay = suspend_child(lab, other, "startup") if delays_replay else None
        receiver = suspend_child(lab, successor, "walreceiver")
        time.sleep(4)

        lab.run("lease", "promote", lab.group, f"h{successor}", "--wait=0")

        time.sleep(12)  # The successor has given up on the former leader's stream.
        with suppress(psutil.NoSuchProcess):
            receiver.resume()
        if replay is not None:
            time.sleep(20)  # The successor no longer waits for that replay.
            replay.resume()
        lab.verify()


def test_a_follower_that_delays_its_replay_does_not_prevent_a_handover(tmp_path):
    with start_scaling_cluster(tmp_path, 3, is_synchronous=True) as lab:
        successor, delayed = ((lab.find_leader() + offset) % 3 for offset in (1, 2))
        user_file = lab.hosts[delayed].root.user_config("postgresql")
        user_file.parent.mkdir(parents=True, exist_ok=True)
        user_file.write_text('settings.recovery_min_apply_delay = "1h"')
        time.sleep(15)  # The supervisor reads the file, and commits accumulate.

        lab.run("lease", "promote", lab.group, f"h{successor}")

        user_file.unlink()
        lab.verify()


def test_a_restart_loses_no_write_while_the_followers_are_cut_off(tmp_path):
    """The followers have yet to notice, so they are elected and must decline."""
    with start_scaling_cluster(tmp_path, 3, is_synchronous=False) as lab:
        leader = lab.find_leader()
        with lab.block_replication(leader, followers=lab.hosts.keys() - {leader}):
            lab.wait_for_writes()
            pid, began_at = lab.service_status(leader)["pid"], clock.now()

            lab.run("svc", "restart", "postgresql", on=leader)

            lab.until("the server has stopped", lambda: lab.service_status(leader)["pid"] != pid)
            lab.wait_for_writes()
            print(f"writes paused for at most {lab.measure_pause(began_at):.2f} s")
            assert set(lab.acknowledged) <= lab.call_client(lab.find_leader(), "read")
            lab.until("the leader warns", lambda: "no follower" in str(lab.service_status(leader)))
        lab.verify()


def test_an_empty_replacement_does_not_prevent_a_synchronous_failover(tmp_path):
    with start_scaling_cluster(tmp_path, 3, is_synchronous=True) as lab:
        leader = lab.find_leader()
        lab.add_host(3)
        lab.crash(leader)
        began_at = clock.now()

        lab.load(3)

        lab.wait_for_writes()
        print(f"writes paused for at most {lab.measure_pause(began_at):.2f} s")
        lab.verify()


@contextmanager
def freeze(volume):
    subprocess.run(["fsfreeze", "--freeze", volume], check=True)
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", volume], check=True)


def test_a_leader_whose_volume_hangs_is_replaced_but_not_after_a_short_stall(tmp_path):
    with ExitStack() as stack:
        volumes = [
            stack.enter_context(
                mount_volume(
                    tmp_path / f"{number}.img", tmp_path / f"h{number}/svc/postgresql/data"
                )
            )
            for number in range(3)
        ]
        lab = stack.enter_context(start_scaling_cluster(tmp_path, 3, is_synchronous=True))
        leader = lab.find_leader()
        time.sleep(15)  # Until then, a new connection writes to the volume and would time out.
        with freeze(volumes[leader]):
            time.sleep(20)
            assert lab.is_healthy(leader)
        time.sleep(10)

        with freeze(volumes[leader]):
            began_at, followers = clock.now(), lab.hosts.keys() - {leader}
            # The client hangs in its commit until the volume is thawed.
            lab.until(
                "a follower is promoted",
                lambda: any(lab.call_client(number, "is_leader") for number in followers),
            )
            print(f"the failover took {clock.now() - began_at:.2f} s")

        lab.verify()


def test_a_leader_warns_while_its_commits_wait_for_a_follower(tmp_path):
    with start_scaling_cluster(tmp_path, 3, is_synchronous=True) as lab:
        leader = lab.find_leader()
        followers = lab.hosts.keys() - {leader}
        for number in followers:
            lab.run("svc", "stop", "postgresql", on=number)

        lab.until(
            "the leader warns", lambda: "commits are waiting" in str(lab.service_status(leader))
        )

        for number in followers:
            lab.run("svc", "start", "postgresql", on=number)
        lab.verify()
        assert lab.find_leader() == leader


@pytest.mark.parametrize(("count", "is_synchronous"), [(3, False), (4, True)])
def test_one_command_recovers_two_lost_electors_and_one_returns(tmp_path, count, is_synchronous):
    with start_scaling_cluster(tmp_path, count, is_synchronous=is_synchronous) as lab:
        leader = lab.find_leader()
        for number in (leader, min({0, 1, 2} - {leader})):
            lab.crash(number)

        lab.run("lease", "recover", lab.group, "--yes")

        lab.wait_for_writes()
        lab.boot(leader)
        lab.until_all("are healthy", lab.is_healthy)
        assert lab.find_leader() != leader
        assert lab.network.address(leader) not in {server for _, _, server in lab.writes[-5:]}


def test_the_leader_loses_its_role_in_the_file(tmp_path):
    with start_data_fleet(tmp_path, "postgresql") as fleet:
        del fleet.file["fleet"]["backup-to"]
        fleet.replicate()
        settings = {"synchronous_standby_names": "ANY 1 (*)"}
        fleet.file["config"]["postgresql.default"]["settings"] = settings
        for number in range(5):
            fleet.add_host(number, "db")
        fleet.apply()
        leaving = {fleet.find_leader(), (fleet.find_leader() + 1) % 5}
        with fleet.writing("postgresql"):
            fleet.file["hosts"] |= {f"h{number}": [] for number in leaving}
            fleet.apply(on=min(fleet.hosts.keys() - leaving))
            fleet.await_writes("postgresql")
        print(f"writes paused for at most {fleet.measure_pause('postgresql'):.2f} s")
        assert fleet.measure_pause("postgresql") < FAILOVER_S
        assert fleet.acknowledged["postgresql"].keys() <= fleet.list_rows()


@pytest.mark.parametrize("is_synchronous", [True, False])
def test_the_data_of_a_whole_group_returns_on_new_hosts(tmp_path, is_synchronous):
    """The outdated member is elected, and must wait for the volumes with the last writes."""
    with start_scaling_cluster(tmp_path, 3, is_synchronous=is_synchronous) as lab:
        leader = lab.find_leader()
        outdated, follower = ((leader + offset) % 3 for offset in (1, 2))
        lab.crash(outdated)
        lab.wait_for_writes()
        lab.crash(follower)
        if not is_synchronous:
            lab.wait_for_writes()
        lab.crash(leader)

        for new, old in enumerate((outdated, follower, leader), start=3):
            lab.move_volume(old, new)
            lab.add_host(new)
        lab.configure("h3", "h4", "h5", is_synchronous=is_synchronous)
        lab.load(3)
        lab.until("h3 waits", lambda: "did not respond" in lab.read_log(3, "post-run"))
        lab.load(4)
        time.sleep(20)  # Only the synchronous group has every write by now.
        lab.load(5)

        lab.verify()
