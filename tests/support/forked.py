"""Run Stead's programs as forks of the test process, to avoid the cost of repeated imports.

A fork has its own environment, file descriptors and signal handlers, and can be killed. However,
`/proc/PID/cmdline` and `/proc/PID/environ` still show the values of the test process. Tests of
process startup, exit or memory use must therefore run the installed program.
"""

from __future__ import annotations

import asyncio
import faulthandler
import fcntl
import gc
import io
import logging
import os
import select
import signal
import subprocess
import sys
import threading
import traceback
import warnings
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, NoReturn

from stead.cli import index
from stead.cli.main import main
from steadlib.about import build
from steadlib.linux.system_calls import memfd_create, pidfd_open

STEAD = str(Path(sys.executable).with_name("stead"))
STEAD_MODULE_PREFIXES = ("hart.", "builder.", "depot.", "supervisor.", "stead.", "steadlib.")
HOLDER, SUPERVISOR = "supervisor.holder.main", "supervisor.run"
PRELOADED_MODULES = {
    "sup": ("supervisor.cli.host.sup_run", "depot.client.transport", HOLDER, SUPERVISOR),
    "depot": ("depot.cli.server", "depot.server.app"),
    "pkg": ("depot.cli.install", "depot.client.install"),
}
MODULES_FD = 3  # The descriptor on which a command reports the modules that it imported.
EXECVE = os.execve


def stead(
    *arguments: str,
    env: Mapping[str, str] | None = None,
    stdin: str = "",
    cwd: Path | None = None,
    timeout_s: int = 60,
) -> subprocess.CompletedProcess[str]:
    """Run a command in a fork, with the same result as `subprocess.run([STEAD, *arguments])`.

    If `env` is given, it replaces the whole environment.
    """
    stdin_fd, stdout_fd, stderr_fd, modules_fd = (
        memfd_create(name) for name in ("stdin", "stdout", "stderr", "loaded")
    )
    try:
        os.write(stdin_fd, stdin.encode())
        os.lseek(stdin_fd, 0, os.SEEK_SET)

        def command() -> None:
            faulthandler.register(signal.SIGALRM, chain=True)  # Show where a command hangs.
            signal.alarm(timeout_s)
            os.chdir(cwd or ".")
            preloaded = set(sys.modules)
            try:
                _run_cli(arguments)
            finally:
                os.write(
                    MODULES_FD,
                    " ".join(
                        name
                        for name in sys.modules
                        if name not in preloaded and name.startswith(STEAD_MODULE_PREFIXES)
                    ).encode(),
                )

        code = Forked(
            command,
            [STEAD, *arguments],
            dict(os.environ if env is None else env),
            (stdin_fd, stdout_fd, stderr_fd, modules_fd),
        ).wait()
        if code == -signal.SIGALRM:
            print(_read_text(stderr_fd), file=sys.stderr)
            raise subprocess.TimeoutExpired(
                [STEAD, *arguments], timeout_s, _read_text(stdout_fd), _read_text(stderr_fd)
            )
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            for name in _read_text(modules_fd).split():
                import_module(name)  # Later forks inherit the module.
        return subprocess.CompletedProcess(
            [STEAD, *arguments], code, _read_text(stdout_fd), _read_text(stderr_fd)
        )
    finally:
        for fd in (stdin_fd, stdout_fd, stderr_fd, modules_fd):
            os.close(fd)


def _read_text(fd: int) -> str:
    return os.pread(fd, os.fstat(fd).st_size, 0).decode()


def start(arguments: Sequence[str], env: Mapping[str, str], log: int) -> Forked:
    """Start a long-running command in a new session.

    For `sup run`, the supervisor and its parent process, the holder, are also forks.
    """
    for name in PRELOADED_MODULES[arguments[0]]:
        import_module(name)
    build()  # Cache the build ID, which is computed from all source files.

    def command() -> None:
        os.setsid()
        os.execve = partial(_fake_execve, (HOLDER, SUPERVISOR))
        _run_cli(arguments)

    with open(os.devnull, "rb") as devnull:
        return Forked(command, [STEAD, *arguments], dict(env), (devnull.fileno(), log, log))


