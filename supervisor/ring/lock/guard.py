"""Hold the operator list in effect, follow its successors, and guard the ring's records."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from steadlib.errors import SteadError, StorageError
from steadlib.messages import from_plain
from supervisor.gossip.concurrency import tables
from supervisor.gossip.messages import MemberId, Record
from supervisor.gossip.record_types import departed_key
from supervisor.gossip.records import checksummed_file
from supervisor.gossip.records.records import Records
from supervisor.model.lock.operator_list import NEVER_LOCKED, OperatorList, find_latest
from supervisor.model.lock.operators_file import resolve_open_groups
from supervisor.ring.lock import files
from supervisor.ring.lock.core import handover, list_documents, progress
from supervisor.ring.lock.core.authority import read_authority
from supervisor.ring.lock.core.membership import Membership
from supervisor.ring.lock.core.trust import Trust
from supervisor.ring.lock.sessions import Challenges

# A rejected document may depend on a list that is still on its way. Beyond this size, the oldest
# ones wait for the next synchronization.
REJECTED_BYTES_MAX: Final = 32 << 20
TERMINATED_MAX: Final = 1024
TERMINATED_FILE: Final = "confirmed-departures"


class RingLock:
    """The lock on this host. `trust` and `membership` are replaced when the list changes."""

    def __init__(self, directory: Path, records: Records, say: Callable[[str], None]) -> None:
        self.directory = directory
        self.challenges = Challenges()
        self.dropped_at: dict[str, float] = {}  # When a list has invalidated a change, by key.
        self.is_required = files.is_lock_required(directory)
        self._records, self._log = records, say
        self._rejected: dict[Record, int] = {}
        self._rejected_bytes = 0
        # The keys of the departures that AWS has confirmed.
        self._terminated = dict.fromkeys(_read_terminated(directory / TERMINATED_FILE))
        operators = files.read_operators(directory)
        self._trust_list(operators, operators)
        self._followed: object = None  # What `follow` has last found.
        records.set_guard(self)

    @property
    def trust(self) -> Trust:
        return self._trust

    @property
    def is_locked(self) -> bool:
        return self.operators.is_locked

    @property
    def has_rejections(self) -> bool:
        return bool(self._rejected)

    def list_rejected(self) -> list[Record]:
        return list(self._rejected)

    def list_known_lists(self) -> list[OperatorList]:
        """Return the stored lists, and the rejected ones, which include concurrent lists."""
        rejected = list_documents.read_lists(self._rejected, self._records.ring)
        return [*list_documents.read_stored_lists(self._records), *rejected]

    def admit(self, record: Record) -> bool:
        """Return whether a document is valid, and otherwise keep it for `follow`."""
        if self.accepts(record):
            return True
        if record not in self._rejected:
            self._rejected[record] = size = 256 + len(record.signature) + len(record.body or b"")
            self._rejected_bytes += size
            while self._rejected_bytes > REJECTED_BYTES_MAX:
                self._rejected_bytes -= self._rejected.pop(next(iter(self._rejected)))
        return False

    def accepts(self, record: Record) -> bool:
        return self._trust.accepts(record, self._records) or record.key in self._terminated

    def may_run(self, public_key: bytes, group: str) -> bool:
        return not self.is_locked or self.membership.may_run(public_key, group)

    def list_outranked(self, versions: Sequence[Record]) -> list[Record]:
        replaced = [
            entry
            for entry in versions
            if any(map(self.accepts, tables.iter_replacements(self._records, entry)))
        ]
        return replaced or progress.list_outranked(versions)

    def confirm_termination(self, member: MemberId) -> None:
        """Accept a member's departure, because this host knows that the member no longer exists."""
        keys = [*self._terminated, departed_key(member)]
        self._terminated = dict.fromkeys(keys[-TERMINATED_MAX:])
        # Without the file, the next supervisor takes the member for alive until it asks AWS again.
        with suppress(StorageError):
            checksummed_file.write(self.directory / TERMINATED_FILE, list(self._terminated))

    def follow(self) -> list[Record] | None:
        """Advance to the latest complete list.

        Return the rejected documents, which may be valid now, or None if nothing has changed.
        """
        before = self._followed
        stored = list_documents.read_stored_lists(self._records)
        candidates = [entry for entry in stored if entry.is_locked or not self.is_required]
        latest = find_latest(self.operators, candidates)
        is_complete = list_documents.read_carried(self._records, latest) is not None
        operators = latest if is_complete else self.operators
        carried = list_documents.read_carried(self._records, operators) or frozenset()
        self._followed = operators, latest, carried
        if self._followed == before:
            return None
        if operators != self.operators:
            self._save(operators)
        self._trust_list(operators, latest)
        rejected = self._take_rejected()
        return rejected if operators.is_locked else []  # Unlocking must not admit old forgeries.

    def pin(self, wanted: OperatorList) -> None:
        """Trust other operators, on root's authority. What is valid now stays valid.

        Raise StorageError if the pin cannot be saved.
        """
        current, records = self.operators, self._records
        trust = self._trust
        if current == files.UNREADABLE:  # The stored documents are the only guide to what is valid.
            trust = Trust(records.ring, NEVER_LOCKED, frozenset(), NEVER_LOCKED)
        open_groups = resolve_open_groups(current.open_groups, wanted)
        authorities = handover.complete_authorities(trust, records, open_groups)
        # A pin cannot store permits in the ring, so the next list inherits the new ones.
        unstored = handover.list_permit_digests(authorities.values())
        unstored -= handover.list_permit_digests(
            read_authority(trust, records, group) for group in authorities
        )
        pages = list_documents.build_pages(
            handover.list_carried(trust, records, authorities), self.read_inherited() | unstored
        )
        operators = OperatorList(
            operators=wanted.operators,
            open_groups=open_groups,
            lock_id=current.lock_id,
            generation=current.generation or wanted.generation,
        )
        files.write_pinned_state(self.directory, pages)
        files.write_operators(self.directory, operators)
        self._trust_list(operators, operators)
        self._log(f"pinned the operators {_name_operators(operators)}")

    @property
    def needs_migration(self) -> bool:
        """Whether an older version, which did not store permits, has made the list."""
        pages = self._read_pages()
        return bool(pages) and list_documents.SEPARATOR_PAGE not in pages

    def read_inherited(self) -> frozenset[bytes]:
        return list_documents.select_inherited(self._read_pages())

    def _read_pages(self) -> list[bytes]:
        if self.operators.is_pin:
            return files.read_pinned_state(self.directory)
        return list_documents.read_pages(self._records, self.operators)

    def _take_rejected(self) -> list[Record]:
        rejected, self._rejected, self._rejected_bytes = self._rejected, {}, 0
        return sorted(rejected, key=lambda record: (record.key, record.version))

    def _trust_list(self, operators: OperatorList, latest: OperatorList) -> None:
        carried = list_documents.read_carried(self._records, operators) or frozenset()
        if operators.is_pin:
            carried = list_documents.split_pages(files.read_pinned_state(self.directory))
        self.operators = operators
        self._trust = Trust(self._records.ring, operators, carried, latest)
        self.membership = Membership(self._trust, self._records)

    def _save(self, operators: OperatorList) -> None:
        state = f"locked for {_name_operators(operators)}" if operators.is_locked else "unlocked"
        self._log(f"the ring is {state} (list {operators.id.hex()[:8]})")
        try:
            files.write_operators(self.directory, operators)
        except StorageError as error:  # After a restart, the host follows the chain again.
            self._log(f"cannot save the operator list: {error}")


def _read_terminated(path: Path) -> list[str]:
    try:
        return from_plain(checksummed_file.read(path) or [], list[str], thing=str(path))
    except checksummed_file.Damaged, SteadError:
        return []


def _name_operators(operators: OperatorList) -> str:
    return ", ".join(operator.name for operator in operators.operators)
