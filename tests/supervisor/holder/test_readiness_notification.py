"""Tests that readiness notifications survive crashes and upgrades of the holder.

The holder is the parent process of all services. A service notifies it through an sd_notify socket
("notify") or an s6-style descriptor ("fd"). The test services wait for the file `go`, notify, and
then create `go.said`.
"""

from __future__ import annotations

import asyncio
import os
import random
import shutil
import signal
import socket
import sys
from pathlib import Path

import pytest

from steadlib.errors import ServiceError
from steadlib.linux import procfs
from steadlib.linux.system_calls import pidfd_getfd, pidfd_open
from supervisor.holder.client.connection import (
    Exited,
    HolderClient,
    HolderEvent,
    SaidReady,
    SaidStatus,
)
from tests.support.supervisor.real_holder import HolderHarness, eventually
from tests.support.waiting import DEADLINE_S, until_async

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

SENDER = """
import os, pathlib, socket, sys, time
def notify(text):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as client:
        client.sendto(text, os.environ["NOTIFY_SOCKET"])
notify(b"STATUS=warming up")
while not pathlib.Path(sys.argv[1]).exists():
    time.sleep(0.01)
notify(b"READY=1")
pathlib.Path(sys.argv[1] + ".said").touch()
for _ in range(100):
    notify(b"WATCHDOG=1")
pathlib.Path(sys.argv[1] + ".watched").touch()
time.sleep(1000)
"""
FLOOD = """
import os, socket
client = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
while True:
    client.sendto(b"READY=1", os.environ["NOTIFY_SOCKET"])
"""
# Closes its descriptor at once, as s6's services do.
WRITER = (
    "while ! [ -e {go} ]; do sleep 0.01; done; echo >&3; exec 3>&-; touch {go}.said; "
    "exec sleep 1000"
)


class EventRecorder:
    """A recorder of the events that one client receives."""

    def __init__(self, client: HolderClient) -> None:
        self.events: list[HolderEvent] = []
        self._client, self._task = client, asyncio.ensure_future(self._record())

    async def _record(self) -> None:
        async for event in self._client.events():
            self.events.append(event)

    async def until(self, event: HolderEvent) -> None:
        await eventually(lambda: event in self.events, f"{event} follows {self.events}")

    async def close(self) -> None:
        await self._client.close()
        await self._task


def make_request(harness: HolderHarness, kind: str) -> object:
    go = harness.state_dir / "go"
    if kind == "notify":
        return harness.request(
            sys.executable, "-c", SENDER, str(go), notify=str(harness.state_dir / "n")
        )
    return harness.shell_request(WRITER.format(go=go), notify_fd=3)


def list_channel_paths(harness: HolderHarness) -> list[str]:
    """Return the readiness socket and pipe paths that exist."""
    return [
        str(path)
        for path in (harness.state_dir / "n", harness.log("web").with_name("web.log.ready"))
        if path.exists()
    ]


def get_expected_paths(harness: HolderHarness, kind: str) -> list[str]:
    """Return the readiness paths that should remain once the service is ready."""
    return [str(harness.state_dir / "n")] if kind == "notify" else []


def list_fds(pid: int) -> list[int]:
    """Return the open file descriptors of a process."""
    return sorted(int(path.name) for path in Path(f"/proc/{pid}/fd").iterdir())


def is_sleeping(pid: int) -> bool:
    """Return whether sleep(1) has finished loading and is now sleeping."""
    return Path(f"/proc/{pid}/stat").read_text().split()[1:3] == ["(sleep)", "S"]


def read_fd_target(pid: int, number: int) -> Path:
    return Path(f"/proc/{pid}/fd/{number}").readlink()


