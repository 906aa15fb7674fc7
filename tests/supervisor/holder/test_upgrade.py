"""Tests for upgrading the holder, the parent process of all services, in place.

The holder execs the new version and passes its handover state in an environment variable.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.errors import ServiceError
from steadlib.linux import procfs
from supervisor.holder.client.connection import HolderClient
from supervisor.holder.upgrade import (
    HANDOVER_VARIABLE,
    HandoverState,
    build_command,
    parse_handover,
    read_handover,
    replace_interpreter,
)
from tests.support.supervisor.other_version import install_other_version
from tests.support.supervisor.real_holder import HolderHarness, eventually
from tests.support.waiting import until_async

# --- Unit tests


def test_handover_state_round_trips() -> None:
    handover = HandoverState(
        python="/p", version="1.2", upgrade_count=3, fds={"lock": 7, "log web": 9}
    )
    assert parse_handover(handover.to_json()) == handover
    assert parse_handover(
        # The upgrade count is stored as "turn". The unknown key "news" is ignored.
        json.dumps({"version": "9", "turn": 1, "fds": {}, "news": [1]})
    ) == HandoverState(version="9", upgrade_count=1)


@given(
    st.text()
    | st.builds(
        json.dumps,
        st.dictionaries(
            st.sampled_from(["version", "turn", "fds"]), st.none() | st.integers() | st.text()
        ),
    )
)
def test_invalid_handover_state_parses_to_safe_values(text: str) -> None:
    handover = parse_handover(text)
    assert handover.upgrade_count >= 0
    assert all(fd > 2 for fd in handover.fds.values())  # Never stdin, stdout or stderr.


def test_read_handover_clears_the_variable_and_drops_closed_descriptors() -> None:
    fd = os.open("/dev/null", os.O_RDONLY)
    os.set_inheritable(fd, True)
    try:
        environ = {
            HANDOVER_VARIABLE: HandoverState(fds={"lock": fd, "log gone": 999_999}).to_json(),
            "A": "b",
        }
        assert read_handover(environ).fds == {"lock": fd}
        assert environ == {"A": "b"}
        assert not os.get_inheritable(fd)
        assert read_handover(environ) == HandoverState()
    finally:
        os.close(fd)


def test_only_our_own_interpreter_is_replaced_in_the_supervisors_command_line() -> None:
    assert replace_interpreter(["/old/python", "-m", "x"], "/old/python", "/new/python") == [
        "/new/python",
        "-m",
        "x",
    ]
    assert replace_interpreter(["/bin/sh", "-c", "x"], "/old/python", "/new/python") == [
        "/bin/sh",
        "-c",
        "x",
    ]


# --- Tests with a real holder


async def upgrade_and_reconnect(
    harness: HolderHarness, client: HolderClient, program: str
) -> HolderClient:
    """Upgrade the holder and return a client connected to the new version."""
    upgrade_count = (await client.hello()).upgrade_count
    await client.upgrade_holder(program)
    await client.close()

    async def connect() -> HolderClient | None:
        new_client = await harness.client()
        if (await new_client.hello()).upgrade_count == upgrade_count + 1:
            return new_client
        await new_client.close()
        return None

    return await until_async("the holder is upgraded", connect, details=harness.read_stderr)


def read_log(log: str) -> str:
    path = Path(log)
    return path.read_text() if path.exists() else ""


@pytest.mark.slow
@pytest.mark.asyncio
async def test_services_and_logs_survive_upgrades_and_downgrades(
    harness: HolderHarness, tmp_path: Path
) -> None:
    """PIDs and the lock are unchanged, each line is logged once, and no exit code is lost."""
    holder = harness.launch()
    client = await harness.client()
    web = await client.start(
        "web", harness.shell_request("i=0; while :; do i=$((i+1)); echo line $i; sleep 0.001; done")
    )
    lock = (harness.state_dir / "LOCK").stat().st_ino
    versions = ["9.1", "9.0"]
    programs = [install_other_version(tmp_path, version) for version in versions]
    for number in range(6):
        log = str(harness.log(f"short{number}"))
        script = (
            f"trap 'echo last words; exit {40 + number}' TERM; echo up; while :; do sleep 0.01; "
            "done"
        )
        short = await client.start(f"short{number}", harness.shell_request(script, log=log))
        await eventually(lambda: "up" in read_log(log), "the service has started")  # noqa: B023
        # The service exits at some point during the holder's exec.
        await client.signal(f"short{number}", short.start_id, signal.SIGTERM)
        client = await upgrade_and_reconnect(harness, client, programs[number % 2])
        info = await client.hello()
        assert (info.pid, info.upgrade_count) == (holder.pid, number + 1)
        assert info.stead_version == versions[number % 2]

        async def has_exited() -> bool:
            return any(
                process.service == f"short{number}" and process.code == 40 + number  # noqa: B023
                for process in await client.list()  # noqa: B023
            )

        await until_async("the exit code is reported", has_exited, details=harness.read_stderr)
        assert "last words" in read_log(log)
        await client.forget(f"short{number}", short.start_id)
    (process,) = await client.list()
    assert (process.pid, process.start_id, process.running, process.adopted) == (
        web.pid,
        web.start_id,
        True,
        False,
    )
    assert holder.poll() is None
    assert (harness.state_dir / "LOCK").stat().st_ino == lock
    assert (harness.state_dir / "LOCK").read_text() == f"{holder.pid}\n"
    assert HANDOVER_VARIABLE not in procfs.read_proc_file(f"/proc/{web.pid}/environ").decode()
    await client.signal("web", web.start_id, signal.SIGKILL)
    await eventually(
        lambda: (proc_stat := procfs.read_stat(web.pid)) is None or proc_stat.is_dead,
        "the service has exited",
    )
    await client.list()  # The holder responds after draining the final output.
    numbers = [
        int(line.rpartition(" ")[2])
        for line in harness.log("web").read_text().splitlines()
        if " line " in line
    ]
    assert numbers == list(range(1, len(numbers) + 1))


@pytest.mark.slow
@pytest.mark.asyncio
async def test_upgrade_to_a_broken_program_is_rejected_without_side_effects(
    harness: HolderHarness, tmp_path: Path
) -> None:
    harness.launch()
    client = await harness.client()
    process = await client.start("web", harness.sleeper_request())
    broken = tmp_path / "broken"
    broken.write_text("#!/bin/sh\necho SyntaxError: no >&2\nexit 1\n")
    broken.chmod(0o755)
    for program, message in (
        (str(broken), "SyntaxError: no"),
        (str(tmp_path / "none"), "No such file"),
        ("python", "path is not absolute"),
    ):
        with pytest.raises(ServiceError, match=message):
            await client.upgrade_holder(program)
    assert (await client.hello()).upgrade_count == 0
    assert await client.list() == [process]


@pytest.mark.slow
@pytest.mark.asyncio
async def test_downgrade_is_rejected_if_records_have_a_newer_format(
    harness: HolderHarness, tmp_path: Path
) -> None:
    harness.launch()
    client = await harness.client()
    process = await client.start("web", harness.sleeper_request())
    path = harness.state_dir / "held" / "web.json"
    record = json.loads(path.read_text())
    path.write_text(json.dumps({**record, "format": 2}))
    with pytest.raises(ServiceError, match="has format 2"):
        await client.upgrade_holder(install_other_version(tmp_path, "0.1"))
    assert (await client.list()) == [process]


@pytest.mark.slow
@pytest.mark.asyncio
async def test_sigterm_during_upgrade_shuts_down_cleanly(
    harness: HolderHarness, tmp_path: Path
) -> None:
    """A signal delivered before Python installs its handlers would kill the holder and orphan
    services.
    """
    program = install_other_version(tmp_path, "9.1")
    for delay in (0.0, 0.01, 0.03, 0.06, 0.1):
        holder = harness.launch()
        client = await harness.client()
        await client.start("web", harness.sleeper_request())
        await client.upgrade_holder(program)
        await asyncio.sleep(delay)
        holder.terminate()
        for _ in range(100):  # No real supervisor stops the services, so repeat the signal.
            await asyncio.sleep(0.1)
            if holder.poll() is not None:
                break
            holder.terminate()
        assert holder.returncode == 0
        assert harness.list_sleeper_pids() == []
        await client.close()


def test_build_command_runs_the_holder_module() -> None:
    line = build_command("/p/python", "/s", ["/p/python", "-m", "supervisor.run", "--json-logs"])
    assert line[:4] == ["/p/python", "-P", "-m", "supervisor.holder.main"]
    assert "--json-logs" in line
