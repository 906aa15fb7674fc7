"""A standby's slot keeps the WAL that it needs, but never fills the leader's disk."""

from contextlib import ExitStack

import pytest

from tests.support.fleet.namespaces import find_namespace_obstacle
from tests.support.plans.fault_cluster import Layout, SteadCluster
from tests.support.plans.packages import build_plan, build_released_plan, install_archives
from tests.support.plans.scaling_cluster import mount_volume

pytestmark = [
    pytest.mark.network,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(bool(skip_reason := find_namespace_obstacle()), reason=skip_reason),
]
LITTLE_WAL = ("settings.wal_keep_size=16MB", "settings.max_wal_size=64MB")


def write_wal(lab, mib):
    message = f"SELECT pg_logical_emit_message(true, 'load', repeat('x', {32 << 20}))"
    for _ in range(mib // 32):
        lab.query(lab.leader, message)
        lab.query(lab.leader, "CHECKPOINT")


def test_an_absent_standby_catches_up_until_its_share_of_the_disk_is_used(tmp_path):
    """Each volume has 1 GiB."""
    with ExitStack() as stack:
        for number in range(2):
            directory = tmp_path / f"h{number}/svc/postgresql/data"
            stack.enter_context(mount_volume(tmp_path / f"{number}.img", directory))
        lab = stack.enter_context(SteadCluster.start(tmp_path, Layout.PAIR, *LITTLE_WAL))
        lab.await_synchronous()
        (standby,) = lab.standbys
        original = lab.get_path(standby, "data/pgdata/original")
        original.touch()

        for mib, is_copied in ((128, False), (1280, True)):
            lab.power_off(standby)
            write_wal(lab, mib)
            lab.restore()
            lab.await_synchronous()
            assert lab.find_leader() == lab.leader
            assert original.exists() is not is_copied


def test_the_released_plan_inherits_neither_slots_nor_the_note(tmp_path):
    released = build_released_plan("postgresql", "5c25f994")
    with SteadCluster.start(tmp_path, Layout.PAIR, archives=build_plan("postgresql")) as lab:
        lab.await_synchronous()
        for number in lab.hosts:
            package = install_archives(released, lab.root(number), lab.keys)

        lab.run("rollout", "start", lab.group, f"--release={package.ident}", "--wait=200")

        lab.restore()
        former = lab.find_leader()
        for number in lab.hosts:
            assert lab.query(number, "SELECT slot_name FROM pg_replication_slots") == []
        lab.control(former, "restart")
        lab.until("it has handed over", lambda: lab.find_leader() != former)
        lab.restore()
