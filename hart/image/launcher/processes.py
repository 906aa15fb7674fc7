"""Run runc and pasta, pass signals to the container, and leave none of them behind."""

from __future__ import annotations

import json
import os
import select
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Final

from hart.image.launcher.mounts import STAGE
from hart.image.namespaces import CLONE_NEWPID
from hart.image.owners import Owner
from steadlib.errors import ServiceError
from steadlib.linux import procfs
from steadlib.linux.enter_view import CLONE_NEWUSER, call
from steadlib.linux.system_calls import memfd_create, pidfd_open

CONTAINER: Final = "instance"
PID_FILE: Final = STAGE / "pid"
# The guard outlives a killed launcher. It then kills the command, and in any case its own group.
GUARD_SCRIPT: Final = f"read -r _ || {{ read -r pid <{PID_FILE}; kill -9 -$pid $pid; }}; kill -9 0"
SYS_RT_SIGTIMEDWAIT: Final = {"x86_64": b"128", "aarch64": b"137"}.get(os.uname().machine)
PR_SET_DUMPABLE: Final = 4
POLL_S: Final = 0.01


class Processes:
    """The helper processes of one launch. `path` is the search path for their programs."""

    def __init__(self, path: str, guard_pid: int) -> None:
        self._path, self._group = path, guard_pid
        self._pasta_logs: dict[subprocess.Popen[bytes], IO[bytes]] = {}
        self._pidfds: list[int] = []
        self._helpers: dict[int, str] = {}  # The names of the forked processes, by PID.
        self._runc: subprocess.Popen[bytes] | None = None

    def _find_program(self, name: str) -> str:
        if program := shutil.which(name, path=self._path):
            return program
        raise ServiceError(name, "is missing from the package", next="build the package again")

    def start_pasta(self, options: Sequence[str], namespaces: Path, owner: Owner) -> None:
        """Start pasta as the service's user, and wait until it forwards connections."""
        log = open(memfd_create("pasta"), "rb")  # noqa: SIM115  It is read if pasta exits.
        with (
            open(self._find_program("pasta"), "rb") as program,
            open(memfd_create("pid"), "rb") as pid_file,
        ):
            pasta = subprocess.Popen(
                ["pasta", *options, "--pid=/proc/self/fd/1", namespaces.name],
                # The service's user may have no access to the directories above the program.
                executable=f"/proc/self/fd/{program.fileno()}",
                pass_fds=[program.fileno()],
                stdin=subprocess.DEVNULL,
                stdout=pid_file,
                stderr=log,
                cwd="/",
                env={},
                user=owner[0],
                group=owner[1],
                extra_groups=[],
                process_group=self._group,
            )
            self._pasta_logs[pasta] = log
            self._pidfds.append(pidfd_open(pasta.pid))
            while not os.fstat(pid_file.fileno()).st_size and self.wait(POLL_S) is None:
                pass

    def fork(self, name: str, run: Callable[[], None], kept_fds: Sequence[int] = ()) -> int:
        """Run a function in a process that lives as long as the container, and return its PID."""
        if (pid := os.fork()) == 0:
            try:
                os.setpgid(0, self._group)
                for signum in signal.valid_signals():
                    if callable(signal.getsignal(signum)):
                        signal.signal(signum, signal.SIG_IGN)
                # The guard's pipe and the layer's lock must close when the launcher exits.
                for fd in {int(path.name) for path in Path("/proc/self/fd").iterdir()}:
                    if fd != 2 and fd not in kept_fds:
                        with suppress(OSError):
                            os.close(fd)
                run()
            except OSError as error:
                os.write(2, f"stead: {name}: {error}\n".encode())
            finally:
                os._exit(1)
        self._helpers[pid] = name
        self._pidfds.append(pidfd_open(pid))
        return pid

    def start_init(self, namespaces: Path) -> str:
        """Create a PID namespace whose first process reaps orphans, and return its path."""

        def run() -> None:
            with (namespaces / "ns/user").open("rb") as user:
                call("user namespace", "setns", user.fileno(), CLONE_NEWUSER)
            os.setgroups([])
            os.setgid(0)
            os.setuid(0)
            # The image must not reach the host's files or the launcher's memory through /proc/1.
            call("init process", "prctl", PR_SET_DUMPABLE, 0, 0, 0, 0)
            call("PID namespace", "unshare", CLONE_NEWPID)
            signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # The kernel then reaps the children.
            if os.fork():
                os.wait()
            while True:
                signal.pause()

        path = Path(f"/proc/{self.fork('init', run)}/ns/pid_for_children")
        own_namespace = Path("/proc/self/ns/pid").readlink()
        while True:
            with suppress(FileNotFoundError):  # The link is missing until the first process exists.
                if path.readlink() != own_namespace:
                    return str(path)
            self.wait(POLL_S)

    def start_runc(
        self, state: Path, arguments: Sequence[str], config: Mapping[str, object]
    ) -> None:
        """Start `runc run` or `runc exec`, which reads `config` from config.json."""
        (STAGE / "config.json").touch(0o600)
        (STAGE / "config.json").write_text(json.dumps(config))
        options = (f"--root={state}", "--rootless=true", f"--log={os.devnull}")
        self._runc = subprocess.Popen(
            [self._find_program("runc"), *options, *arguments, f"--pid-file={PID_FILE}", CONTAINER],
            cwd=STAGE,
            env={},
            process_group=None if os.isatty(0) else self._group,
        )
        self._pidfds.append(pidfd_open(self._runc.pid))

    def wait(self, timeout_s: float | None) -> int | None:
        """Return the exit code, or None after the timeout. Raise ServiceError if pasta exits."""
        select.select(self._pidfds, [], [], timeout_s)
        if self._runc is not None and (code := self._runc.poll()) is not None:
            if code < 0:
                raise ServiceError("runc", f"was killed by signal {-code}")
            return code
        for pid, name in self._helpers.items():
            if os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                raise ServiceError(f"the image's {name}", "has exited")
        for pasta, log in self._pasta_logs.items():
            if pasta.poll() is not None:
                log.seek(0)
                lines = log.read().decode(errors="replace").splitlines()
                reason = "; ".join(line for line in lines[-3:] if "AVX2" not in line)
                cause = f"pasta exited with code {pasta.returncode}: {reason}"
                raise ServiceError("the image's network", cause)
        return None

    def reap(self) -> None:
        for process in filter(None, (self._runc, *self._pasta_logs)):
            process.wait()
        for pid in self._helpers:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)