class Forked:
    """A forked child process with the subset of the Popen interface that the tests use."""

    def __init__(
        self,
        program: Callable[[], None],
        argv: list[str],
        env: dict[str, str],
        streams: tuple[int, ...],
    ) -> None:
        self.returncode: int | None = None
        with warnings.catch_warnings():
            # Warnings must not be errors in the child. Python 3.12 also warns about forking a
            # process that has threads.
            warnings.simplefilter("ignore")
            self.pid = os.fork()
            if self.pid == 0:
                _run(program, argv, env, streams)

    def poll(self) -> int | None:
        if self.returncode is None:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
            self.returncode = os.waitstatus_to_exitcode(status) if pid else None
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if self.returncode is None:
            pidfd = pidfd_open(self.pid)
            try:
                ended, _, _ = select.select([pidfd], [], [], timeout)
            finally:
                os.close(pidfd)
            if not ended:
                raise subprocess.TimeoutExpired(STEAD, timeout or 0)
            self.poll()
        assert self.returncode is not None
        return self.returncode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def _run_cli(arguments: Sequence[str]) -> None:
    load = index.load

    def load_new(name: str) -> Any:
        """Load a command and clear the help option that an earlier test may have cached."""
        command = load(name)
        command._help_option = None
        return command

    index.load = load_new
    main(list(arguments))


def _fake_execve(
    programs: tuple[str, ...], path: str, argv: Sequence[str], env: Mapping[str, str]
) -> None:
    """Replace `os.execve`: run the modules in `programs` in-process, and exec anything else."""
    module = argv[3] if len(argv) > 3 and list(argv[:3]) == [sys.executable, "-P", "-m"] else ""
    if module not in programs:
        EXECVE(path, argv, env)
    os.execve = partial(_fake_execve, (SUPERVISOR,)) if module == HOLDER else EXECVE
    _run(lambda: sys.exit(import_module(module).main()), [module, *argv[4:]], dict(env), (0, 1, 2))


def _run(
    program: Callable[[], Any], argv: list[str], env: dict[str, str], streams: tuple[int, ...]
) -> NoReturn:
    """Run `program` as if in a new interpreter, and then exit the process."""
    code = 1
    try:
        # Keep inherited objects alive, because their finalizers would close descriptor numbers that
        # have been reused.
        gc.freeze()
        _reset_interpreter_state()
        for number, fd in enumerate(streams):
            os.dup2(fd, number)
        _close_cloexec_descriptors()
        sys.stdin = io.TextIOWrapper(io.BufferedReader(io.FileIO(0, closefd=False)))
        sys.stdout = io.TextIOWrapper(io.BufferedWriter(io.FileIO(1, "w", closefd=False)))
        sys.stderr = io.TextIOWrapper(
            io.BufferedWriter(io.FileIO(2, "w", closefd=False)),
            errors="backslashreplace",
            line_buffering=True,
        )
        os.environ.clear()
        os.environ.update(env)
        sys.argv = argv
        try:
            program()
        except SystemExit as exit_request:
            code = (
                exit_request.code
                if isinstance(exit_request.code, int)
                else int(exit_request.code is not None)
            )
        sys.stdout.flush()
    except BaseException:  # noqa: BLE001  Print any error, like the interpreter.
        traceback.print_exc()
    finally:
        with suppress(ValueError):  # The stream may be closed.
            sys.stderr.flush()
        os._exit(code)


def _close_cloexec_descriptors() -> None:
    for name in os.listdir("/proc/self/fd"):  # noqa: PTH208  The names are descriptor numbers.
        with suppress(OSError):  # The descriptor that listdir used is already closed.
            if fcntl.fcntl(int(name), fcntl.F_GETFD) & fcntl.FD_CLOEXEC:
                os.close(int(name))


def _reset_interpreter_state() -> None:
    faulthandler.disable()
    for number in signal.valid_signals():
        if callable(signal.getsignal(number)):
            signal.signal(number, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGPIPE, signal.SIG_IGN)
    sys.excepthook, sys.unraisablehook, threading.excepthook = (
        sys.__excepthook__,
        sys.__unraisablehook__,
        threading.__excepthook__,
    )
    logging.root.handlers.clear()
    logging.root.setLevel(logging.WARNING)
    asyncio.set_event_loop_policy(None)
