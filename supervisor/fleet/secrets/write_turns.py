"""Let the hosts that could make the same write take turns, so that only one makes it.

Each host waits for a delay that depends on its ID. Once the first one has written, the write is no
longer due for the others. If that host is down, the next one's delay expires.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.cluster.rollout.queued_request import start_delay_s
from supervisor.fleet.core import host_reports
from supervisor.fleet.core.document import Document

# How long a write must have been due. A newer revision arrives within this time.
SETTLE_S: Final = 5.0


class Turns:
    """The writes for which this host is waiting, by subject."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._due_since: dict[str, float] = {}
        self._previously_due: dict[str, float] = {}

    def begin_check(self) -> None:
        """Forget each subject that the coming check does not find due again."""
        self._previously_due, self._due_since = self._due_since, {}

    def is_own_turn(self, subject: str, writers: Collection[str], document: Document) -> bool:
        """Note that a write is due, and return whether this host should make it now."""
        host = self._host
        peers = host_reports.iter_hosts(host.records, host.ring.members, document)
        reachable = [peer for peer in peers if peer.is_reachable]
        if any(peer.revision > document.revision for peer in reachable):
            return False  # This host's declaration is outdated.
        self._due_since[subject] = self._previously_due.get(subject, clock.now())
        able = [bytes.fromhex(peer.member_id) for peer in reachable if peer.member_id in writers]
        delay_s = SETTLE_S + start_delay_s(host.ring.identity.key.id, author=b"", alive=able)
        return clock.now() - self._due_since[subject] >= delay_s
