"""Start a command in a sandbox and monitor it from the outside."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path, PurePath

from builder.execution.sandbox.bubblewrap import count_unroutable_packets, parse_child_pid
from builder.execution.sandbox.view import Mount, find_mount


@dataclass(frozen=True, slots=True, kw_only=True)
class Sandbox:
    """The sandbox configuration for one build.

    `mounts` defines the visible file system, and `arguments` are passed to bubblewrap.
    `on_network_attempt` is called if a process tries to use the network while it is disabled.
    """

    program: str
    mounts: tuple[Mount, ...]
    arguments: tuple[str, ...]
    network: bool
    on_network_attempt: Callable[[], None]

    def command(self, argv: Sequence[str], cwd: Path, *options: str) -> list[str]:
        """Return the command line that runs `argv` in the sandbox."""
        return [self.program, *self.arguments, *options, "--chdir", str(cwd), "--", *argv]

    def open_file(self, path: str) -> int:
        """Open a file by its path inside the sandbox and return the file descriptor.

        Symlinks are not followed, because a step could point one at a file that only the caller is
        allowed to read.
        """
        mount = find_mount(path, self.mounts)
        if mount is None or not mount.source:
            raise FileNotFoundError(path)
        *parents, name = PurePath(path).relative_to(mount.target).parts
        directory = os.open(mount.source, os.O_PATH | os.O_CLOEXEC)
        try:
            for part in parents:
                flags = os.O_PATH | os.O_NOFOLLOW | os.O_DIRECTORY | os.O_CLOEXEC
                subdirectory = os.open(part, flags, dir_fd=directory)
                os.close(directory)
                directory = subdirectory
            return os.open(
                name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC, dir_fd=directory
            )
        finally:
            os.close(directory)


class Gate:
    """A barrier that blocks a sandboxed command until monitoring is set up.

    This ensures that even a very short-lived command is monitored.
    """

    def __init__(self, sandbox: Sandbox) -> None:
        self.sandbox = sandbox
        self.pid: int | None = None
        self._info_read, self._info_write = os.pipe()
        self._block_read, self._block_write = os.pipe()
        self._counters: list[int] = []
        self.inherited_fds: tuple[int, ...] = (self._info_write, self._block_read)

    def command(self, argv: Sequence[str], cwd: Path) -> list[str]:
        """Return a command line that runs `argv` in the sandbox once the gate opens."""
        return self.sandbox.command(
            argv, cwd, "--info-fd", str(self._info_write), "--block-fd", str(self._block_read)
        )

    def wait_ready(self) -> None:
        """Wait until bubblewrap has created the sandbox."""
        for fd in self.inherited_fds:
            os.close(fd)
        self.inherited_fds = ()
        info = b""
        while b"}" not in info and (data := os.read(self._info_read, 4096)):
            info += data
        self.pid = parse_child_pid(info)
        if self.pid is not None and not self.sandbox.network:
            self._counters.append(os.open(f"/proc/{self.pid}/net/snmp", os.O_RDONLY))
            with suppress(FileNotFoundError):  # The kernel has no IPv6.
                self._counters.append(os.open(f"/proc/{self.pid}/net/snmp6", os.O_RDONLY))

    def open(self) -> None:
        """Allow the command to start."""
        os.write(self._block_write, b"x")

    def check(self) -> None:
        """Call `on_network_attempt` if the command has attempted to use the network.

        This also works after the command exits, because the open files keep the counters readable.
        """
        if not self._counters:
            return
        tables = (os.pread(fd, 65536, 0).decode("ascii", "replace") for fd in self._counters)
        if count_unroutable_packets(*tables):
            self.sandbox.on_network_attempt()

    def close(self) -> None:
        for fd in (*self.inherited_fds, self._info_read, self._block_write, *self._counters):
            os.close(fd)
