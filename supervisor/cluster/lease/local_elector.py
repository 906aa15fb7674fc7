"""Hold this host's state as an elector of one group, and keep what it must remember on disk."""

from __future__ import annotations

import os
import struct
import zlib
from collections.abc import Callable
from copy import copy
from pathlib import Path
from random import Random
from typing import Final

from msgspec import Struct

from steadlib.errors import FormatError, InputError, SteadError, StorageError
from steadlib.files import is_out_of_space, make_dirs, read_optional, write_atomic
from steadlib.limits import KIB
from steadlib.messages import from_plain, to_plain
from steadlib.wire import decode, encode
from supervisor.base import clock
from supervisor.cluster.lease.core.lease import Electorate, Lease, PausedLease, Snapshot
from supervisor.cluster.lease.core.note import Note
from supervisor.gossip.messages import MemberId
from supervisor.model.spec.spec import ServiceGroup

PROMISE_MAX: Final = 64  # The maximum size of a promise file in bytes. It holds one number.
# A promise is msgpack's widest integer, so that it covers any previous one when written in place.
PROMISE_FORMAT: Final = struct.Struct(">BQ")
UINT64_MARKER: Final = 0xCF
# A memory is padded to one block for the same reason. It starts with its length and checksum.
MEMORY_SIZE: Final = 4 * KIB
MEMORY_HEADER: Final = struct.Struct(">II")


class Memory(Struct, frozen=True):
    """What an elector stores besides its promise. It changes far less often."""

    tiebreak: int = 0
    note: Note = Note()


class LocalElector:
    """The lease state for a group in which this host is an elector.

    `started_at` is the start of this supervisor, since which the host has forgotten no vote.
    """

    def __init__(
        self,
        directory: Path,
        group: ServiceGroup,
        me: MemberId,
        electorate: Electorate,
        started_at: float,
    ) -> None:
        self.group = group
        self.path = directory / str(group)
        self.voting_error = ""  # The reason why this host cannot vote, if any.
        self.abstains = False
        self._memory_path = directory / "memories" / str(group)
        saved, self._memory = self._read_promise(), self._read_memory()
        memory = self._memory or Memory()
        self.lease = Lease(
            me,
            electorate,
            promised=saved or 0,
            now=clock.now() if saved is None else started_at,
            rng=Random(me),  # noqa: S311  It is used only for jitter.
            fresh=saved is None,
            tiebreak=memory.tiebreak,
            note=memory.note,
        )
        self.published: Snapshot | None = None
        self.held_token: int | None = None  # The token of the lease that this host holds.

    def _read_promise(self) -> int | None:
        """Return the last promised round, or None if this host has never voted.

        If the file is corrupt, the host abstains from all further votes.
        """
        try:
            data = read_optional(self.path, limit=PROMISE_MAX)
            if data is None:
                return None
            value = decode(data, thing=str(self.path))
        except InputError:
            value = None
        if type(value) is not int or value < 0:
            self._abstain(self.path)
            return 0
        return value

    def _read_memory(self) -> Memory | None:
        try:
            return read_memory(self._memory_path)
        except InputError:
            self._abstain(self._memory_path)
            return None

    def _abstain(self, unreadable: Path) -> None:
        self.voting_error = (
            f"cannot read {unreadable}, so this host no longer votes; next: "
            "replace this host with stead lease electorate"
        )
        self.abstains = True

    def resume(self, paused: PausedLease) -> bool:
        """Continue with a previous supervisor's state, unless the host has promised more since."""
        if self.lease.state.promised != paused.state.promised:
            return False
        self.lease.resume(paused)
        self.published, self.held_token = paused.state, self.lease.get_held_token(clock.now())
        return True

    def vote(self, update: Callable[[Lease], None], save_leases: Callable[[], bool]) -> bool:
        """Update the lease, and return whether there is a new snapshot to publish.

        An update that fails or cannot be saved is discarded. A held lease then expires.
        """
        previous = copy(self.lease)
        try:
            update(self.lease)
        except Exception:
            self.lease = previous
            raise
        if self.lease.state == self.published:
            return False
        if not (self._save_vote() and save_leases()):
            self.lease = previous  # A vote that is not on disk must not count, even locally.
            return False
        self.published = self.lease.state
        return True

    def refresh_token(self, now: float) -> bool:
        """Update `held_token`, and return whether it has changed."""
        previous, self.held_token = self.held_token, self.lease.get_held_token(now)
        return previous != self.held_token

    def _save_vote(self) -> bool:
        """Write what has changed to disk, and return whether the snapshot may be published."""
        promised = self.lease.state.promised
        memory = Memory(self.lease.state.tiebreak, self.lease.note)
        try:
            if self.published is None or self.published.promised != promised:
                write_promise(self.path, promised)
            if memory != self._memory:
                write_memory(self._memory_path, memory)
                self._memory = memory
        except (SteadError, OSError) as error:
            self.voting_error = f"this host cannot vote: {error}"
            return False
        self.voting_error = ""
        return True


def write_promise(path: Path, promised: int) -> None:
    _overwrite(path, PROMISE_FORMAT.pack(UINT64_MARKER, promised))


def write_memory(path: Path, memory: Memory) -> None:
    body = encode(to_plain(memory))
    data = MEMORY_HEADER.pack(len(body), zlib.crc32(body)) + body
    _overwrite(path, data.ljust(MEMORY_SIZE, b"\0"))


def read_memory(path: Path) -> Memory | None:
    """Return the stored memory or None, or raise InputError if the file is damaged."""
    if (data := read_optional(path, limit=MEMORY_SIZE)) is None:
        return None
    size, checksum = MEMORY_HEADER.unpack_from(data.ljust(MEMORY_SIZE, b"\0"))
    body = data[MEMORY_HEADER.size :][:size]
    if zlib.crc32(body) != checksum:
        raise FormatError(str(path), "is damaged")
    return from_plain(decode(body, thing=str(path)), Memory, thing=str(path))


def _overwrite(path: Path, data: bytes) -> None:
    """Save a file durably. That needs no free space, so a host with a full disk still votes."""
    try:
        make_dirs(path.parent, mode=0o700)
        write_atomic(path, data, mode=0o600)
    except StorageError as error:
        cause = error.__cause__
        if not (isinstance(cause, OSError) and is_out_of_space(cause) and path.exists()):
            raise
        with path.open("r+b", buffering=0) as file:
            file.write(data)  # A promise fits into one sector, so its write is atomic.
            os.fsync(file.fileno())
