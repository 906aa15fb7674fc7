"""Integration tests for the holder, the parent process of the supervisor and all services.

The tests act as the supervisor. The holder keeps an exited process listed until `forget()` is
called. A "sleeper" is a service that consists of one identifiable sleep process. The environment
variable STAND marks the processes that belong to one test.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
import signal
import socket
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable
from pathlib import Path

import pytest

from steadlib.errors import ServiceError, UnavailableError
from steadlib.linux import procfs
from supervisor.holder.client import connection
from supervisor.holder.client.connection import (
    Exited,
    HolderClient,
    HolderEvent,
    Lost,
    StopRequested,
)
from supervisor.holder.protocol import HeldProcess, to_dict
from tests.support.supervisor.real_holder import HolderHarness, eventually
from tests.support.temporary_files import make_world_accessible
from tests.support.waiting import DEADLINE_S, until_async

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]


async def with_timeout[T](what: Awaitable[T]) -> T:
    async with asyncio.timeout(DEADLINE_S):
        return await what


async def next_event(client: HolderClient) -> HolderEvent:
    events: AsyncIterator[HolderEvent] = client.events()
    return await with_timeout(anext(events))


def list_zombies(parent: int) -> list[int]:
    return [
        pid
        for pid in procfs.iter_pids()
        if (proc_stat := procfs.read_stat(pid)) and proc_stat.ppid == parent and proc_stat.is_dead
    ]


def resident_kib(pid: int) -> int:
    status = Path(f"/proc/{pid}/status").read_text()
    return next(int(line.split()[1]) for line in status.splitlines() if line.startswith("VmRSS:"))


async def test_a_service_survives_the_death_of_its_supervisor(harness: HolderHarness) -> None:
    """The service keeps its PID, and the holder starts a new supervisor."""
    holder = harness.launch()
    client = await harness.client()
    process = await client.start("web", harness.sleeper_request())
    record = json.loads((harness.state_dir / "supervisor.json").read_text())["held"]
    await client.close()
    os.kill(record["pid"], signal.SIGKILL)

    def is_replaced() -> bool:
        path = harness.state_dir / "supervisor.json"
        return path.exists() and json.loads(path.read_text())["held"]["pid"] != record["pid"]

    await eventually(is_replaced, "a new supervisor has started")
    client = await harness.client()
    assert holder.poll() is None
    assert await client.list() == [process]
    assert harness.list_sleeper_pids() == [process.pid]
    assert "terminated with signal 9; restarting it now" in harness.read_stderr()
    await client.close()


async def test_killing_the_holder_at_any_time_leaves_exactly_one_instance(
    harness: HolderHarness,
) -> None:
    """If a start is interrupted, either the next holder adopts the process or the process never
    runs.
    """
    seed = 1
    rng = random.Random(seed)
    # `first` stays None until a start has succeeded.
    first: HeldProcess | None = None
    for attempt in range(10):
        harness.launch()
        client = await harness.client()
        running = {process.service: process for process in await client.list() if process.running}
        instance_count = len(harness.list_sleeper_pids())
        assert instance_count == len(running), (
            f"seed {seed}, attempt {attempt}: {instance_count} instances, {len(running)} tracked; "
            f"{harness.read_stderr()}"
        )
        # In about half of the attempts, kill the service so that it must be started again.
        if first is not None and "web" in running and rng.random() < 0.5:
            ended = running["web"]
            assert await client.signal("web", ended.start_id, signal.SIGKILL)
            assert isinstance(await next_event(client), Exited)
            running = {}
        started = (
            None
            if running
            else asyncio.ensure_future(client.start("web", harness.sleeper_request()))
        )
        # Kill the holder at a random point of the start.
        await asyncio.sleep(rng.uniform(0, 0.03))
        harness.kill_holder()
        if started is not None:
            try:
                first = await with_timeout(started)
            except UnavailableError:
                first = first or None
        else:
            first = first or running.get("web")
        await client.close()
    harness.launch()
    client = await harness.client()
    if not any(process.running for process in await client.list()):
        await client.start("web", harness.sleeper_request())
    (process,) = await client.list()
    await eventually(
        lambda: harness.list_sleeper_pids() == [process.pid],
        f"seed {seed}: {harness.list_sleeper_pids()} instead of {process.pid}; "
        f"{harness.read_stderr()}",
    )
    await client.close()


async def test_adopted_process_exits_with_unknown_status(harness: HolderHarness) -> None:
    """Init reaps a process whose original holder died, so the new holder cannot get its exit
    status.
    """
    harness.launch()
    client = await harness.client()
    process = await client.start("web", harness.sleeper_request())
    harness.kill_holder()
    assert isinstance(await next_event(client), Lost)
    await client.close()
    harness.launch()
    client = await harness.client()
    (adopted,) = await client.list()
    assert (adopted.start_id, adopted.pid, adopted.running, adopted.adopted) == (
        process.start_id,
        process.pid,
        True,
        True,
    )
    with pytest.raises(ServiceError, match="already running"):
        await client.start("web", harness.sleeper_request())
    assert await client.signal("web", process.start_id, signal.SIGTERM)
    event = await next_event(client)
    assert event == Exited(
        service="web", start_id=process.start_id, code=None, signal=None, is_status_unknown=True
    )
    await client.forget("web", process.start_id)
    assert await client.list() == []
    await client.close()


async def test_output_written_while_the_holder_is_down_is_logged(harness: HolderHarness) -> None:
    """The service also holds the read end of its pipe, so it gets no SIGPIPE and loses no
    output.
    """
    harness.launch()
    client = await harness.client()
    flag = harness.state_dir / "flag"
    process = await client.start(
        "web",
        harness.shell_request(
            f"echo before; while ! [ -e {flag} ]; do sleep 0.01; done; echo during; touch {flag}2; "
            "exec sleep 9"
        ),
    )
    # Wait for the log, because a line that the holder has only read would be lost with it.
    await eventually(lambda: "before" in harness.log("web").read_text(), "the first line is logged")
    harness.kill_holder()
    await client.close()
    flag.touch()
    await eventually(Path(f"{flag}2").exists, "the service has written the second line")
    harness.launch()
    client = await harness.client()
    await eventually(
        lambda: "during" in harness.log("web").read_text(), "the second line is logged"
    )
    assert [line.split(" ", 1)[1] for line in harness.log("web").read_text().splitlines()] == [
        "before",
        "during",
    ]
    assert [entry.pid for entry in await client.list() if entry.running] == [process.pid]
    await client.close()


@pytest.mark.parametrize("mismatched_field", ["start_time", "boot_id"])
async def test_a_recycled_pid_is_never_signalled(
    harness: HolderHarness, mismatched_field: str
) -> None:
    """A record with a reused PID, or from before a reboot, is dropped without touching the
    process.
    """
    unrelated = harness.start_unrelated_process()
    try:
        proc_stat = procfs.read_stat(unrelated.pid)
        assert proc_stat is not None
        process = HeldProcess(
            service="web",
            start_id="0" * 32,
            pid=unrelated.pid,
            boot_id="another" if mismatched_field == "boot_id" else procfs.read_boot_id(),
            # In the "start_time" case, the recorded time is off by one tick.
            start_time=proc_stat.start_time - (mismatched_field == "start_time"),
            started_at=1.0,
            running=True,
        )
        (harness.state_dir / "held").mkdir()
        record = {
            "format": 1,
            "held": to_dict(process),
            "log": str(harness.log("web")),
            "argv": ["/bin/true"],
        }
        (harness.state_dir / "held" / "web.json").write_text(json.dumps(record))
        (harness.state_dir / "supervisor.json").write_text(
            json.dumps({**record, "held": {**to_dict(process), "service": "supervisor"}})
        )
        holder = harness.launch()
        client = await harness.client()
        assert await client.list() == []
        assert not await client.signal("web", process.start_id, signal.SIGKILL)
        await client.shutdown()
        assert await asyncio.to_thread(holder.wait, DEADLINE_S) == 0
        assert unrelated.poll() is None
        assert list((harness.state_dir / "held").iterdir()) == []
        await client.close()
    finally:
        unrelated.kill()
        unrelated.wait()


async def test_orphans_are_reaped_without_losing_service_exit_status(
    harness: HolderHarness,
) -> None:
    """Three hundred double-forked orphans are reaped, while an ended service keeps its status until
    it is forgotten.
    """
    holder = harness.launch()
    client = await harness.client()
    ended = await client.start("short", harness.shell_request("exit 7"))
    event = await next_event(client)
    assert event == Exited(
        service="short", start_id=ended.start_id, code=7, signal=None, is_status_unknown=False
    )
    done_file = harness.state_dir / "done"
    script = (
        f"i=0; while [ $i -lt 300 ]; do (/bin/true &); i=$((i+1)); done; touch {done_file}; "
        "exec sleep 100"
    )
    await client.start("bomb", harness.shell_request(script, log=str(harness.log("bomb"))))
    await eventually(done_file.exists, "all orphans have been forked")
    await eventually(
        lambda: list_zombies(holder.pid) == [ended.pid], f"zombies: {list_zombies(holder.pid)}"
    )
    assert {process.service: process.code for process in await client.list()} == {
        "short": 7,
        "bomb": None,
    }
    await client.forget("short", ended.start_id)
    assert list_zombies(holder.pid) == []
    await client.close()


async def test_leftover_children_are_killed_before_the_next_start(
    harness: HolderHarness,
) -> None:
    """This covers children in other process groups and sessions, even across a holder crash."""
    for kill in (False, True):
        harness.launch()
        client = await harness.client()
        script = (
            f"sleep {harness.sleep_arg} & setsid sleep {harness.sleep_arg} & set -m; "
            f"sleep {harness.sleep_arg} & echo all; sleep 100"
        )
        process = await client.start(
            "web",
            harness.shell_request(script, env={"STAND": harness.token, "PATH": "/bin:/usr/bin"}),
        )
        mark = process.start_id

        def list_leftovers(mark: str = mark) -> list[int]:
            return procfs.find_live_processes(
                lambda proc_stat: procfs.has_start_id(proc_stat.pid, mark)
            )

        # The five processes are the shell and its four sleeps. Only the shell is then killed.
        await eventually(lambda: len(list_leftovers()) == 5, f"{list_leftovers()}")
        assert await client.signal("web", process.start_id, signal.SIGKILL, group=False)
        assert isinstance(await next_event(client), Exited)
        assert len(list_leftovers()) == 4
        assert await client.signal("web", process.start_id, 0), (
            "leftover processes must still exist"
        )
        if kill:
            harness.kill_holder()
            await client.close()
            harness.launch()
            client = await harness.client()
        restarted = await client.start("web", harness.sleeper_request())
        assert list_leftovers() == []
        assert harness.list_sleeper_pids() == [restarted.pid]
        assert await client.signal("web", restarted.start_id, signal.SIGKILL)
        await next_event(client)
        await client.forget("web", restarted.start_id)
        await client.close()
        harness.kill_holder()


async def test_children_orphaned_while_the_holder_is_down_are_killed(
    harness: HolderHarness,
) -> None:
    """The new holder identifies the children by the start ID in their environment."""
    harness.launch()
    client = await harness.client()
    process = await client.start("web", harness.shell_request(f"sleep {harness.sleep_arg} & wait"))
    await eventually(
        lambda: (
            len(
                procfs.find_live_processes(
                    lambda proc_stat: procfs.has_start_id(proc_stat.pid, process.start_id)
                )
            )
            == 2
        ),
        "the child has started",
    )
    harness.kill_holder()
    os.kill(process.pid, signal.SIGKILL)
    await eventually(
        lambda: procfs.find_live_processes(lambda proc_stat: proc_stat.pid == process.pid) == [],
        "the main process has exited",
    )
    await client.close()
    harness.launch()
    client = await harness.client()
    assert (
        procfs.find_live_processes(
            lambda proc_stat: procfs.has_start_id(proc_stat.pid, process.start_id)
        )
        == []
    )
    await client.close()


async def test_a_flood_of_output_neither_grows_nor_blocks_the_holder(
    harness: HolderHarness,
) -> None:
    """During 50 MB of output, the holder stays responsive and its memory and logs stay bounded."""
    holder = harness.launch()
    client = await harness.client()
    await client.start("quiet", harness.request("/bin/sleep", "100", log=str(harness.log("quiet"))))
    before = resident_kib(holder.pid)
    # The memory budget is 17 MiB when idle, and another 8 MiB during the flood.
    assert before <= 17 * 1024, f"{before} KiB"
    done_file = harness.state_dir / "done"
    await client.start(
        "web",
        harness.shell_request(
            f"yes 0123456789012345678901234567890 | head -c 50000000; touch {done_file}; "
            "exec sleep 100"
        ),
    )
    while not done_file.exists():
        assert len(await with_timeout(client.list())) == 2
    await eventually(lambda: harness.log("web").exists(), "the log exists")
    assert resident_kib(holder.pid) - before <= 8 * 1024, "memory use grew too much"
    assert len(list(harness.state_dir.glob("log/web.log*"))) <= 6, (
        "expected at most four rotated logs, the current log and the pipe"
    )
    await client.close()


async def test_failed_start_reports_the_step_and_reason(
    harness: HolderHarness,
) -> None:
    """A failed start leaves no record or zombie, and the service name can be reused."""
    holder = harness.launch()
    client = await harness.client()
    script = harness.state_dir / "script"
    script.write_text("#!/no/such/interpreter\n")
    script.chmod(0o755)
    for request, message in (
        (harness.request("/no/such/program"), "exec: No such file or directory: /no/such/program"),
        (
            harness.request(str(script)),
            "the interpreter in the shebang line of .*/script does not exist",
        ),
        (
            harness.request("/bin/sleep", "9", cwd="/no/such/place"),
            "directory /no/such/place: No such file",
        ),
        (harness.request("/bin/sleep", "9", log="/proc/self/log"), "log /proc/self/log"),
    ):
        with pytest.raises(ServiceError, match=message):
            await client.start("web", request)
    assert await client.list() == []
    assert list_zombies(holder.pid) == []
    assert list((harness.state_dir / "held").iterdir()) == []
    assert (await client.start("web", harness.sleeper_request())).running
    await client.close()


async def test_a_started_process_inherits_nothing_of_the_holder(harness: HolderHarness) -> None:
    """The environment, descriptors, signals, umask and directory come from the request or
    defaults.
    """
    harness.launch()
    client = await harness.client()
    # Print the descriptors, then "umask / directory / session ID and PID", then the environment.
    script = "ls /proc/$$/fd; echo $(umask) / $(pwd) / $(cut -d' ' -f6 /proc/$$/stat) $$; env"
    process = await client.start(
        "web",
        harness.shell_request(
            script, umask=0o027, cwd="/usr", env={"A": "1", "STAND": harness.token}
        ),
    )
    assert isinstance(await next_event(client), Exited)
    zero, one, two, first, *environment = [
        line.split(" ", 1)[1] for line in harness.log("web").read_text().splitlines()
    ]
    assert [zero, one, two] == ["0", "1", "2"]
    assert first == f"0027 / /usr / {process.pid} {process.pid}"
    assert {line.split("=")[0] for line in environment} - {"PWD", "OLDPWD", "SHLVL", "_"} == {
        "A",
        "STAND",
        "STEAD_START_ID",
    }
    assert f"STEAD_START_ID={process.start_id}" in environment
    await client.start(
        "plain", harness.request("/bin/cat", "/proc/self/status", log=str(harness.log("plain")))
    )  # Avoid a shell, which would install its own signal handlers.
    assert isinstance(await next_event(client), Exited)
    status = dict(
        line.split(" ", 1)[1].split(":\t")
        for line in harness.log("plain").read_text().splitlines()
        if "\t" in line
    )
    # The C library reserves signals 32 and 33. Children of `make` ignore one of them, and programs
    # cannot change that.
    library = 0b11 << 31
    assert {name: int(status[name], 16) & ~library for name in ("SigBlk", "SigIgn", "SigCgt")} == {
        "SigBlk": 0,
        "SigIgn": 0,
        "SigCgt": 0,
    }
    await client.close()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may become somebody else")
async def test_service_runs_as_its_user_and_can_reopen_stdout(
    harness: HolderHarness, tmp_path: Path
) -> None:
    """Many daemons log to /dev/stdout: the pipe belongs to the service's user."""
    make_world_accessible(tmp_path)
    harness.launch()
    client = await harness.client()
    await client.start(
        "web",
        harness.shell_request(
            "id -u; id -G; echo again > /dev/stdout; exec sleep 9",
            uid=65534,
            gid=65534,
            groups=[100],
        ),
    )
    await eventually(lambda: "again" in harness.log("web").read_text(), harness.read_stderr())
    assert [line.split(" ", 1)[1] for line in harness.log("web").read_text().splitlines()] == [
        "65534",
        "65534 100",
        "again",
    ]
    await client.close()


