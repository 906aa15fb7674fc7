"""Hooks are bounded in time and output, and block nobody."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from steadlib.linux.account import get_current_account
from supervisor.service.logs.reader import has_timestamp, strip_timestamp
from supervisor.service.run import hook_runner
from supervisor.service.run.hook_runner import HOOK_LOG_MAX, HOOK_OUTPUT_MAX
from tests.support import deadlines
from tests.support.waiting import DEADLINE_S, until_async

pytestmark = [pytest.mark.asyncio, pytest.mark.slow]


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().split()[2] != "Z"
    except OSError:
        return False


def open_files() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


async def run(
    script: str, tmp_path: Path, timeout_s: float = 20.0, redact: Callable[[str], str] = str
) -> hook_runner.HookOutcome:
    return await hook_runner.run(
        ["/bin/sh", "-c", script],
        name="init",
        account=get_current_account(),
        env={"PATH": os.environ["PATH"]},
        cwd=tmp_path,
        log=tmp_path / "init.log",
        timeout_s=timeout_s,
        redact=redact,
    )


async def test_code_reason_and_log(tmp_path: Path) -> None:
    outcome = await run("echo out; echo broken >&2; exit 3", tmp_path)
    assert (outcome.code, outcome.reason) == (3, "exited with code 3: broken")
    lines = (tmp_path / "init.log").read_bytes().splitlines()
    assert all(has_timestamp(line) for line in lines)
    assert [strip_timestamp(line) for line in lines[:2]] == [b"out", b"broken"]
    assert b"# init exited with code 3" in lines[2]


async def test_a_log_is_found_under_the_names_that_habitat_uses(tmp_path: Path) -> None:
    """Also where Habitat has left its own files; and after the log was rotated."""
    (tmp_path / "init.stderr.log").write_text("of Habitat\n")
    await run("echo out; echo broken >&2", tmp_path)
    for stream in ("stdout", "stderr"):
        assert (
            (tmp_path / f"init.{stream}.log").read_text()
            == (tmp_path / "init.log").read_text()
            != ""
        )
    (tmp_path / "init.log").rename(tmp_path / "init.log.1")
    await run("echo again", tmp_path)
    assert (tmp_path / "init.stdout.log").read_text() == (tmp_path / "init.log").read_text()


async def test_the_whole_group_is_killed_at_the_deadline(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hook = asyncio.ensure_future(run("sleep 1000 & echo $! > child; wait", tmp_path, timeout_s=50))
    await until_async("the child has started", deadlines.written(tmp_path / "child"))
    with monkeypatch.context() as patch:
        deadlines.pass_when(patch, lambda: True)
        outcome = await hook
    assert (outcome.code, outcome.reason) == (None, "timed out after 50 s and was killed")
    child = int((tmp_path / "child").read_text())
    await until_async("the child has exited", lambda: not is_running(child))


async def test_a_flood_on_both_streams_is_capped_and_cannot_block(tmp_path: Path) -> None:
    """Both streams are read at once, else a hook that fills one would hang. Time stamps count too:
    short lines are mostly that.
    """
    outcome = await run("yes | head -c 3000000; yes | head -c 3000000 >&2", tmp_path)
    assert outcome.code == 0
    log = (tmp_path / "init.log").read_bytes()
    assert len(log) < HOOK_OUTPUT_MAX + 1000
    *kept, note = [strip_timestamp(line) for line in log.splitlines(keepends=True)]
    assert note.endswith(f"{outcome.dropped_bytes} bytes of output dropped\n".encode())
    assert sum(map(len, kept)) + outcome.dropped_bytes - 6_000_000 in (0, 1), (
        "our note begins a line of its own"
    )


@pytest.mark.parametrize("code", [0, 3])
async def test_what_a_hook_leaves_is_not_waited_for_and_can_go_on_writing(
    tmp_path: Path, code: int
) -> None:
    """A process that writes to a pipe without a reader is killed."""
    outcome = await run(
        f"(until test -e go; do sleep 0.02; done; echo later; echo last; touch done) & exit {code}",
        tmp_path,
    )
    assert outcome.code == code
    (tmp_path / "go").touch()
    await until_async("the child has finished", (tmp_path / "done").exists)
    await until_async(
        "the last line is logged", lambda: b"last" in (tmp_path / "init.log").read_bytes()
    )


async def test_only_so_many_outputs_stay_open(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hook_runner, "LINGERING_PIPES_MAX", 1)
    before = open_files()
    for _ in range(3):
        await run("(until test -e go; do sleep 0.02; done; echo >>ended) & exit 0", tmp_path)
    assert open_files() <= before + 2
    (tmp_path / "go").touch()
    await until_async("the descriptors are closed", lambda: open_files() <= before)
    ended = tmp_path / "ended"  # without their directory they would wait for ever
    await until_async(
        "all children have finished", lambda: ended.exists() and ended.stat().st_size == 3
    )


async def test_a_program_reads_more_than_a_pipe_holds(tmp_path: Path) -> None:
    argv = ["/bin/sh", "-c", "sleep 0.1; cat > copy"]
    given = b"x" * 200_000
    outcome = await hook_runner.run(
        argv,
        name="x",
        account=get_current_account(),
        env={},
        cwd=tmp_path,
        log=None,
        timeout_s=20,
        stdin=given,
    )
    assert (outcome.code, (tmp_path / "copy").read_bytes()) == (0, given)


async def test_a_signal_and_a_missing_interpreter_are_reasons(tmp_path: Path) -> None:
    assert (await run("kill -9 $$", tmp_path)).reason == "was killed by SIGKILL"
    outcome = await hook_runner.run(
        [str(tmp_path / "none")],
        name="x",
        account=get_current_account(),
        env={},
        cwd=tmp_path,
        log=None,
        timeout_s=DEADLINE_S,
    )
    assert (outcome.code, outcome.ok) == (None, False)
    assert "cannot be started" in outcome.reason


async def test_called_off_it_is_killed_and_gone(tmp_path: Path) -> None:
    task = asyncio.ensure_future(run("echo $$ > pid; sleep 1000", tmp_path))
    await until_async(
        "the hook has started",
        lambda: (tmp_path / "pid").exists() and (tmp_path / "pid").read_text().strip() != "",
    )
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert not is_running(int((tmp_path / "pid").read_text()))


async def test_what_is_quoted_of_a_hook_is_without_secrets_also_where_it_is_cut(
    tmp_path: Path,
) -> None:
    """Its own log has what it says."""
    secret = "s3cret" * 20
    line = f"{secret} {'x' * 200} {secret}"
    outcome = await run(
        f"echo {line}; exit 3", tmp_path, redact=lambda text: text.replace(secret, "***")
    )
    assert outcome.reason == f"exited with code 3: *** {'x' * 200} ***"
    assert line in (tmp_path / "init.log").read_text()


async def test_a_large_log_is_rotated(tmp_path: Path) -> None:
    (tmp_path / "init.log").write_bytes(b"x" * HOOK_LOG_MAX)
    await run("echo new", tmp_path)
    assert (tmp_path / "init.log.1").stat().st_size == HOOK_LOG_MAX
    assert strip_timestamp((tmp_path / "init.log").read_bytes()).startswith(b"new")


async def test_a_log_of_an_earlier_day_is_rotated(tmp_path: Path) -> None:
    (tmp_path / "init.log").write_bytes(b"old\n")
    os.utime(tmp_path / "init.log", (1e9, 1e9))
    await run("echo new", tmp_path)
    await run("echo newer", tmp_path)
    assert (tmp_path / "init.log.1").read_bytes() == b"old\n"
    assert (tmp_path / "init.log").read_bytes().count(b"new") == 2
