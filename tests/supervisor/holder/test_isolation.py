"""Tests for service isolation on a real kernel: cgroups, rlimits, privileges and a private /tmp.

Services run under a real holder, their parent process. `HeldProcess.less` lists the restrictions
that could not be applied.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import resource
import signal
import sys
import tempfile
from pathlib import Path

import pytest

from steadlib.limits import KIB, MIB
from steadlib.linux import procfs
from supervisor.holder import cgroup
from supervisor.holder.client.connection import Exited, HolderClient
from supervisor.holder.main import DESCRIPTORS_NEEDED
from supervisor.holder.protocol import HeldProcess, StartRequest
from tests.support.supervisor.cgroups import needs_cgroups
from tests.support.supervisor.real_holder import HolderHarness, eventually

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]


DAEMON_SCRIPT = """
import os, time
for _ in range(2):
    if os.fork():
        time.sleep(0.2)
        if _ == 0:
            time.sleep(1000)
        os._exit(0)
    os.setsid()
os.execve("/bin/sleep", ["/bin/sleep", {number!r}], {{}})
"""


async def start_python(
    harness: HolderHarness, client: HolderClient, script: str, **limits: float
) -> HeldProcess:
    return await client.start("web", harness.request(sys.executable, "-c", script, limits=limits))


async def wait_for_exit(client: HolderClient) -> Exited:
    async with asyncio.timeout(20):
        async for event in client.events():
            if isinstance(event, Exited):
                return event
    raise AssertionError("no process exited")


@needs_cgroups
async def test_double_forked_process_cannot_escape_its_cgroup(harness: HolderHarness) -> None:
    """A daemon with a new session, parent and environment is killed, but unrelated processes are
    not.
    """
    harness.launch()
    client = await harness.client()
    process = await start_python(harness, client, DAEMON_SCRIPT.format(number=harness.sleep_arg))
    unrelated = harness.start_unrelated_process()
    try:
        # The two sleep processes are the daemon and the unrelated process.
        await eventually(lambda: len(harness.list_sleeper_pids()) == 2, "the daemon is running")
        assert await client.signal("web", process.start_id, signal.SIGTERM)
        await wait_for_exit(client)
        assert (
            len(harness.list_sleeper_pids()) == 2
        )  # Leftover processes are killed only by forget().
        await client.forget("web", process.start_id)
        assert harness.list_sleeper_pids() == [unrelated.pid]
    finally:
        unrelated.kill()
        unrelated.wait()


@needs_cgroups
async def test_restarted_holder_cleans_up_the_previous_cgroup(harness: HolderHarness) -> None:
    harness.launch()
    client = await harness.client()
    process = await start_python(harness, client, DAEMON_SCRIPT.format(number=harness.sleep_arg))
    await eventually(lambda: len(harness.list_sleeper_pids()) == 1, "the daemon is running")
    harness.kill_holder()
    os.kill(process.pid, signal.SIGKILL)
    harness.launch()
    client = await harness.client()
    await eventually(
        lambda: harness.list_sleeper_pids() == [], f"the daemon is killed: {harness.read_stderr()}"
    )
    assert (await client.list()) == []


@needs_cgroups
async def test_exceeding_the_memory_limit_is_reported_as_oom(harness: HolderHarness) -> None:
    harness.launch()
    client = await harness.client()
    process = await start_python(harness, client, "kept = bytearray(200 << 20)", memory=48.0 * MIB)
    if any("memory" in line for line in process.less):
        pytest.skip("; ".join(process.less))
    event = await wait_for_exit(client)
    assert (event.signal, event.cause) == (signal.SIGKILL, "out of memory (limit 48 MiB)")
    assert event.cause_code == "oom"
    (ended,) = await client.list()
    assert ended.cause == event.cause


@needs_cgroups
async def test_applications_share_a_memory_limit_that_spares_the_reverse_proxy(
    harness: HolderHarness,
) -> None:
    """Neither process has a limit of its own, and the proxy uses more than the shared limit."""
    harness.launch()
    client = await harness.client()
    assert client.info is not None
    if reason := (client.info.missing_limits or {}).get("memory"):
        pytest.skip(reason)

    def request(megabytes: int, **fields: int) -> StartRequest:
        script = f"import time; kept = b'x' * ({megabytes} << 20); time.sleep(1000)"
        return harness.request(sys.executable, "-c", script, **fields)

    proxy = await client.start("proxy", request(150))
    small = await client.start("small", request(20, shared_memory=100 * MIB))
    await eventually(
        lambda: (cgroup.read_free_shared_memory(small.pid) or 0) in range(1, 80 * MIB),
        "the small application counts against the shared limit",
    )
    assert cgroup.read_free_shared_memory(proxy.pid) is None
    await client.start("leak", request(150, shared_memory=100 * MIB))
    event = await wait_for_exit(client)
    assert (event.service, event.cause_code) == ("leak", "oom")
    # One process was killed, by the shared limit rather than a limit of its own.
    assert event.cause == cgroup.describe_oom_kill(1, None, 100 * MIB)
    assert {process.service for process in await client.list() if process.running} == {
        "proxy",
        "small",
    }


@needs_cgroups
async def test_fork_bomb_is_capped_by_the_pids_limit(harness: HolderHarness) -> None:
    harness.launch()
    client = await harness.client()
    script = "import os, time\nwhile True:\n try: os.fork()\n except OSError: time.sleep(0.05)"
    process = await start_python(harness, client, script, pids=30.0)
    if any("pids" in line for line in process.less):
        pytest.skip("; ".join(process.less))
    # The environment variable STAND marks the processes of this test.
    mark = f"STAND={harness.token}".encode()

    def count() -> int:
        return len(
            procfs.find_live_processes(
                lambda candidate: (
                    b"while True" in procfs.read_proc_file(f"/proc/{candidate.pid}/cmdline")
                    and mark in procfs.read_proc_file(f"/proc/{candidate.pid}/environ")
                )
            )
        )

    await eventually(lambda: count() >= 25, "the fork bomb has 25 processes")
    assert count() <= 30
    assert await client.signal("web", process.start_id, signal.SIGKILL)
    await wait_for_exit(client)
    await client.forget("web", process.start_id)
    assert count() == 0


@needs_cgroups
async def test_rlimits_are_applied(harness: HolderHarness) -> None:
    harness.launch()
    client = await harness.client()
    script = (
        "import resource as r; print(r.getrlimit(r.RLIMIT_NOFILE), r.getrlimit(r.RLIMIT_CORE), "
        "flush=True)"
    )
    process = await start_python(harness, client, script, nofile=200.0, core=0.0)
    assert process.less == []
    await wait_for_exit(client)
    assert "(200, 200) (0, 0)" in harness.log("web").read_text()


async def test_rlimit_above_the_hard_limit_is_reported(harness: HolderHarness) -> None:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if os.geteuid() == 0:
        pytest.skip("root may raise it")
    harness.launch()
    client = await harness.client()
    process = await start_python(harness, client, "pass", nofile=hard + 1.0)
    assert any(line.startswith("nofile") for line in process.less)


async def test_service_inherits_the_original_file_descriptor_limit(harness: HolderHarness) -> None:
    """The holder raises its own limit, but programs that use select(2) must not inherit that.

    The same applies after an upgrade.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (512, hard))
    try:
        holder = harness.launch()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    client = await harness.client()
    for turn in range(2):
        assert resource.prlimit(holder.pid, resource.RLIMIT_NOFILE)[0] == min(
            hard, DESCRIPTORS_NEEDED
        )
        process = await client.start(f"web{turn}", harness.sleeper_request())
        assert resource.prlimit(process.pid, resource.RLIMIT_NOFILE) == (512, hard)
        if turn == 0:
            await client.upgrade_holder(sys.executable)
            await client.close()
            while (await (client := await harness.client()).hello()).upgrade_count == 0:
                await client.close()


