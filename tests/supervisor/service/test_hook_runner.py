"""Tests for running hooks (package lifecycle scripts): timeouts, output limits and logging."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from steadlib.linux.account import get_current_account
from supervisor.service.logs.reader import has_timestamp, strip_timestamp
from supervisor.service.run import hook_runner
from supervisor.service.run.hook_runner import HOOK_LOG_MAX, HOOK_OUTPUT_MAX, build_outcome
from tests.support import deadlines
from tests.support.waiting import DEADLINE_S, until_async

pytestmark = [pytest.mark.asyncio, pytest.mark.slow]


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().split()[2] != "Z"
    except OSError:
        return False


def count_open_files() -> int:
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


async def test_exit_code_and_output_are_reported_and_logged(tmp_path: Path) -> None:
    outcome = await run("echo out; echo broken >&2; exit 3", tmp_path)
    assert (outcome.code, outcome.reason) == (3, "exited with code 3: broken")
    lines = (tmp_path / "init.log").read_bytes().splitlines()
    assert all(has_timestamp(line) for line in lines)
    assert [strip_timestamp(line) for line in lines[:2]] == [b"out", b"broken"]
    assert b"# init exited with code 3" in lines[2]


async def test_log_is_available_under_habitat_file_names(tmp_path: Path) -> None:
    """This also holds if Chef Habitat left files with those names, and after a rotation."""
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


async def test_process_group_is_killed_at_timeout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hook = asyncio.ensure_future(run("sleep 1000 & echo $! > child; wait", tmp_path, timeout_s=50))
    await until_async("the child has started", deadlines.has_complete_line(tmp_path / "child"))
    with monkeypatch.context() as patch:
        deadlines.expire_timeouts_when(patch, lambda: True)
        outcome = await hook
    assert (outcome.code, outcome.reason) == (None, "timed out after 50 s and was killed")
    child = int((tmp_path / "child").read_text())
    await until_async("the child has exited", lambda: not is_running(child))


async def test_a_flood_on_both_streams_is_capped_and_cannot_block(tmp_path: Path) -> None:
    """Both streams are read concurrently, or a hook that fills one pipe would hang.

    Timestamps count toward the cap, because they make up most of a short line.
    """
    outcome = await run("yes | head -c 3000000; yes | head -c 3000000 >&2", tmp_path)
    assert outcome.code == 0
    log = (tmp_path / "init.log").read_bytes()
    assert len(log) < HOOK_OUTPUT_MAX + 1000
    *kept, note = [strip_timestamp(line) for line in log.splitlines(keepends=True)]
    assert note.endswith(f"{outcome.dropped_bytes} bytes of output dropped\n".encode())
    # Each of the 6,000,000 bytes is either logged or counted as dropped.
    assert sum(map(len, kept)) + outcome.dropped_bytes - 6_000_000 in (0, 1), (
        "at most one newline may be added before the note"
    )


@pytest.mark.parametrize("code", [0, 3])
async def test_background_child_is_not_awaited_and_can_keep_writing(
    tmp_path: Path, code: int
) -> None:
    """Closing the pipe would kill the child with SIGPIPE."""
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


async def test_number_of_lingering_pipes_is_limited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hook_runner, "LINGERING_PIPES_MAX", 1)
    before = count_open_files()
    for _ in range(3):
        await run("(until test -e go; do sleep 0.02; done; echo >>ended) & exit 0", tmp_path)
    # Only one of the three hooks may keep its descriptors open.
    assert count_open_files() <= before + 2
    (tmp_path / "go").touch()
    await until_async("the descriptors are closed", lambda: count_open_files() <= before)
    ended = tmp_path / "ended"  # The children would loop forever if tmp_path were deleted first.
    await until_async(
        # Each child appends one newline.
        "all children have finished",
        lambda: ended.exists() and ended.stat().st_size == 3,
    )


async def test_stdin_can_exceed_pipe_buffer(tmp_path: Path) -> None:
    argv = ["/bin/sh", "-c", "sleep 0.1; cat > copy"]
    stdin_data = b"x" * 200_000
    outcome = await hook_runner.run(
        argv,
        name="x",
        account=get_current_account(),
        env={},
        cwd=tmp_path,
        log=None,
        timeout_s=20,
        stdin=stdin_data,
    )
    assert (outcome.code, (tmp_path / "copy").read_bytes()) == (0, stdin_data)


async def test_signal_and_missing_executable_are_reported(tmp_path: Path) -> None:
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


async def test_cancelled_hook_is_killed(tmp_path: Path) -> None:
    task = asyncio.ensure_future(run("echo $$ > pid; sleep 1000", tmp_path))
    await until_async(
        "the hook has started",
        lambda: (tmp_path / "pid").exists() and (tmp_path / "pid").read_text().strip() != "",
    )
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert not is_running(int((tmp_path / "pid").read_text()))


async def test_secrets_are_redacted_from_reason_before_truncation(
    tmp_path: Path,
) -> None:
    """The hook's own log keeps the unredacted output."""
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


async def test_a_failure_that_ends_with_advice_also_quotes_its_cause():
    outcome = build_outcome(1, "exited", "noise\nerror: no user\n  next: add one\n", 0.0)
    assert outcome.reason == "exited: error: no user; next: add one"
