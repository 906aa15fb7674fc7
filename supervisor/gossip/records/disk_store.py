"""Persist the local member's identity, generation, known peers and documents.

The generation counts the starts of this member's supervisor. Documents are replicated records that
any member can write, whereas facts describe one member and are written only by that member.

The state directory contains these files:

    member.key, member.key.copy    The seed of the member's secret key.
    generation, generation.copy    The member ID and the number of starts.
    members, members.before        Announcements of the peers to contact after a restart.
    aside/<id>.key                 Retired keys, with the reason for retiring each.
    documents/<hash of key>/<revision>-<content hash>[.gone]
                                   One version of a document, exactly as it was signed. The
                                   suffix marks a tombstone, which withdraws the document.

The store follows these rules:

- A generation is written to both files before it is used, so neither is ever lower than the last
  generation used. The next start uses the higher value plus one. If neither file is readable, the
  generations already used are unknown, and the member gets a new identity.
- The member also gets a new identity if neither key file holds a valid key. A permission or I/O
  error on the key raises StorageError instead.
- At least one previous version of each document is kept as a fallback in case the newest file is
  corrupt.
- Corrupt content never raises an exception. The file is reported and set aside, and the last good
  version is used. However, StorageError is raised if the documents cannot be read at all, because
  services would otherwise start with their default configuration.
- Facts and departures are not persisted. They are received from the ring again along with their
  member.

Signatures are verified by the consumers (records.py and engine/core/node.py). The methods are
thread-safe but blocking, so async code should call them in a worker thread.
"""

from __future__ import annotations

import secrets
import threading
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from msgspec import Struct, field

from steadlib.errors import StorageError
from steadlib.files import is_absent
from steadlib.limits import KIB, RING_DOCUMENTS_BYTES, RING_GENERATION_MAX
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.keys.keyring import Refused
from supervisor.gossip.messages import Announcement, MemberId, Record
from supervisor.gossip.record_types import classify_key
from supervisor.gossip.records import checksummed_file
from supervisor.gossip.records.checksummed_file import Damaged, translate_disk_errors
from supervisor.gossip.records.digest import hash16
from supervisor.gossip.records.records import content_hash
from supervisor.gossip.wire.codec import to_announcement, to_record

# The maximum size of a state file, which fits the largest document and its signature.
RING_STATE_MAX: Final = 256 * KIB
# The maximum number of saved announcements, each at most 1.2 KiB. One responding peer is enough to
# rejoin.
RING_SAVED_MEMBERS: Final = 1024
RETIRED_KEYS_MAX: Final = 16  # The number of retired identities kept for diagnosis.
KEY_FILES = ("member.key", "member.key.copy")
GENERATION_FILES = ("generation", "generation.copy")
_SEED_SIZE: Final = 32  # The size of an Ed25519 seed in bytes.


class Identity(Struct, frozen=True, kw_only=True):
    """The member key and generation for the current run.

    `warnings` describes any problems found on disk and their consequences.
    """

    key: MemberKey
    generation: int
    warnings: tuple[str, ...] = ()


class SavedState(Struct, kw_only=True):
    """The ring state loaded from disk.

    `documents` lists the versions of each key oldest first, so merging them in order rebuilds the
    history.
    """

    announcements: list[Announcement] = field(default_factory=list)
    documents: list[Record] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


