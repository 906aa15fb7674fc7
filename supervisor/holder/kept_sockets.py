"""Keep listening sockets open so that connections are queued while a service restarts.

The supervisor opens the sockets. The holder only stores them and passes them to each process that
is started with them (see `spawn.py`). It does not interpret their addresses.

Sockets belong to the name under which a process is registered, and they outlive the process. After
a crash, the new holder duplicates them from the running process, using the inode numbers in its
record.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from steadlib.linux import procfs
from steadlib.linux.system_calls import pidfd_getfd, pidfd_open

# The name prefix for sockets that are passed to the new holder during an upgrade.
SOCKET_NAME_PREFIX = "ear socket "  # This prefix is part of the upgrade protocol. Never change it.


@dataclass(frozen=True, slots=True)
class KeptSocket:
    """A listening socket that the holder keeps open for a service."""

    address: str  # The address as given by the supervisor.
    fd: int


class KeptSockets:
    """The listening sockets of each service, in the order in which its process receives them."""

    def __init__(self) -> None:
        self._sockets: dict[str, list[KeptSocket]] = {}

    def keep(self, service: str, addresses: Sequence[str], fds: Sequence[int]) -> None:
        """Replace a service's sockets, taking ownership of the file descriptors."""
        previous = self._sockets.pop(service, [])
        if addresses:
            self._sockets[service] = [
                KeptSocket(*pair) for pair in zip(addresses, fds, strict=True)
            ]
        close_sockets(previous)

    def get_sockets(self, service: str) -> list[KeptSocket]:
        """Return the sockets of a service."""
        return self._sockets.get(service, [])

    def get_inodes(self, service: str) -> dict[str, int]:
        """Return the inode numbers of a service's sockets by address, for its process record."""
        return {sock.address: os.fstat(sock.fd).st_ino for sock in self.get_sockets(service)}

    def recover(self, service: str, inodes: Mapping[str, int], pids: Iterable[int]) -> bool:
        """Recover the sockets that a previous holder passed to the given processes.

        Return False if the processes have closed a socket or duplicating it is not permitted.
        """
        # A socket appears in /proc/PID/fd as a symbolic link with this target.
        address_by_link = {f"socket:[{inode}]": address for address, inode in inodes.items()}
        recovered: dict[str, KeptSocket] = {}
        for pid in pids:
            with suppress(OSError):
                for link, fd in procfs.iter_sockets(pid):
                    if link in address_by_link and link not in recovered:
                        recovered[link] = KeptSocket(
                            address_by_link[link], duplicate_process_fd(pid, fd)
                        )
            if len(recovered) == len(address_by_link):
                self._sockets[service] = [
                    recovered[expected_link] for expected_link in address_by_link
                ]
                return True
        close_sockets(recovered.values())
        return False

    def rename(self, new_names: Mapping[str, str]) -> None:
        """Move sockets to the new names of their processes.

        Any sockets that a forgotten process left under one of the new names are closed.
        """
        moved = {
            new: self._sockets.pop(old) for old, new in new_names.items() if old in self._sockets
        }
        for new in new_names.values():
            close_sockets(self._sockets.pop(new, []))
        self._sockets.update(moved)

    def get_handover_fds(self) -> dict[str, int]:
        """Return the file descriptors, by name, to pass across exec during an upgrade."""
        entries = (
            (service, index, socket)
            for service, sockets in self._sockets.items()
            for index, socket in enumerate(sockets)
        )
        return {
            f"{SOCKET_NAME_PREFIX}{service} {index} {socket.address}": socket.fd
            for service, index, socket in entries
        }

    def adopt(self, fds: Mapping[str, int]) -> None:
        """Take over the sockets that the previous holder passed across exec."""
        for name, fd in sorted(fds.items()):
            if name.startswith(SOCKET_NAME_PREFIX):
                service, _, address = name[len(SOCKET_NAME_PREFIX) :].split(" ", 2)
                self._sockets.setdefault(service, []).append(KeptSocket(address, fd))


def close_sockets(sockets: Iterable[KeptSocket]) -> None:
    for sock in sockets:
        os.close(sock.fd)


def duplicate_process_fd(pid: int, fd: int) -> int:
    """Duplicate a file descriptor of another process.

    Raise OSError if the descriptor does not exist or permission is denied.
    """
    pidfd = pidfd_open(pid)
    try:
        return pidfd_getfd(pidfd, fd)
    finally:
        os.close(pidfd)
