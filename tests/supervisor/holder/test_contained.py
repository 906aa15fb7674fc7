"""Services in control groups of their own, with limits, privileges and temporary files: what a real
holder and a real kernel make of it.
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
from tests.support.supervisor.cgroups import needs_groups
from tests.support.supervisor.real_holder import Stand, eventually

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]


ESCAPE = """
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


async def started(stand: Stand, client: HolderClient, script: str, **limits: float) -> HeldProcess:
    return await client.start("web", stand.request(sys.executable, "-c", script, limits=limits))


async def the_end(client: HolderClient) -> Exited:
    async with asyncio.timeout(20):
        async for event in client.events():
            if isinstance(event, Exited):
                return event
    raise AssertionError("no end")


@needs_groups
async def test_who_forks_twice_and_clears_its_environment_does_not_get_away(stand: Stand) -> None:
    """New session, new parent, empty environment; the stop reaches it all the same, and the
    stranger lives.
    """
    stand.launch()
    client = await stand.client()
    held = await started(stand, client, ESCAPE.format(number=stand.number))
    stranger = stand.stranger()
    try:
        await eventually(lambda: len(stand.sleepers()) == 2, "the escaped one does not run")
        assert await client.signal("web", held.start_id, signal.SIGTERM)
        await the_end(client)
        assert len(stand.sleepers()) == 2  # until it is forgotten nobody is killed
        await client.forget("web", held.start_id)
        assert stand.sleepers() == [stranger.pid]
    finally:
        stranger.kill()
        stranger.wait()


@needs_groups
async def test_the_next_holder_knows_the_group_of_the_last(stand: Stand) -> None:
    stand.launch()
    client = await stand.client()
    held = await started(stand, client, ESCAPE.format(number=stand.number))
    await eventually(lambda: len(stand.sleepers()) == 1, "the escaped one does not run")
    stand.kill_holder()
    os.kill(held.pid, signal.SIGKILL)
    stand.launch()
    client = await stand.client()
    await eventually(lambda: stand.sleepers() == [], f"the escaped one lives: {stand.said()}")
    assert (await client.list()) == []


@needs_groups
async def test_a_service_that_takes_too_much_memory_is_told_so(stand: Stand) -> None:
    stand.launch()
    client = await stand.client()
    held = await started(stand, client, "kept = bytearray(200 << 20)", memory=48.0 * MIB)
    if any("memory" in line for line in held.less):
        pytest.skip("; ".join(held.less))
    event = await the_end(client)
    assert (event.signal, event.cause) == (signal.SIGKILL, "out of memory (limit 48 MiB)")
    assert event.cause_code == "oom"
    (ended,) = await client.list()
    assert ended.cause == event.cause


@needs_groups
async def test_applications_share_a_memory_limit_that_spares_the_reverse_proxy(
    stand: Stand,
) -> None:
    """Neither process has a limit of its own, and the proxy uses more than the shared limit."""
    stand.launch()
    client = await stand.client()
    assert client.info is not None
    if reason := (client.info.missing_limits or {}).get("memory"):
        pytest.skip(reason)

    def request(megabytes: int, **fields: int) -> StartRequest:
        script = f"import time; kept = b'x' * ({megabytes} << 20); time.sleep(1000)"
        return stand.request(sys.executable, "-c", script, **fields)

    proxy = await client.start("proxy", request(150))
    small = await client.start("small", request(20, shared_memory=100 * MIB))
    await eventually(
        lambda: (cgroup.read_free_shared_memory(small.pid) or 0) in range(1, 80 * MIB),
        "the small application counts against the shared limit",
    )
    assert cgroup.read_free_shared_memory(proxy.pid) is None
    await client.start("leak", request(150, shared_memory=100 * MIB))
    event = await the_end(client)
    assert (event.service, event.cause_code) == ("leak", "oom")
    assert event.cause == cgroup.describe_oom_kill(1, None, 100 * MIB)
    assert {held.service for held in await client.list() if held.running} == {"proxy", "small"}


@needs_groups
async def test_a_fork_bomb_ends_at_its_limit(stand: Stand) -> None:
    stand.launch()
    client = await stand.client()
    script = "import os, time\nwhile True:\n try: os.fork()\n except OSError: time.sleep(0.05)"
    held = await started(stand, client, script, pids=30.0)
    if any("pids" in line for line in held.less):
        pytest.skip("; ".join(held.less))
    mark = f"STAND={stand.token}".encode()

    def count() -> int:
        return len(
            procfs.find_live_processes(
                lambda found: (
                    b"while True" in procfs.read_proc_file(f"/proc/{found.pid}/cmdline")
                    and mark in procfs.read_proc_file(f"/proc/{found.pid}/environ")
                )
            )
        )

    await eventually(lambda: count() >= 25, "it does not fork")
    assert count() <= 30
    assert await client.signal("web", held.start_id, signal.SIGKILL)
    await the_end(client)
    await client.forget("web", held.start_id)
    assert count() == 0


