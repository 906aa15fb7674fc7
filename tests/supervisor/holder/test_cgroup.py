"""Tests for locating, configuring and killing the cgroups of services."""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

import pytest

from steadlib.limits import MIB, SERVICE_PIDS_MAX
from supervisor.holder import cgroup, cgroup_setup
from supervisor.holder.cgroup import ControlGroup
from supervisor.holder.cgroup_setup import CgroupParent
from tests.support.waiting import DEADLINE_S, until

V1_MOUNTS = """\
31 23 0:28 / /sys/fs/cgroup rw,relatime - tmpfs tmpfs rw,mode=755
33 31 0:30 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct
35 31 0:32 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory
37 31 0:34 / /sys/fs/cgroup/freezer rw - cgroup cgroup rw,freezer
39 31 0:36 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids
"""
V2_MOUNTS = "30 23 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n"


# --- Tests that need no real cgroups


def test_own_v1_cgroups_are_found() -> None:
    membership = "6:freezer:/\n4:memory:/user/x\n3:cpu,cpuacct:/a b\n8:pids:/\n0::/\n"
    v2, v1 = cgroup.find_own_cgroups(V1_MOUNTS, membership)
    assert v2 is None
    assert v1 == {
        "cpu": "/sys/fs/cgroup/cpu,cpuacct/a b",
        "memory": "/sys/fs/cgroup/memory/user/x",
        "freezer": "/sys/fs/cgroup/freezer",
        "pids": "/sys/fs/cgroup/pids",
    }


def test_own_v2_cgroup_excludes_the_holder_leaf() -> None:
    """The holder, the parent process of all services, may be in a child cgroup of its unit."""
    for membership in (
        "0::/system.slice/stead.service\n",
        "0::/system.slice/stead.service/stead-holder\n",
    ):
        assert cgroup.find_own_cgroups(V2_MOUNTS, membership) == (
            "/sys/fs/cgroup/system.slice/stead.service",
            {},
        )


@pytest.mark.parametrize(
    ("mounts", "membership"),
    [
        ("", "0::/x\n"),
        ("nonsense\n", "0::/x\n"),
        (V2_MOUNTS, ""),
        (V2_MOUNTS, "0::/../../elsewhere\n"),  # outside of our namespace
        (V2_MOUNTS, "0::/gone (deleted)\n"),
        # /docker/12 is outside the mounted subtree /docker/1.
        ("30 23 0:26 /docker/1 /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n", "0::/docker/12\n"),
    ],
)
def test_inaccessible_cgroup_is_not_returned(mounts: str, membership: str) -> None:
    assert cgroup.find_own_cgroups(mounts, membership) == (None, {})


def test_subtree_mount_with_escaped_space_is_resolved() -> None:
    mounts = "30 23 0:26 /docker/1 /mnt/c\\040g rw - cgroup2 cgroup2 rw\n"
    assert cgroup.find_own_cgroups(mounts, "0::/docker/1/x\n") == ("/mnt/c g/x", {})
    assert cgroup.find_own_cgroups(mounts, "0::/docker/1\n") == ("/mnt/c g", {})


def test_version_preference_is_v2_with_controllers_then_v1_then_bare_v2() -> None:
    """None means that v2 is unavailable. Version 0 means that there are no cgroups at all."""
    assert cgroup_setup.choose_version(v2_controllers=["memory"], v1_controllers=["memory"]) == 2
    assert cgroup_setup.choose_version(v2_controllers=[], v1_controllers=["memory"]) == 1
    assert cgroup_setup.choose_version(v2_controllers=[], v1_controllers=[]) == 2
    assert cgroup_setup.choose_version(v2_controllers=None, v1_controllers=["freezer"]) == 1
    assert cgroup_setup.choose_version(v2_controllers=None, v1_controllers=[]) == 0


def test_limits_map_to_cgroup_control_files() -> None:
    limits = {"memory": 64.0 * MIB, "cpu": 0.5, "pids": 10.0, "nofile": 3.0}
    assert cgroup.build_limit_settings(limits, version=2) == [
        ("pids", "pids.max", "10"),
        ("memory", "memory.max", "67108864"),
        ("memory", "memory.swap.max", "0"),
        ("cpu", "cpu.max", "50000 100000"),
    ]
    assert cgroup.build_limit_settings(limits, version=1) == [
        ("pids", "pids.max", "10"),
        ("memory", "memory.limit_in_bytes", "67108864"),
        ("memory", "memory.memsw.limit_in_bytes", "67108864"),
        ("cpu", "cpu.cfs_period_us", "100000"),
        ("cpu", "cpu.cfs_quota_us", "50000"),
    ]
    assert cgroup.build_limit_settings({}, version=2) == []


