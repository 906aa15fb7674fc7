"""Hold this host's state as an elector of one group, and keep its promise on disk."""

from __future__ import annotations

import os
import struct
from collections.abc import Callable
from copy import copy
from pathlib import Path
from random import Random
from typing import Final

from steadlib.errors import InputError, SteadError, StorageError
from steadlib.files import is_out_of_space, make_dirs, read_optional, write_atomic
from steadlib.wire import decode
from supervisor.base import clock
from supervisor.cluster.lease.core.lease import Electorate, Lease, PausedLease, Snapshot
from supervisor.gossip.messages import MemberId
from supervisor.model.spec.spec import ServiceGroup

PROMISE_MAX: Final = 64  # The maximum size of a promise file in bytes. It holds one number.
# A promise is msgpack's widest integer, so that it covers any previous one when written in place.
PROMISE_FORMAT: Final = struct.Struct(">BQ")
UINT64_MARKER: Final = 0xCF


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
        saved = self._read_promise()
        self.lease = Lease(
            me,
            electorate,
            promised=saved or 0,
            now=clock.now() if saved is None else started_at,
            rng=Random(me),  # noqa: S311  It is used only for jitter.
            fresh=saved is None,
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
            self.voting_error = (
                f"cannot read {self.path}, so this host no longer votes; next: "
                "replace this host with stead lease electorate"
            )
            self.abstains = True
            return 0
        return value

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
        if not (self._save_promise() and save_leases()):
            self.lease = previous  # A vote that is not on disk must not count, even locally.
            return False
        self.published = self.lease.state
        return True

    def refresh_token(self, now: float) -> bool:
        """Update `held_token`, and return whether it has changed."""
        previous, self.held_token = self.held_token, self.lease.get_held_token(now)
        return previous != self.held_token

    def _save_promise(self) -> bool:
        """Write the promise to disk and return whether the snapshot may be published."""
        promised = self.lease.state.promised
        if self.published is not None and self.published.promised == promised:
            return True
        try:
            write_promise(self.path, promised)
        except (SteadError, OSError) as error:
            self.voting_error = f"this host cannot vote: {error}"
            return False
        self.voting_error = ""
        return True


def write_promise(path: Path, promised: int) -> None:
    """Save a promise durably. That needs no free space, so a host with a full disk still votes."""
    data = PROMISE_FORMAT.pack(UINT64_MARKER, promised)
    try:
        make_dirs(path.parent, mode=0o700)
        write_atomic(path, data, mode=0o600)
    except StorageError as error:
        cause = error.__cause__
        if not (isinstance(cause, OSError) and is_out_of_space(cause) and path.exists()):
            raise
        with path.open("r+b", buffering=0) as file:
            file.write(data)  # A write within one sector is atomic.
            os.fsync(file.fileno())