@contextmanager
def guard_processes(path: str) -> Iterator[Processes]:
    """Yield a group of processes that ends with the block, even if this process is killed."""
    guard = subprocess.Popen(
        ["/bin/sh", "-c", GUARD_SCRIPT],
        stdin=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        env={},
        process_group=0,
    )
    processes, message = Processes(path, guard.pid), b""
    try:
        yield processes
        message = b"\n"
    finally:
        guard.communicate(message)
        processes.reap()


def read_container_pid() -> int | None:
    with suppress(FileNotFoundError):
        return int(PID_FILE.read_text())
    return None


def stop_container(init_pid: int, signum: int, *, has_init: bool = False) -> None:
    """Send the stop signal to the first process, or to its children if it cannot receive it.

    The kernel drops the signals for which the first process has no handler. That is the case for a
    shell that waits for the server, and for a program that relies on the default action.
    """
    status = procfs.read_proc_file(f"/proc/{init_pid}/status").splitlines()
    masks = [int(line.split()[1], 16) for line in status if line[:6] in (b"SigCgt", b"SigBlk")]
    system_call = procfs.read_proc_file(f"/proc/{init_pid}/syscall").partition(b" ")[0]
    if any(mask >> (signum - 1) & 1 for mask in masks) or system_call == SYS_RT_SIGTIMEDWAIT:
        os.kill(init_pid, signum)
    elif children := procfs.list_children(init_pid):
        for pid in children:
            os.kill(pid, signum)
    else:
        os.kill(init_pid, signum if has_init else signal.SIGKILL)