@needs_groups
async def test_limits_that_the_kernel_has_for_one_process(stand: Stand) -> None:
    stand.launch()
    client = await stand.client()
    script = (
        "import resource as r; print(r.getrlimit(r.RLIMIT_NOFILE), r.getrlimit(r.RLIMIT_CORE), "
        "flush=True)"
    )
    held = await started(stand, client, script, nofile=200.0, core=0.0)
    assert held.less == []
    await the_end(client)
    assert "(200, 200) (0, 0)" in stand.log("web").read_text()


async def test_a_limit_above_our_own_is_had_as_far_as_it_goes_and_said(stand: Stand) -> None:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if os.geteuid() == 0:
        pytest.skip("root may raise it")
    stand.launch()
    client = await stand.client()
    held = await started(stand, client, "pass", nofile=hard + 1.0)
    assert any(line.startswith("nofile") for line in held.less)


async def test_a_service_gets_the_descriptors_that_the_holder_was_given(stand: Stand) -> None:
    """The holder needs more than the usual 1,024, and programs that use select(2) must not get
    more, also after an upgrade.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (512, hard))
    try:
        holder = stand.launch()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    client = await stand.client()
    for turn in range(2):
        assert resource.prlimit(holder.pid, resource.RLIMIT_NOFILE)[0] == min(
            hard, DESCRIPTORS_NEEDED
        )
        held = await client.start(f"web{turn}", stand.sleeper())
        assert resource.prlimit(held.pid, resource.RLIMIT_NOFILE) == (512, hard)
        if turn == 0:
            await client.upgrade_holder(sys.executable)
            await client.close()
            while (await (client := await stand.client()).hello()).upgrade_count == 0:
                await client.close()


async def test_log_pipes_become_smaller_as_they_become_more(
    stand: Stand, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Of a user who may have 4 MiB in pipes. At their usual size four services would leave tiny
    pipes to all others.
    """
    bounded = (
        "from supervisor.holder import keeper, main; keeper.allowed_in_pipes = lambda: 4 << 20; "
        "main.main()"
    )
    monkeypatch.setattr("tests.support.supervisor.real_holder.WITHOUT_GROUPS", bounded)
    stand.launch(grouped=False)
    client = await stand.client()
    sizes = []
    for name in ("a", "b"):
        await client.start(
            name, stand.request("/bin/sleep", stand.number, log=str(stand.log(name)))
        )
        sizes.append(size_of_pipe(Path(f"{stand.log(name)}.fifo")))
    assert sizes == [128 * KIB, 64 * KIB]


def size_of_pipe(path: Path) -> int:
    with path.open("rb+", buffering=0) as pipe:
        return fcntl.fcntl(pipe, fcntl.F_GETPIPE_SZ)


@needs_groups
async def test_ended_groups_leave_no_directory(stand: Stand) -> None:
    stand.launch()
    client = await stand.client()
    held = await started(stand, client, "import time; time.sleep(1000)")
    groups = group_directories(held.pid)
    assert groups
    assert await client.signal("web", held.start_id, signal.SIGKILL)
    await the_end(client)
    await client.forget("web", held.start_id)
    assert [path for path in groups if path.exists()] == []


def group_directories(pid: int) -> list[Path]:
    mounts, membership = (
        Path("/proc/self/mountinfo").read_text(),
        Path(f"/proc/{pid}/cgroup").read_text(),
    )
    v2, v1 = cgroup.find_own_cgroups(mounts, membership)
    return [Path(path) for path in {v2 or "/", *v1.values()} if "/stead-" in path]


@pytest.mark.parametrize("no_new_privs", [True, False])
async def test_a_service_gains_privileges_only_where_it_may(
    stand: Stand, no_new_privs: bool
) -> None:
    """Without groups, too."""
    stand.launch()
    client = await stand.client()
    await client.start(
        "web", stand.shell("grep NoNewPrivs /proc/self/status", no_new_privs=no_new_privs)
    )
    await the_end(client)
    assert f"NoNewPrivs:\t{int(no_new_privs)}" in stand.log("web").read_text()


@pytest.mark.skipif(os.geteuid() != 0, reason="a mount namespace needs root")
async def test_a_tmp_of_its_own(stand: Stand) -> None:
    stand.launch()
    client = await stand.client()
    with tempfile.TemporaryDirectory(dir="/run") as own:
        mark = Path(own) / stand.token
        request = stand.shell(
            'echo x >"/tmp/$STAND"; exec sleep 1000', tmp=own, log=f"{own}/run.log"
        )
        held = await client.start("web", request)
        if held.less:
            pytest.skip("; ".join(held.less))
        await eventually(mark.exists, "nothing was written")
        assert not os.path.exists(f"/tmp/{mark.name}")  # noqa: PTH110, ASYNC240
        await client.signal("web", held.start_id, signal.SIGKILL)
        await the_end(client)