async def test_malformed_input_closes_only_its_own_connection(harness: HolderHarness) -> None:
    harness.launch()
    client = await harness.client()
    for garbage in (
        b"\n",
        b"{}\n",
        b"[" * 100_000 + b"\n",
        b'{"id": "x", "request": 1}\n',
        b"\xff\xfe\n",
        b"x" * 300_000,
    ):
        with socket.socket(socket.AF_UNIX) as raw_socket:
            raw_socket.settimeout(DEADLINE_S)
            raw_socket.connect(str(harness.socket))
            try:
                raw_socket.sendall(garbage)
                response = await asyncio.to_thread(raw_socket.recv, 100)
            except BrokenPipeError, ConnectionResetError:
                response = b""
            assert response == b"", garbage[:20]
    assert (await client.hello()).version == 1
    with pytest.raises(ServiceError, match="unknown request"):
        await client._request("dance")
    with pytest.raises(ServiceError, match="invalid service name"):
        await client.start("../web", harness.sleeper_request())
    await client.close()


async def test_timed_out_start_is_visible_to_the_next_connection(
    harness: HolderHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The holder is suspended until its client gives up.

    It then starts and tracks exactly one process.
    """
    holder = harness.launch()
    await (await harness.client()).close()
    # The first request on a connection starts its reply timer, so use a new connection.
    client = await HolderClient.connect(harness.socket)
    monkeypatch.setattr(connection, "HOLDER_REPLY_S", 0.05)
    holder.send_signal(signal.SIGSTOP)
    try:
        with pytest.raises(UnavailableError, match="no response to `start`"):
            await client.start("web", harness.sleeper_request())
        assert isinstance(await next_event(client), Lost)
    finally:
        holder.send_signal(signal.SIGCONT)
    monkeypatch.undo()
    client = await harness.client()
    (process,) = await client.list()
    assert (process.running, harness.list_sleeper_pids()) == (True, [process.pid])


async def test_oversized_start_request_is_rejected_without_a_crash(harness: HolderHarness) -> None:
    """Long arguments that fit in a message are accepted, including non-ASCII arguments."""
    holder = harness.launch()
    client = await harness.client()
    with pytest.raises(ServiceError, match="too long"):
        await client.start("web", harness.request("/bin/sleep", "\x01" * 60_000))
    process = await client.start(
        "web", harness.request("/bin/sh", "-c", "exec sleep 1000", "я" * 60_000)
    )
    assert await client.list() == [process]
    assert holder.poll() is None


async def test_second_holder_exits_and_reports_the_pid_of_the_first(harness: HolderHarness) -> None:
    """Only one holder may use a state directory."""
    holder = harness.launch()
    client = await harness.client()
    command = [
        sys.executable,
        "-P",
        "-m",
        "supervisor.holder.main",
        "--state",
        str(harness.state_dir),
        "--supervisor",
        "/bin/true",
    ]
    second = await asyncio.to_thread(
        subprocess.run, command, capture_output=True, text=True, timeout=DEADLINE_S, check=False
    )
    assert second.returncode == 6  # The exit code for a conflict.
    assert f"a supervisor is already running (pid {holder.pid})" in second.stderr
    assert (await client.hello()).pid == holder.pid
    await client.close()


async def test_sigterm_lets_the_supervisor_stop_services_gracefully(harness: HolderHarness) -> None:
    """The holder sends a stop event to all clients, including later ones, and waits for
    `shutdown`.
    """
    holder = harness.launch()
    client = await harness.client()
    process = await client.start("web", harness.sleeper_request())
    holder.terminate()
    assert await next_event(client) == StopRequested(reason="SIGTERM")
    late = await harness.client()
    assert await next_event(late) == StopRequested(reason="SIGTERM")
    assert harness.list_sleeper_pids() == [process.pid]
    assert await client.signal("web", process.start_id, signal.SIGTERM)
    event = await next_event(client)
    assert event == Exited(
        service="web",
        start_id=process.start_id,
        code=None,
        signal=signal.SIGTERM,
        is_status_unknown=False,
    )
    await client.forget("web", process.start_id)
    await client.shutdown()
    supervisor = json.loads((harness.state_dir / "supervisor.json").read_text())["held"]["pid"]
    os.kill(supervisor, signal.SIGTERM)
    assert await asyncio.to_thread(holder.wait, DEADLINE_S) == 0
    assert not (harness.state_dir / "supervisor.json").exists()
    assert isinstance(await next_event(client), Lost)
    await client.close()
    await late.close()


async def test_repeated_sigterm_forces_shutdown(harness: HolderHarness) -> None:
    """The second SIGTERM bypasses the supervisor, and the third kills services that ignore
    SIGTERM.
    """
    holder = harness.launch()
    client = await harness.client()
    await client.start("web", harness.sleeper_request())
    ready = harness.state_dir / "ready"
    script = f"trap '' TERM; touch {ready}; while :; do sleep 1; done"
    await client.start("deaf", harness.shell_request(script, log=str(harness.log("deaf"))))
    await eventually(ready.exists, "the service ignores SIGTERM")
    holder.terminate()
    assert isinstance(await next_event(client), StopRequested)
    holder.terminate()
    event = await next_event(client)
    assert isinstance(event, Exited)
    assert event.service == "web"
    holder.terminate()
    assert await asyncio.to_thread(holder.wait, DEADLINE_S) == 0
    assert harness.list_sleeper_pids() == []
    assert (
        procfs.find_live_processes(
            lambda proc_stat: (
                f"STAND={harness.token}".encode()
                in procfs.read_proc_file(f"/proc/{proc_stat.pid}/environ")
            )
        )
        == []
    )
    assert list((harness.state_dir / "held").iterdir()) == []
    await client.close()


@pytest.mark.parametrize(("code", "expected"), [(84, 0), (86, 86)])
async def test_special_supervisor_exit_codes_stop_the_holder(
    harness: HolderHarness, code: int, expected: int
) -> None:
    """Exit code 84 requests a clean shutdown.

    Exit code 86 is a permanent failure, which is propagated.
    """
    flag = harness.state_dir / "flag"
    holder = harness.launch(
        ("/bin/sh", "-c", f"while ! [ -e {flag} ]; do sleep 0.01; done; exit {code}")
    )
    client = await harness.client()
    await client.start("web", harness.sleeper_request())
    flag.touch()
    assert await asyncio.to_thread(holder.wait, DEADLINE_S) == expected
    assert harness.list_sleeper_pids() == []
    await client.close()


async def test_hello_reports_supervisor_failures(harness: HolderHarness) -> None:
    """The response includes the last exit, the failure count and the time until the next start."""
    harness.launch(("/bin/sh", "-c", "exit 3"))
    client = await harness.client()
    status: dict[str, object] = {}

    async def has_failed_three_times() -> bool:
        nonlocal status
        status = (await client._request("hello"))["supervisor"]
        return status["failures"] == 3 and status["pid"] is None

    await until_async(
        "the supervisor has failed three times", has_failed_three_times, details=lambda: status
    )
    assert (status["failures"], status["pid"], status["attached"], status["ended"]) == (
        3,
        None,
        False,
        "exit code 3",
    )
    assert isinstance(status["ended_at"], float)
    assert isinstance(status["starts_in_s"], float)
    harness.kill_holder()
    harness.launch()
    client = await harness.client()
    # A new holder with a working supervisor reports no failures. "Attached" means that the
    # supervisor has taken over the services.
    await client.notify_attached()
    record = json.loads((harness.state_dir / "supervisor.json").read_text())["held"]
    status = (await client._request("hello"))["supervisor"]
    assert status == {
        "pid": record["pid"],
        "attached": True,
        "failures": 0,
        "ended": "",
        "ended_at": None,
        "starts_in_s": None,
    }


async def test_sighup_is_forwarded_to_the_supervisor(harness: HolderHarness) -> None:
    flag = harness.state_dir / "flag"
    holder = harness.launch(
        (
            "/bin/sh",
            "-c",
            f"trap 'touch {flag}1; exit 3' HUP; touch {flag}0; while :; do sleep 0.05; done",
        )
    )
    client = await harness.client()
    await eventually(Path(f"{flag}0").exists, harness.read_stderr())
    holder.send_signal(signal.SIGHUP)
    await eventually(Path(f"{flag}1").exists, harness.read_stderr())
    await client.close()


async def test_old_supervisor_is_killed_before_a_new_one_starts(harness: HolderHarness) -> None:
    """Two supervisors must never run at once, even if the old one misses its holder's death."""
    harness.launch()
    client = await harness.client()
    old_pid = json.loads((harness.state_dir / "supervisor.json").read_text())["held"]["pid"]
    harness.kill_holder()
    await client.close()
    harness.launch()
    client = await harness.client()

    def is_replaced() -> bool:
        path = harness.state_dir / "supervisor.json"
        return path.exists() and json.loads(path.read_text())["held"]["pid"] != old_pid

    await eventually(is_replaced, harness.read_stderr())
    assert procfs.find_live_processes(lambda proc_stat: proc_stat.pid == old_pid) == []
    await client.close()


async def test_a_corrupt_record_is_moved_aside_and_a_newer_one_refused(
    harness: HolderHarness,
) -> None:
    """A corrupt record must not cause a crash loop.

    A record in a newer format is kept, because dropping it would start a duplicate process.
    """
    (harness.state_dir / "held").mkdir()
    (harness.state_dir / "held" / "web.json").write_bytes(b'{"format": 1, "held": {"pid": -')
    holder = harness.launch()
    client = await harness.client()
    assert await client.list() == []
    assert "renamed to" in harness.read_stderr()
    assert [path.name for path in (harness.state_dir / "held").iterdir()] == ["web.json.corrupt-1"]
    await client.shutdown()
    await asyncio.to_thread(holder.wait, DEADLINE_S)
    await client.close()
    (harness.state_dir / "held" / "web.json").write_bytes(b'{"format": 2}')
    # A record in a newer format makes the holder exit with 3 (invalid input).
    assert await asyncio.to_thread(harness.launch().wait, DEADLINE_S) == 3
    assert "has format 2" in harness.read_stderr()
    assert (harness.state_dir / "held" / "web.json").read_bytes() == b'{"format": 2}'


async def test_state_directory_may_exceed_the_socket_address_limit(tmp_path: Path) -> None:
    """A Unix socket address is limited to 107 bytes."""
    deep = tmp_path / ("d" * 120)
    deep.mkdir()
    harness = HolderHarness(deep)
    try:
        harness.launch()
        client = await harness.client()
        assert (await client.start("web", harness.sleeper_request())).running
        assert (harness.socket.stat().st_mode & 0o777) == 0o600
        await client.close()
    finally:
        await harness.clean_up()