def read_environment(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/environ").read_text().split("\0")


@pytest.mark.parametrize("kind", ["notify", "fd"])
async def test_readiness_is_reported_exactly_once(harness: HolderHarness, kind: str) -> None:
    """Once the service is ready, its pipe is closed, but its socket is read until it exits."""
    harness.launch()
    client = await harness.client()
    recorder = EventRecorder(client)
    started = await client.start("web", make_request(harness, kind))  # type: ignore[arg-type]
    if kind == "notify":
        await recorder.until(
            SaidStatus(service="web", start_id=started.start_id, text="warming up")
        )
    assert not (await client.list())[0].ready
    assert len(list_channel_paths(harness)) == 1
    (harness.state_dir / "go").touch()
    await recorder.until(SaidReady(service="web", start_id=started.start_id))
    (current,) = await client.list()
    assert (current.ready, current.running, current.pid) == (True, True, started.pid)
    await eventually(
        lambda: list_channel_paths(harness) == get_expected_paths(harness, kind),
        f"{list_channel_paths(harness)} are cleaned up",
    )
    if kind == "notify":
        await eventually(
            (harness.state_dir / "go.watched").exists, "later notifications are accepted"
        )
    assert sum(isinstance(event, SaidReady) for event in recorder.events) == 1
    await recorder.close()
    later = await harness.client()
    assert (await later.list())[0].ready


@pytest.mark.parametrize("kind", ["notify", "fd"])
async def test_notification_sent_while_the_holder_is_down_is_not_lost(
    harness: HolderHarness, kind: str
) -> None:
    """The service inherits a second descriptor, which keeps the channel open if it closes the
    first.
    """
    harness.launch()
    client = await harness.client()
    started = await client.start("web", make_request(harness, kind))  # type: ignore[arg-type]
    harness.kill_holder()
    await client.close()
    (harness.state_dir / "go").touch()
    await eventually((harness.state_dir / "go.said").exists, "the service has notified")
    harness.launch()
    client = await harness.client()
    recorder = EventRecorder(client)

    async def find_ready_process():
        (process,) = await client.list()
        return process if process.ready else None

    current = await until_async(
        "the process is ready", find_ready_process, details=harness.read_stderr
    )
    assert (current.pid, current.running, current.adopted) == (started.pid, True, True)
    assert procfs.read_stat(started.pid)
    await eventually(
        lambda: list_channel_paths(harness) == get_expected_paths(harness, kind),
        f"{list_channel_paths(harness)} are cleaned up",
    )
    await recorder.close()


@pytest.mark.parametrize("kind", ["notify", "fd"])
async def test_restarted_holder_receives_later_notifications(
    harness: HolderHarness, kind: str
) -> None:
    """The ready state also survives a further restart."""
    harness.launch()
    client = await harness.client()
    started = await client.start("web", make_request(harness, kind))  # type: ignore[arg-type]
    await client.close()
    for _ in range(2):
        harness.kill_holder()
        harness.launch()
        await (await harness.client()).close()
    client = await harness.client()
    recorder = EventRecorder(client)
    (harness.state_dir / "go").touch()
    await recorder.until(SaidReady(service="web", start_id=started.start_id))
    await recorder.close()
    harness.kill_holder()
    harness.launch()
    client = await harness.client()
    assert (await client.list())[0].ready
    assert "lost" not in harness.read_stderr(), harness.read_stderr()


@pytest.mark.parametrize("kind", ["notify", "fd"])
async def test_killing_the_holder_during_notification_loses_nothing(
    harness: HolderHarness, kind: str
) -> None:
    """The message stays queued in the kernel until the holder has saved the ready state."""
    seed = 1
    rng = random.Random(seed)
    for attempt in range(10):
        harness.launch()
        client = await harness.client()
        started = await client.start("web", make_request(harness, kind))  # type: ignore[arg-type]
        (harness.state_dir / "go").touch()
        await asyncio.sleep(rng.uniform(0, 0.06))
        harness.kill_holder()
        await client.close()
        await eventually(
            (harness.state_dir / "go.said").exists,
            f"seed {seed}, attempt {attempt}: the service has notified",
        )
        harness.launch()
        client = await harness.client()
        recorder = EventRecorder(client)
        if not (await client.list())[0].ready:
            await recorder.until(SaidReady(service="web", start_id=started.start_id))
        assert await client.signal("web", started.start_id, signal.SIGKILL)
        # The lambda is awaited within this iteration, so late binding is safe.
        await eventually(
            lambda: any(isinstance(event, Exited) for event in recorder.events),  # noqa: B023
            "the service has exited",
        )
        await client.forget("web", started.start_id)
        assert list_channel_paths(harness) == [], f"seed {seed}, turn {attempt}"
        await recorder.close()
        harness.kill_holder()
        for name in ("go", "go.said", "go.watched"):
            (harness.state_dir / name).unlink(missing_ok=True)


@pytest.mark.parametrize("kind", ["notify", "fd"])
@pytest.mark.parametrize("when", ["before", "during"])
async def test_holder_upgrade_loses_no_notification(
    harness: HolderHarness, kind: str, when: str
) -> None:
    """The upgraded holder inherits the channel, even if the service has closed unknown
    descriptors.
    """
    harness.launch()
    client = await harness.client()
    go = harness.state_dir / "go"
    if kind == "notify":
        program = f"import os; os.closerange(3, 100)\n{SENDER}"
        request = harness.request(
            sys.executable, "-c", program, str(go), notify=str(harness.state_dir / "n")
        )
    else:
        request = harness.shell_request(WRITER.format(go=go), notify_fd=3)
    started = await client.start("web", request)
    if when == "during":
        go.touch()
    await client.upgrade_holder(sys.executable)
    await client.close()
    while True:
        client = await harness.client()
        if (await client.hello()).upgrade_count == 1:
            break
        await client.close()
    go.touch()
    recorder = EventRecorder(client)
    if not (await client.list())[0].ready:
        await recorder.until(SaidReady(service="web", start_id=started.start_id))
    (current,) = await client.list()
    # The process is not adopted, because the upgraded holder is still its parent.
    assert (current.pid, current.ready, current.adopted) == (started.pid, True, False)
    await eventually(
        lambda: list_channel_paths(harness) == get_expected_paths(harness, kind),
        f"{list_channel_paths(harness)} are cleaned up",
    )
    assert "lost" not in harness.read_stderr()
    await recorder.close()


async def test_notification_from_an_unrelated_process_is_ignored(harness: HolderHarness) -> None:
    """The sender runs as the same user. The holder logs one warning and stays responsive."""
    harness.launch()
    client = await harness.client()
    recorder = EventRecorder(client)
    started = await client.start("web", make_request(harness, "notify"))  # type: ignore[arg-type]
    await recorder.until(SaidStatus(service="web", start_id=started.start_id, text="warming up"))
    unrelated = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", FLOOD),
        stderr=asyncio.subprocess.DEVNULL,
        env={"NOTIFY_SOCKET": str(harness.state_dir / "n"), "STAND": harness.token},
    )
    await eventually(
        lambda: f"ignoring a notification from pid {unrelated.pid}" in harness.read_stderr(),
        "the warning is logged",
    )
    assert not (await client.list())[0].ready
    (harness.state_dir / "go").touch()
    await recorder.until(SaidReady(service="web", start_id=started.start_id))
    assert harness.read_stderr().count("ignoring a notification") == 1
    await eventually(
        (harness.state_dir / "go.watched").exists,
        "the service's notifications are read despite the flood",
    )
    unrelated.kill()
    await unrelated.wait()
    await recorder.close()