class RingStore:
    """The ring state stored in a directory, which does not have to exist yet."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._lock = threading.Lock()

    # --- Identity

    def allocate_identity(self) -> Identity:
        """Load or create the member key, allocate an unused generation, and persist both."""
        with self._lock:
            warnings: list[str] = []
            seed = self._read_seed(warnings)
            if seed is None:
                if warnings:
                    warnings.append(
                        "this host joins the ring as a new member because its member key cannot be "
                        "read"
                    )
                return self._create_identity(warnings)
            key = MemberKey(seed)
            last_generation = self._read_generation(key.id, warnings)
            if last_generation is None:
                warnings.append(
                    "this host joins the ring as a new member because its generation counter was "
                    "lost"
                )
                self._archive_key(seed, "its generation was lost")
                return self._create_identity(warnings)
            return self._write_generation(key, last_generation + 1, warnings, may_overwrite=True)

    def advance_generation(self, generation: int) -> None:
        """Persist a higher generation for this run after a conflict with a cloned directory."""
        with self._lock:
            seed = self._read_seed(warnings=[])
            if seed is not None:
                self._write_generation(MemberKey(seed), generation, warnings=[], may_overwrite=True)

    def retire_identity(self, reason: str) -> None:
        """Retire the current identity because another process is using it.

        The old key is archived, and the next call to `allocate_identity()` returns a new member.
        """
        with self._lock:
            seed = self._read_seed(warnings=[])
            if seed is not None:
                self._archive_key(seed, reason)
            self._create_identity(warnings=[])

    def _create_identity(self, warnings: list[str]) -> Identity:
        """Create a new identity.

        The generation is written before the key, so a key without a generation always means that
        the generation was lost.
        """
        key = MemberKey(secrets.token_bytes(_SEED_SIZE))
        self._write_generation(key, generation=0, warnings=[])
        for name in KEY_FILES:
            checksummed_file.write(self.path / name, key.seed)
        return self._write_generation(key, generation=1, warnings=warnings)

    def _write_generation(
        self, key: MemberKey, generation: int, warnings: list[str], *, may_overwrite: bool = False
    ) -> Identity:
        """Write the generation to both files and return the identity.

        Set `may_overwrite` if the existing files belong to the same member. If new files cannot be
        created, the existing ones are then overwritten in place, one at a time, so that a full disk
        does not prevent the supervisor from starting.
        """
        for name in GENERATION_FILES:
            try:
                checksummed_file.write(self.path / name, [key.id, generation])
            except StorageError:
                if not may_overwrite:
                    raise
                checksummed_file.overwrite_in_place(self.path / name, [key.id, generation])
        return Identity(key=key, generation=generation, warnings=tuple(warnings))

    def _read_generation(self, member: MemberId, warnings: list[str]) -> int | None:
        """Return an upper bound for the generations used so far, or None if it was lost."""
        generations = []
        for name in GENERATION_FILES:
            try:
                value = checksummed_file.read(self.path / name, most=RING_STATE_MAX)
                if value is not None:
                    generations.append(_parse_generation(value, member))
            except (Damaged, StorageError) as error:
                warnings.append(_describe_file_error(self.path / name, error))
        return max(generations, default=None)

    def _read_seed(self, warnings: list[str]) -> bytes | None:
        """Read the seed from the key file or its backup, and repair the other file.

        Return None if there is no valid key. Raise StorageError if that is due to a disk error.
        """
        storage_error: StorageError | None = None
        seeds: dict[str, bytes | None] = {}
        for name in KEY_FILES:
            try:
                value = checksummed_file.read(self.path / name, most=RING_STATE_MAX)
                seeds[name] = None if value is None else _parse_seed(value)
            except Damaged as error:
                seeds[name] = None
                warnings.append(_describe_file_error(self.path / name, error))
            except StorageError as error:
                storage_error = storage_error or error
                warnings.append(_describe_file_error(self.path / name, error))
        seed = next((candidate for candidate in seeds.values() if candidate is not None), None)
        if seed is None and storage_error is not None:
            raise storage_error
        if seed is not None:
            for name, stored_seed in seeds.items():
                if stored_seed != seed:
                    checksummed_file.write(self.path / name, seed)
        return seed

    def _archive_key(self, seed: bytes, reason: str) -> None:
        archive_dir = self.path / "aside"
        checksummed_file.write(
            archive_dir / f"{MemberKey(seed).id.hex()}.key", {"seed": seed, "because": reason[:500]}
        )
        with translate_disk_errors(archive_dir):
            newest_first = sorted(
                archive_dir.glob("*.key"), key=lambda file: file.stat().st_mtime_ns, reverse=True
            )
            for old in newest_first[RETIRED_KEYS_MAX:]:
                old.unlink(missing_ok=True)

    # --- Members and documents

    def load(self) -> SavedState:
        """Load the saved members and documents.

        Corrupt content and individual unreadable files are reported in `warnings` and never raise
        an exception.
        """
        with self._lock:
            saved = SavedState()
            for directory in (self.path, self.path / "aside"):
                # Listing a directory also deletes partially written key files.
                self._list_directory(directory, saved.warnings)
            saved.announcements = self._load_members(saved.warnings)
            self._load_documents(saved)
            return saved

    def save_members(self, announcements: Iterable[Announcement]) -> None:
        """Save up to RING_SAVED_MEMBERS members to contact after a restart.

        The previous file is kept as a backup if it is readable.
        """
        rows = [
            list(announcement)
            for _, announcement in zip(range(RING_SAVED_MEMBERS), announcements, strict=False)
        ]
        members = self.path / "members"
        with self._lock:
            try:
                previous_rows = checksummed_file.read(members)
            except Damaged, StorageError:
                previous_rows = None
            if previous_rows == rows:
                return
            if previous_rows is not None:
                checksummed_file.write(self.path / "members.before", previous_rows)
            checksummed_file.write(members, rows)

    def write(self, record: Record) -> None:
        """Persist a document and prune the old versions that its type does not retain.

        Records that are bound to a member are not persisted.
        """
        key_info = classify_key(record.key)
        assert key_info is not None, record.key
        if key_info.member is not None:
            return
        path = self._get_document_path(record)
        directory = path.parent
        value = [record.key, list(record.version), record.author, record.signature, record.body]
        with self._lock, translate_disk_errors(directory):
            if _file_contains(path, value):
                return
            checksummed_file.write(path, value)
            file_names = [file.name for file in directory.iterdir()]
            for old in find_obsolete_versions(file_names, key_info.record_type.versions_kept):
                (directory / old).unlink(missing_ok=True)

    def remove(self, record: Record) -> list[Record]:
        """Delete one version of a document, and return the versions that remain."""
        path = self._get_document_path(record)
        remaining = []
        with self._lock, translate_disk_errors(path):
            path.unlink(missing_ok=True)
            for file in self._list_directory(path.parent):
                with suppress(Damaged):
                    value = checksummed_file.read(file, most=RING_STATE_MAX)
                    remaining.append(_parse_document(value, file))
            with suppress(OSError):  # Other versions may remain.
                path.parent.rmdir()
        return remaining

    def _get_document_path(self, record: Record) -> Path:
        tombstone_suffix = ".gone" if record.body is None else ""
        # The revision is padded with zeros so that the file names sort by revision.
        name = f"{record.version.major:019}-{content_hash(record).hex()}{tombstone_suffix}"
        return self.path / "documents" / hash16(record.key.encode()).hex() / name

    def _load_members(self, warnings: list[str]) -> list[Announcement]:
        for name, consequence in (
            ("members", "using the previous version"),
            ("members.before", ""),
        ):
            try:
                value = checksummed_file.read(self.path / name)
                if value is not None:
                    return _parse_announcements(value)
            except (Damaged, StorageError) as error:
                warnings.append(_describe_file_error(self.path / name, error, consequence))
        return []

    def _load_documents(self, saved: SavedState) -> None:
        size = 0
        for directory in self._list_directory(self.path / "documents"):
            _recover_proven_documents(directory, saved.warnings)
            for file in self._list_directory(directory, saved.warnings):
                if size > RING_DOCUMENTS_BYTES:
                    saved.warnings.append(
                        f"{self.path / 'documents'} exceeds the ring's size limit; "
                        "the remaining documents are not loaded"
                    )
                    return
                try:
                    record = _parse_document(checksummed_file.read(file, most=RING_STATE_MAX), file)
                except Damaged as error:
                    saved.warnings.append(
                        _describe_file_error(file, error, "using the latest readable revision")
                    )
                    self._quarantine(file)
                except StorageError as error:
                    saved.warnings.append(_describe_file_error(file, error, "skipping it"))
                else:
                    size += len(record.body or b"")
                    saved.documents.append(record)

    def _list_directory(self, directory: Path, warnings: list[str] | None = None) -> list[Path]:
        """Return a directory's sorted entries, omitting crash leftovers and corrupt files.

        Temporary files are deleted. If the directory cannot be read, append a message to
        `warnings`, or raise StorageError if `warnings` is None.
        """
        try:
            with translate_disk_errors(directory):
                try:
                    entries = sorted(directory.iterdir())
                except FileNotFoundError:
                    if is_absent(directory):
                        return []
                    raise
        except StorageError as error:
            if warnings is None:
                raise
            warnings.append(_describe_file_error(directory, error, "skipping it"))
            return []
        for leftover in [file for file in entries if file.name.endswith(".tmp")]:
            self._remove(leftover)
        return [
            file
            for file in entries
            if not file.name.startswith(".") and not file.name.endswith(".damaged")
        ]

    @staticmethod
    def _quarantine(file: Path) -> None:
        """Rename a corrupt file so that it is reported only once.

        If the rename fails, the file is reported again at the next start.
        """
        try:
            with translate_disk_errors(file):
                file.rename(file.with_name(f"{file.name}.damaged"))
        except StorageError:
            pass

    @staticmethod
    def _remove(file: Path) -> None:
        try:
            with translate_disk_errors(file):
                file.unlink()
        except StorageError:
            pass


def find_obsolete_versions(names: Iterable[str], kept: int) -> list[str]:
    """Return the names of a document's version files that can be deleted.

    These are the files older than the newest `kept` versions or older than a tombstone. The version
    just before the current one is always retained as a fallback against corruption.
    """
    files = sorted(
        (name for name in names if not name.startswith(".") and not name.endswith(".damaged")),
        reverse=True,
    )
    keep_count = kept
    for index, name in enumerate(files):
        if name.endswith(".gone"):
            keep_count = min(kept, index + 1)
            break
    return files[max(2, keep_count) :]


def _recover_proven_documents(directory: Path, warnings: list[str]) -> None:
    """Put back the records with proofs, which version 0.1.0 sets aside as corrupt.

    Its `sup run IDENT` does that before it refuses the format of the state directory.
    """
    for file in directory.glob("*.damaged"):
        with suppress(Damaged, StorageError, OSError):
            record = _parse_document(checksummed_file.read(file, most=RING_STATE_MAX), file)
            if record.proof and is_absent(file.with_suffix("")):
                file.rename(file.with_suffix(""))
                warnings.append(f"recovered {record.key}, which an older version had set aside")


def _file_contains(file: Path, value: Any) -> bool:
    try:
        return bool(checksummed_file.read(file, most=RING_STATE_MAX) == value)
    except Damaged, StorageError:
        return False


# --- Parsers for stored values, which raise Damaged for invalid content


def _parse_seed(value: Any) -> bytes:
    if not isinstance(value, bytes) or len(value) != _SEED_SIZE:
        raise Damaged("it does not contain a valid key")
    return value


def _parse_generation(value: Any, member: MemberId) -> int:
    match value:
        case [bytes(owner), int(generation)] if (
            not isinstance(generation, bool) and 0 <= generation < RING_GENERATION_MAX
        ):
            if owner != member:
                raise Damaged(
                    f"it contains the generation counter of another member, {owner.hex()[:8]}"
                )
            return generation
        case _:
            raise Damaged("it does not contain a valid generation counter")


def _parse_announcements(value: Any) -> list[Announcement]:
    try:
        return [to_announcement(row) for row in value]
    except Refused, TypeError:
        raise Damaged("it contains an invalid member entry") from None


def _parse_document(value: Any, file: Path) -> Record:
    """Parse a stored document and check that it matches its file path.

    A valid file at the wrong path indicates a manual change or a faulty disk.
    """
    try:
        record = to_record(value)
    except Refused:
        raise Damaged("it does not contain a valid document") from None
    expected_directory = hash16(record.key.encode()).hex()
    expected_prefix = f"{record.version.major:019}-"
    if file.parent.name != expected_directory or not file.name.startswith(expected_prefix):
        raise Damaged("its contents do not match its file name")
    return record


def _describe_file_error(file: Path, error: Damaged | StorageError, consequence: str = "") -> str:
    cause = error.cause if isinstance(error, StorageError) else str(error)
    message = f"{file} cannot be used: {cause}"
    return f"{message}; {consequence}" if consequence else message
