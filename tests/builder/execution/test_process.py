"""Tests for running a build command: exit status, logging and cleanup of child processes."""

from __future__ import annotations

import io
import os
import sys
from pathlib import Path

import pytest

from builder.execution import process
from builder.execution.orphan_reaper import list_children
from builder.execution.process import Log, tail
from steadlib.linux.child_process import ExitStatus
from tests.support import deadlines
from tests.support.errors import raises_error
from tests.support.waiting import until

BIND = """
import os, socket, sys
socket.socket(socket.AF_UNIX).bind(os.environ["TMPDIR"] + "/" + sys.argv[1] * 50)
print(os.environ["TMPDIR"])
"""


def run(
    tmp_path: Path, script: str, *, limit: int = 100_000, deadline_s: float = 60.0
) -> tuple[ExitStatus, str]:
    log = Log(tmp_path / "log", limit=limit)
    try:
        environ = {"PATH": os.environ["PATH"]}
        status = process.run(
            ["sh", "-c", script], cwd=tmp_path, environ=environ, log=log, deadline_s=deadline_s
        )
    finally:
        log.close()
    return status, log.path.read_text()


def has_exited(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


def wait_for_exit(pid: int) -> None:
    until(f"process {pid} has exited", lambda: has_exited(pid), retry_on=())


def test_command_gets_a_clean_environment_empty_stdin_and_fixed_umask(tmp_path: Path) -> None:
    status, output = run(
        tmp_path, "env | grep -v -e ^PWD= -e ^_= -e ^SHLVL= -e ^OLDPWD=; cat; umask"
    )
    assert status == ExitStatus(0)
    assert output == f"PATH={os.environ['PATH']}\n0022\n"


def test_exit_status_describes_the_code_or_signal(tmp_path: Path) -> None:
    assert run(tmp_path, "exit 7")[0].description == "exited with code 7"
    assert run(tmp_path, "kill -9 $$")[0].description == "was killed by SIGKILL"


def test_missing_program_raises_build_error(tmp_path: Path) -> None:
    log = Log(tmp_path / "log")
    with raises_error("build", thing="/nowhere/tool"):
        process.run(["/nowhere/tool"], cwd=tmp_path, environ={}, log=log)
    log.close()


def test_log_is_truncated_and_reports_dropped_bytes(tmp_path: Path) -> None:
    """A step that prints for ever cannot fill the disk."""
    status, output = run(
        tmp_path, "head -c 500000 /dev/zero | tr '\\0' x; echo; echo end >&2", limit=1000
    )
    assert status == ExitStatus(0)
    assert output.startswith("x" * 1000)
    # The command printed 500,000 bytes and "\nend\n", of which 1,000 were kept.
    assert "499005 more bytes were dropped" in output


def test_tail_replaces_control_characters_and_truncates_long_lines(tmp_path: Path) -> None:
    path = tmp_path / "log"
    path.write_bytes(b"first\n" * 50 + b"\x1b[31mred\n" + b"y" * 1000 + b"\n\xff\n")
    lines = tail(path)[-4:]
    assert lines == ["first", "�[31mred", "y" * 500, "�"]


@pytest.mark.slow
def test_background_process_is_killed_when_the_command_exits(tmp_path: Path) -> None:
    """The process holds the log open, which must not delay the build."""
    status, _ = run(tmp_path, "sleep 300 & echo $! >pid")
    assert status == ExitStatus(0)
    wait_for_exit(int((tmp_path / "pid").read_text()))


@pytest.mark.slow
def test_timeout_kills_a_process_group_that_ignores_sigterm(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(process, "STEP_KILL_S", 0.5)
    # Trigger the timeout as soon as the script has written its child's PID.
    deadlines.expire_timeouts_when(monkeypatch, deadlines.has_complete_line(tmp_path / "pid"))
    status, _ = run(tmp_path, "trap '' TERM; sleep 300 & echo $! >pid; wait; wait")
    monkeypatch.undo()
    assert status.timed_out
    wait_for_exit(int((tmp_path / "pid").read_text()))


@pytest.mark.slow
def test_keyboard_interrupt_kills_the_process_group(tmp_path: Path) -> None:

    def stop() -> None:
        if (tmp_path / "pid").exists() and (tmp_path / "pid").read_text().strip():
            raise KeyboardInterrupt

    log = Log(tmp_path / "log")
    with pytest.raises(KeyboardInterrupt):
        process.run(
            ["sh", "-c", "sleep 300 & echo $! >pid; wait"],
            cwd=tmp_path,
            environ=dict(os.environ),
            log=log,
            tick=stop,
        )
    log.close()
    wait_for_exit(int((tmp_path / "pid").read_text()))


@pytest.mark.slow
def test_sigterm_raises_keyboard_interrupt_during_a_build(tmp_path: Path) -> None:
    """`kill` cleans up as Ctrl-C does."""
    import subprocess

    program = (
        "import os, signal\n"
        "from builder.execution.process import interruptible\n"
        "try:\n"
        "    with interruptible():\n"
        "        os.kill(os.getpid(), signal.SIGTERM)\n"
        "        signal.pause()\n"
        "except KeyboardInterrupt:\n"
        "    print('cleaned', signal.getsignal(signal.SIGTERM) == signal.SIG_DFL)\n"
    )
    result = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False
    )
    assert result.returncode == 0
    assert result.stdout == "cleaned True\n"


def test_daemon_is_killed_when_the_command_exits(tmp_path: Path) -> None:
    """This includes descendants in new sessions, but not children that existed beforehand."""
    import subprocess

    with subprocess.Popen(["sleep", "300"]) as unrelated_child:
        try:
            script = (
                "setsid sh -c 'setsid sleep 300 & echo $! >inner; echo $$ >outer; "
                "wait' >/dev/null 2>&1 & until test -s outer; do :; done"
            )
            assert run(tmp_path, script)[0] == ExitStatus(0)
            assert [
                has_exited(int((tmp_path / name).read_text())) for name in ("outer", "inner")
            ] == [
                True,
                True,
            ]
            assert unrelated_child.poll() is None
        finally:
            unrelated_child.kill()


def test_missing_working_directory_is_reported(tmp_path: Path) -> None:
    """The error must not blame the program, which does exist."""
    log = Log(tmp_path / "log")
    with raises_error("build", thing=f"{tmp_path}/gone"):
        process.run(["sh", "-c", "true"], cwd=tmp_path / "gone", environ={}, log=log)
    log.close()


def test_exited_process_has_no_children() -> None:
    """A step's processes can exit while they are being counted."""
    # No process can have this PID, because Linux's limit is 2**22.
    assert list_children(2**22 + 1) == set()


def test_steps_without_a_sandbox_share_one_short_tmpdir(tmp_path):
    directory = tmp_path / ("long" * 30) / "tmp"
    directory.mkdir(parents=True)
    log = io.BytesIO()
    for letter in "ab":
        command = [sys.executable, "-S", "-c", BIND, letter]
        process.run(
            command, cwd=tmp_path, environ={"TMPDIR": str(directory)}, log=log, has_own_tmpdir=True
        )
    assert [path.is_socket() for path in directory.iterdir()] == [True, True]
    first, second = log.getvalue().decode().split()
    assert first == second
    assert Path(first).samefile(directory), "an rpath must still resolve after its step"


def test_a_directory_that_other_users_can_change_is_not_used(tmp_path, monkeypatch):
    monkeypatch.setattr(process, "LINKS_PARENT", tmp_path)
    environ = {"TMPDIR": "/long" * 30}
    # Make the directory that holds the symlinks world-writable.
    Path(process.shorten_tmpdir(environ)["TMPDIR"]).parents[1].chmod(0o777)
    assert process.shorten_tmpdir(environ) == environ


def test_links_to_deleted_directories_are_pruned(tmp_path, monkeypatch):
    """Neither directory exists, so the second call removes the first call's link."""
    monkeypatch.setattr(process, "LINKS_PARENT", tmp_path)
    for name in ("/first", "/second"):
        process.shorten_tmpdir({"TMPDIR": name * 30})
    (links,) = tmp_path.iterdir()
    assert [link.readlink().name for link in links.iterdir()] == ["second"]