def test_oom_kill_description_includes_the_limit() -> None:
    assert cgroup.parse_counter("oom 3\noom_kill 2\n", "oom_kill") == 2
    assert cgroup.parse_counter("oom_kill_disable 1\n", "oom_kill") == 0
    assert cgroup.describe_oom_kill(kill_count=0, limit=5) == ""
    assert cgroup.describe_oom_kill(kill_count=1, limit=64 * MIB) == "out of memory (limit 64 MiB)"
    assert "the host" in cgroup.describe_oom_kill(kill_count=1, limit=None)


def test_membership_compares_the_last_two_path_components() -> None:
    path = "/sys/fs/cgroup/pids/x/stead-1-2/web.abc"
    assert cgroup.is_in_cgroup("8:pids:/x/stead-1-2/web.abc\n", path)
    assert cgroup.is_in_cgroup("8:pids:/stead-1-2/web.abc/below\n", path)
    assert not cgroup.is_in_cgroup("8:pids:/x/stead-1-2/web.abcd\n", path)
    assert not cgroup.is_in_cgroup("8:pids:/x/stead-1-3/web.abc\n0::/\n", path)


def test_the_default_pids_limit_is_not_reported_as_a_missing_request() -> None:
    cgroup_parent = CgroupParent(
        version=0, controllers_by_directory={}, unavailable_reason="no cgroups"
    )
    assert list(cgroup_parent.list_missing_limits()) == ["pids", "memory", "cpu"]
    _, warnings = cgroup_parent.create_cgroup(
        "web.1", {"pids": float(SERVICE_PIDS_MAX)}, shared_memory=512 * MIB
    )
    assert warnings == []
    # Any other value was requested explicitly, so it causes a warning.
    _, warnings = cgroup_parent.create_cgroup("web.1", {"pids": 30.0})
    assert len(warnings) == 1


def test_operations_without_cgroups_are_no_ops() -> None:
    empty_group = ControlGroup(())
    empty_group.kill()
    empty_group.remove()
    assert empty_group.pids() is None
    assert not empty_group.contains(os.getpid())
    assert empty_group.describe_oom() == ""
    cgroup_parent = CgroupParent(
        version=0,
        controllers_by_directory={},
        unavailable_reason="no cgroup file system is mounted",
    )
    assert cgroup_parent.describe() == "session only: no cgroup file system is mounted"
    assert cgroup_parent.create_cgroup("web.1", {"memory": 5.0, "nofile": 3.0}) == (
        ControlGroup([]),
        ["no memory limit: no cgroup file system is mounted"],
    )


# --- Tests with real cgroups


def test_kill_works_with_v1_freezer_and_v2_cgroups(tmp_path: Path) -> None:
    """Every writable hierarchy on this host is tested."""
    v2, v1 = cgroup.find_own_cgroups(
        Path("/proc/self/mountinfo").read_text(), Path("/proc/self/cgroup").read_text()
    )
    hierarchies = [
        Path(hierarchy)
        for hierarchy in (v1.get("freezer"), v2)
        if hierarchy is not None and os.access(hierarchy, os.W_OK)
    ]
    tested_count = 0
    for hierarchy in hierarchies:
        path = hierarchy / cgroup_setup.get_parent_name(str(tmp_path)) / "web.1"
        try:
            path.mkdir(parents=True)
        except OSError:
            continue
        group = ControlGroup([str(path)])
        child = subprocess.Popen(["/bin/sleep", "1000"])
        try:
            (path / "cgroup.procs").write_text(f"{child.pid}\n")
            assert group.pids() == [child.pid]
            assert group.contains(child.pid)
            assert not group.contains(os.getpid())
            group.kill()
            assert child.wait(DEADLINE_S) == -signal.SIGKILL
            until("the cgroup is empty", lambda group=group: not group.pids(), retry_on=())
        finally:
            child.kill()
            child.wait()
            group.remove()
            was_removed = not path.exists()
            path.parent.rmdir()
        assert was_removed
        tested_count += 1
    if not tested_count:
        pytest.skip("no cgroup hierarchy is writable")