async def test_log_pipes_shrink_as_more_services_start(
    harness: HolderHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a per-user quota of 4 MiB, four full-size pipes would starve the user's other
    processes.
    """
    patch_script = (
        "from supervisor.holder import keeper, main; keeper.allowed_in_pipes = lambda: 4 << 20; "
        "main.main()"
    )
    monkeypatch.setattr("tests.support.supervisor.real_holder.NO_CGROUPS_SCRIPT", patch_script)
    harness.launch(use_cgroups=False)
    client = await harness.client()
    sizes = []
    for name in ("a", "b"):
        await client.start(
            name, harness.request("/bin/sleep", harness.sleep_arg, log=str(harness.log(name)))
        )
        sizes.append(size_of_pipe(Path(f"{harness.log(name)}.fifo")))
    # Logs may use half of the quota. Each pipe gets a sixteenth of what remains of that half,
    # rounded down to a power of two.
    assert sizes == [128 * KIB, 64 * KIB]


def size_of_pipe(path: Path) -> int:
    with path.open("rb+", buffering=0) as pipe:
        return fcntl.fcntl(pipe, fcntl.F_GETPIPE_SZ)


@needs_cgroups
async def test_cgroup_directories_are_removed_after_exit(harness: HolderHarness) -> None:
    harness.launch()
    client = await harness.client()
    process = await start_python(harness, client, "import time; time.sleep(1000)")
    groups = group_directories(process.pid)
    assert groups
    assert await client.signal("web", process.start_id, signal.SIGKILL)
    await wait_for_exit(client)
    await client.forget("web", process.start_id)
    assert [path for path in groups if path.exists()] == []


def group_directories(pid: int) -> list[Path]:
    mounts, membership = (
        Path("/proc/self/mountinfo").read_text(),
        Path(f"/proc/{pid}/cgroup").read_text(),
    )
    v2, v1 = cgroup.find_own_cgroups(mounts, membership)
    return [Path(path) for path in {v2 or "/", *v1.values()} if "/stead-" in path]


@pytest.mark.parametrize("no_new_privs", [True, False])
async def test_no_new_privs_flag_is_applied(harness: HolderHarness, no_new_privs: bool) -> None:
    """The flag does not require cgroups."""
    harness.launch()
    client = await harness.client()
    await client.start(
        "web", harness.shell_request("grep NoNewPrivs /proc/self/status", no_new_privs=no_new_privs)
    )
    await wait_for_exit(client)
    assert f"NoNewPrivs:\t{int(no_new_privs)}" in harness.log("web").read_text()


@pytest.mark.skipif(os.geteuid() != 0, reason="a mount namespace needs root")
async def test_service_gets_a_private_tmp(harness: HolderHarness) -> None:
    harness.launch()
    client = await harness.client()
    with tempfile.TemporaryDirectory(dir="/run") as private_tmp:
        mark = Path(private_tmp) / harness.token
        request = harness.shell_request(
            # The harness sets $STAND to `harness.token`.
            'echo x >"/tmp/$STAND"; exec sleep 1000',
            tmp=private_tmp,
            log=f"{private_tmp}/run.log",
        )
        process = await client.start("web", request)
        if process.less:
            pytest.skip("; ".join(process.less))
        await eventually(mark.exists, "the service has written its file")
        assert not os.path.exists(f"/tmp/{mark.name}")  # noqa: PTH110, ASYNC240
        await client.signal("web", process.start_id, signal.SIGKILL)
        await wait_for_exit(client)