@pytest.mark.skipif(shutil.which("systemd-notify") is None, reason="needs systemd-notify")
@pytest.mark.parametrize("scenario", ["goes on", "after an upgrade", "after a kill"])
async def test_systemd_notify_succeeds_before_and_after_the_service_is_ready(
    harness: HolderHarness, scenario: str
) -> None:
    """systemd-notify sends a second message after READY=1 and fails unless that message is read."""
    go, done_file = harness.state_dir / "go", harness.state_dir / "done"
    script = f"""set -e
        for _ in 1 2 3 4 5 6 7 8 9 10; do systemd-notify --ready; done
        touch {done_file}
        while ! [ -e {go} ]; do sleep 0.01; done
        systemd-notify --status=working
        systemd-notify RELOADING=1
        systemd-notify STOPPING=1
        touch {done_file}2
        exec sleep 1000"""
    harness.launch()
    client = await harness.client()
    started = await client.start(
        "web", harness.shell_request(script, notify=str(harness.state_dir / "n"))
    )
    await eventually(done_file.exists, "the first notifications succeed")
    if scenario == "after an upgrade":
        await client.upgrade_holder(sys.executable)
    elif scenario == "after a kill":
        harness.kill_holder()
        harness.launch()
        await (await harness.client()).close()
    go.touch()
    await eventually(Path(f"{done_file}2").exists, "the later notifications succeed")
    client = await harness.client()
    assert [(current.pid, current.ready) for current in await client.list()] == [
        (started.pid, True)
    ]


