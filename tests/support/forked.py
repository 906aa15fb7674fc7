"""Stead's own programs as forks of the tests' process: what they need is imported once, not for
each command and each supervisor.

They are processes as ever, with their own environment, descriptors and signals, and may be killed.
What differs: `/proc/PID/cmdline` and `environ` are those of the tests. tests/test_forked.py
compares them with the installed program, and every test that looks at the start of a process, at
its end, or at its memory starts that one.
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
OURS = ("hart.", "builder.", "depot.", "supervisor.", "stead.", "steadlib.")
HOLDER, SUPERVISOR = "supervisor.holder.main", "supervisor.run"
NEEDED = {
    "sup": ("supervisor.cli.host.sup_run", "depot.client.transport", HOLDER, SUPERVISOR),
    "depot": ("depot.cli.server", "depot.server.app"),
    "pkg": ("depot.cli.install", "depot.client.install"),
}
LOADED = 3  # where a command writes which modules it has imported
EXECVE = os.execve


def stead(
    *arguments: str,
    env: Mapping[str, str] | None = None,
    stdin: str = "",
    cwd: Path | None = None,
    timeout_s: int = 60,
) -> subprocess.CompletedProcess[str]:
    """As `subprocess.run([STEAD, *arguments], …)`: the same text and exit code. `env`: the whole
    environment, else that of the tests.
    """
    given, out, err, loaded = (
        memfd_create(name) for name in ("stdin", "stdout", "stderr", "loaded")
    )
    try:
        os.write(given, stdin.encode())
        os.lseek(given, 0, os.SEEK_SET)

        def command() -> None:
            faulthandler.register(signal.SIGALRM, chain=True)  # Show where a command hangs.
            signal.alarm(timeout_s)
            os.chdir(cwd or ".")
            before = set(sys.modules)
            try:
                _program(arguments)
            finally:
                os.write(
                    LOADED,
                    " ".join(
                        name for name in sys.modules if name not in before and name.startswith(OURS)
                    ).encode(),
                )

        code = Forked(
            command,
            [STEAD, *arguments],
            dict(os.environ if env is None else env),
            (given, out, err, loaded),
        ).wait()
        if code == -signal.SIGALRM:
            print(_text(err), file=sys.stderr)
            raise subprocess.TimeoutExpired([STEAD, *arguments], timeout_s, _text(out), _text(err))
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            for name in _text(loaded).split():
                import_module(name)  # the next command finds it here
        return subprocess.CompletedProcess([STEAD, *arguments], code, _text(out), _text(err))
    finally:
        for file in (given, out, err, loaded):
            os.close(file)


def _text(file: int) -> str:
    return os.pread(file, os.fstat(file).st_size, 0).decode()


def start(arguments: Sequence[str], env: Mapping[str, str], log: int) -> Forked:
    """A command that stays or is killed, in a session of its own. Holder and supervisor of `sup
    run` are forks too.
    """
    for name in NEEDED[arguments[0]]:
        import_module(name)
    build()  # reads all files of the program, once

    def command() -> None:
        os.setsid()
        os.execve = partial(_become, (HOLDER, SUPERVISOR))
        _program(arguments)

    with open(os.devnull, "rb") as nothing:
        return Forked(command, [STEAD, *arguments], dict(env), (nothing.fileno(), log, log))


class Forked:
    """A child with what the tests use of a Popen."""

    def __init__(
        self,
        program: Callable[[], None],
        argv: list[str],
        env: dict[str, str],
        streams: tuple[int, ...],
    ) -> None:
        self.returncode: int | None = None
        with warnings.catch_warnings():
            # in the child they are no errors; and Python 3.12 warns of a fork beside threads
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


def _program(arguments: Sequence[str]) -> None:
    load = index.load

    def load_new(name: str) -> Any:
        """A command keeps the help option of its first use, which may have been a test's."""
        command = load(name)
        command._help_option = None
        return command

    index.load = load_new
    main(list(arguments))


def _become(
    programs: tuple[str, ...], path: str, argv: Sequence[str], env: Mapping[str, str]
) -> None:
    """In place of `os.execve`: one of these programs begins here, any other as ever."""
    module = argv[3] if len(argv) > 3 and list(argv[:3]) == [sys.executable, "-P", "-m"] else ""
    if module not in programs:
        EXECVE(path, argv, env)
    os.execve = partial(_become, (SUPERVISOR,)) if module == HOLDER else EXECVE
    _run(lambda: sys.exit(import_module(module).main()), [module, *argv[4:]], dict(env), (0, 1, 2))


def _run(
    program: Callable[[], Any], argv: list[str], env: dict[str, str], streams: tuple[int, ...]
) -> NoReturn:
    """As in a new interpreter; never returns to the test."""
    code = 1
    try:
        # objects of the tests stay: their ends would close descriptors that are others' by now
        gc.freeze()
        _forget_the_tests()
        for number, file in enumerate(streams):
            os.dup2(file, number)
        _close_as_exec()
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
        except SystemExit as ended:
            code = ended.code if isinstance(ended.code, int) else int(ended.code is not None)
        sys.stdout.flush()
    except BaseException:  # noqa: BLE001  as the interpreter does
        traceback.print_exc()
    finally:
        with suppress(ValueError):  # it may be closed
            sys.stderr.flush()
        os._exit(code)


def _close_as_exec() -> None:
    for name in os.listdir("/proc/self/fd"):  # noqa: PTH208  numbers
        with suppress(OSError):  # the listing's own
            if fcntl.fcntl(int(name), fcntl.F_GETFD) & fcntl.FD_CLOEXEC:
                os.close(int(name))


def _forget_the_tests() -> None:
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
