"""Tests that etcd, RabbitMQ and PostgreSQL clusters survive updates and faults without data loss.

Each cluster runs on three real supervisors while clients write to it continuously.
"""

import subprocess
import time
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from tests.support.fleet.namespaces import find_namespace_obstacle
from tests.support.plans.cluster import start_cluster
from tests.support.plans.cluster_clients import Etcd, PostgreSQL, RabbitMQ

pytestmark = [
    pytest.mark.network,
    pytest.mark.timeout(1800),
    pytest.mark.skipif(bool(skip_reason := find_namespace_obstacle()), reason=skip_reason),
]


def roll_out(lab, release, code=0):
    lab.run("rollout", "start", lab.group, f"--release={release}", "--wait=280", code=code)
    lab.until(
        "the rollout is over",
        lambda: not lab.hosts[0].send_command("deploy status", group=lab.group)["open"],
    )


def update(lab):
    """Roll out a release dated 2030, and check that at most one member is down at a time."""
    release = lab.install_release(2030)
    with ThreadPoolExecutor() as pool:
        rollout = pool.submit(roll_out, lab, release)
        while wait([rollout], timeout=0.3).not_done:
            assert sum(lab.service_status(number)["state"] != "ready" for number in lab.hosts) <= 1
        rollout.result()
    assert {lab.service_status(number)["release"] for number in lab.hosts} == {release}


def roll_out_crashing_release(lab):
    """Check that the rollout fails (exit code 11) and rolls back after touching only one member."""
    before = {number: lab.service_status(number) for number in lab.hosts}
    roll_out(lab, lab.install_release(2031, "#!/bin/sh\nexit 1\n"), code=11)
    assert all(
        lab.service_status(number)["release"] == row["release"] for number, row in before.items()
    )
    assert (
        sum(lab.service_status(number)["pid"] != row["pid"] for number, row in before.items()) == 1
    )


def change_secrets(lab):
    lab.password = "second"
    for key in lab.program.secrets:
        lab.set_secret(key)


def lose_leader(lab):
    leader = lab.find_leader()
    lab.crash(leader)
    lab.wait_for_writes()
    lab.boot(leader)


def cut_off_leader(lab):
    leader = lab.find_leader()
    lab.network.part([leader])
    lab.until_all("notice the partition", lambda number: not lab.sees_all_hosts(number))
    lab.wait_for_writes()
    lab.network.heal()
    lab.until_all("know each other", lab.sees_all_hosts)


def replace_host(lab):
    """Permanently remove host 0 from the cluster, and add host 3."""
    lab.crash(0)
    lab.run("ring", "depart", "h0")
    if lab.program is PostgreSQL:
        lab.wait_for_writes()  # Host 0 may have led, and an empty member would block the failover.
    lab.add_host(3)
    lab.install_release(2030)
    lab.run("config", "secret-readers", lab.group, "--add=h3")
    lab.load(3)


def restart_all(lab):
    token = lab.run("sup", "token", "create", "--role=operate")
    lab.run("--on", "all", "svc", "restart", lab.name, STEAD_SUP_TOKEN=token)


def crash_all(lab):
    numbers = list(lab.hosts)
    for number in numbers:
        lab.crash(number)
    for number in numbers:
        lab.boot(number)
    lab.wait_for_writes()


@pytest.mark.parametrize("program", [Etcd, RabbitMQ, PostgreSQL], ids=lambda program: program.name)
def test_a_cluster_keeps_its_writes(program, tmp_path):
    with start_cluster(program, tmp_path) as lab:

        def count_starts(step):
            """Run a step, and return how often each member was started, in ascending order."""
            lab.wait_for_writes()  # Reading has emptied RabbitMQ's queue.
            before = lab.count_starts()
            step(lab)
            lab.verify()
            print(f"{step.__name__}: all {len(lab.acknowledged)} writes are stored")
            return sorted(total - before.get(n, 0) for n, total in lab.count_starts().items())

        assert count_starts(update) == [1, 1, 1]
        # RabbitMQ starts slowly. It skips the two steps that test the order in which supervisors
        # restart members, because etcd has the same topology.
        if program is not RabbitMQ:
            # One member starts the bad release once or twice, and then the old release again.
            assert count_starts(roll_out_crashing_release) in ([0, 0, 2], [0, 0, 3])
        assert count_starts(change_secrets) == [0, 0, 0]
        # When one member fails, the other two are never restarted.
        assert count_starts(lose_leader)[:2] == [0, 0]
        assert count_starts(cut_off_leader)[:2] == [0, 0]
        assert count_starts(replace_host)[:2] == [0, 0]
        if program is not RabbitMQ:
            assert count_starts(restart_all) == [1, 1, 1]
        count_starts(crash_all)


@pytest.mark.parametrize("program", [Etcd, RabbitMQ], ids=lambda program: program.name)
def test_members_without_data_create_no_second_cluster(program, tmp_path):
    with start_cluster(program, tmp_path) as lab:
        for number in lab.hosts:
            lab.run("svc", "stop", lab.name, on=number)
        for number in (1, 2):
            data = lab.root(number).service(lab.name) / "data"
            subprocess.run(["find", data, "-mindepth", "1", "-delete"], check=True)
        for number in (1, 2):
            lab.run("svc", "start", lab.name, "--no-wait", on=number)
            lab.until(
                f"h{number} refuses to start",
                lambda number=number: "an empty cluster" in lab.read_log(number, "init"),
            )


def test_an_empty_postgresql_member_prevents_no_failover_if_its_host_is_lost(tmp_path):
    """The leader's note shows that the new member has confirmed no commit."""
    with start_cluster(PostgreSQL, tmp_path) as lab:
        lab.add_host(3)
        leader = next(number for number in range(3) if lab.call_client(number, "is_leader"))
        survivors = {0, 1, 2} - {leader}
        lab.run("config", "secret-readers", lab.group, "--add=h3")
        members = lab.root(min(survivors)).service(lab.name) / "config/members"
        with lab.block_replication(leader, followers=[3]):
            lab.load(3)
            lab.until(
                "it asks for a copy", lambda: lab.service_status(3)["state"] == "initializing"
            )
            time.sleep(5)  # The other hosts learn of the new member.
            assert lab.network.address(3) not in members.read_text()
            lab.crash(3)
        lab.until("it is listed", lambda: lab.network.address(3) in members.read_text())
        lab.crash(leader)
        lab.run("ring", "depart", f"h{leader}")

        lab.wait_for_writes()
        lab.boot(3)
        lab.verify()