async def test_socket_shut_down_by_an_older_holder_is_recreated(harness: HolderHarness) -> None:
    """Older holders shut down and unlinked the socket once the service was ready."""
    harness.launch()
    client = await harness.client()
    started = await client.start("web", make_request(harness, "notify"))  # type: ignore[arg-type]
    (harness.state_dir / "go").touch()
    await eventually((harness.state_dir / "go.watched").exists, "all notifications are read")
    harness.kill_holder()
    # The service inherits a spare copy of the socket on a descriptor above 9.
    spare_fd = next(number for number in list_fds(started.pid) if number > 9)
    notify_socket = socket.socket(fileno=pidfd_getfd(pidfd := pidfd_open(started.pid), spare_fd))
    notify_socket.shutdown(socket.SHUT_RD)
    notify_socket.close()
    os.close(pidfd)
    (harness.state_dir / "n").unlink()
    harness.launch()
    client = await harness.client()
    assert (await client.list())[0].ready
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        sender.settimeout(DEADLINE_S)
        for _ in range(100):
            sender.sendto(b"STATUS=working", str(harness.state_dir / "n"))
    assert "lost" not in harness.read_stderr()


async def test_restarted_service_gets_a_new_readiness_channel(harness: HolderHarness) -> None:
    """The old socket is removed when its process exits."""
    harness.launch()
    client = await harness.client()
    recorder = EventRecorder(client)
    first = await client.start("web", make_request(harness, "notify"))  # type: ignore[arg-type]
    assert await client.signal("web", first.start_id, signal.SIGKILL)
    await recorder.until(
        Exited(service="web", start_id=first.start_id, code=None, signal=9, is_status_unknown=False)
    )
    assert list_channel_paths(harness) == []
    second = await client.start("web", make_request(harness, "fd"))  # type: ignore[arg-type]
    (harness.state_dir / "go").touch()
    await recorder.until(SaidReady(service="web", start_id=second.start_id))
    assert not any(
        isinstance(event, SaidReady) and event.start_id == first.start_id
        for event in recorder.events
    )
    await recorder.close()


async def test_child_process_may_send_the_notification(harness: HolderHarness) -> None:
    """Shell scripts depend on this. The child must stay alive until its message is read."""
    child = (
        "import os, socket, time; socket.socket(1, 2).sendto(b'READY=1', "
        "os.environ['NOTIFY_SOCKET']); time.sleep(1000)"
    )
    harness.launch()
    client = await harness.client()
    recorder = EventRecorder(client)
    started = await client.start(
        "web",
        harness.shell_request(
            f'{sys.executable} -c "{child}" & exec sleep 1000', notify=str(harness.state_dir / "n")
        ),
    )
    await recorder.until(SaidReady(service="web", start_id=started.start_id))
    await recorder.close()


async def test_overlong_socket_path_is_rejected_before_the_start(harness: HolderHarness) -> None:
    harness.launch()
    client = await harness.client()
    with pytest.raises(ServiceError, match="exceeds the limit of 107 bytes"):
        await client.start(
            "web",
            harness.request(
                "/bin/sleep", harness.sleep_arg, notify=f"{harness.state_dir}/{'n' * 108}"
            ),
        )
    assert harness.list_sleeper_pids() == []
    assert await client.list() == []


async def test_service_inherits_only_the_descriptors_needed_for_readiness(
    harness: HolderHarness,
) -> None:
    """The service writes to descriptor 3, and a duplicate above 9 keeps the channel open."""
    harness.launch()
    client = await harness.client()
    plain = await client.start(
        "plain", harness.request("/bin/sleep", harness.sleep_arg, log=str(harness.log("plain")))
    )
    with_pipe = await client.start(
        "web", harness.request("/bin/sleep", harness.sleep_arg, notify_fd=3)
    )
    with_socket = await client.start(
        "n",
        harness.request(
            "/bin/sleep",
            harness.sleep_arg,
            notify=str(harness.state_dir / "n"),
            log=str(harness.log("n")),
        ),
    )
    for item in (plain, with_pipe, with_socket):  # A starting process still has libraries open.
        await eventually(lambda item=item: is_sleeping(item.pid), "the process is sleeping")

    assert list_fds(plain.pid) == [0, 1, 2]
    *low_fds, spare_fd = list_fds(with_pipe.pid)
    assert (low_fds, spare_fd > 9) == ([0, 1, 2, 3], True)
    assert read_fd_target(with_pipe.pid, 3) == read_fd_target(with_pipe.pid, spare_fd)
    *low_fds, spare_fd = list_fds(with_socket.pid)
    assert (low_fds, spare_fd > 9) == ([0, 1, 2], True)
    assert f"NOTIFY_SOCKET={harness.state_dir}/n" in read_environment(with_socket.pid)
    assert not any(item.startswith("NOTIFY_SOCKET") for item in read_environment(plain.pid))
