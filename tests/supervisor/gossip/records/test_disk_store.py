"""Tests for `RingStore`, which persists a member's identity, known peers and shared documents.

They cover recovery from corrupt files, full disks and crashes. An identity is a key and a
generation, a counter that must increase with every start.
"""

from __future__ import annotations

import os
import shutil
import stat
import sys
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from steadlib.errors import StorageError
from supervisor.gossip.keys.identity import MemberKey, announce, sign_record
from supervisor.gossip.messages import Announcement, Record, RecordVersion
from supervisor.gossip.record_types import departed_key, fact_prefix
from supervisor.gossip.records import checksummed_file
from supervisor.gossip.records.checksummed_file import Damaged
from supervisor.gossip.records.disk_store import (
    RETIRED_KEYS_MAX,
    RING_SAVED_MEMBERS,
    RingStore,
    find_obsolete_versions,
)
from supervisor.gossip.records.records import Records

RING = b"the ring"
KEY = MemberKey(b"k" * 32)
CONFIG = "group/redis.default/config"
FILE = "group/redis.default/file/users.acl"


def make_document(
    key: str, revision: int, body: bytes | None = b"body", author: MemberKey = KEY
) -> Record:
    return sign_record(
        author, ring=RING, record_key=key, version=RecordVersion(revision, 0), body=body
    )


def make_announcement(number: int) -> Announcement:
    return announce(
        KEY,
        ring=RING,
        generation=1,
        incarnation=number,
        session=b"session.",
        host="2001:db8::1",
        port=9638,
        name="web-1",
    )


@pytest.fixture
def store(tmp_path: Path) -> RingStore:
    return RingStore(tmp_path / "sup" / "default" / "ring")


def reopen(store: RingStore) -> RingStore:
    """Return a new store for the same directory, as after a restart."""
    return RingStore(store.path)


def damage(file: Path, damage_kind: str) -> None:
    raw = file.read_bytes()
    match damage_kind:
        case "empty":
            file.write_bytes(b"")
        case "cut":
            file.write_bytes(raw[: len(raw) // 2])
        case "flipped":
            file.write_bytes(raw[:-3] + bytes([raw[-3] ^ 4]) + raw[-2:])
        case "foreign":
            file.write_bytes(b"[ring]\n" * 20)
        case "longer":
            file.write_bytes(raw + b"\0")
        case _:
            raise AssertionError(damage_kind)


DAMAGE = pytest.mark.parametrize("damage_kind", ["empty", "cut", "flipped", "foreign", "longer"])


# --- checksummed files


def test_value_round_trips_with_private_permissions(tmp_path: Path) -> None:
    checksummed_file.write(tmp_path / "new" / "file", {"a": [1, b"b", None]})
    assert checksummed_file.read(tmp_path / "new" / "file") == {"a": [1, b"b", None]}
    assert stat.S_IMODE((tmp_path / "new" / "file").stat().st_mode) == 0o600
    assert stat.S_IMODE((tmp_path / "new").stat().st_mode) == 0o700
    assert checksummed_file.read(tmp_path / "none") is None


def test_every_truncation_and_bit_flip_is_detected(tmp_path: Path) -> None:
    file = tmp_path / "file"
    checksummed_file.write(file, [KEY.id, 7, "text"])
    raw = file.read_bytes()
    damaged = [raw[:length] for length in range(len(raw))]
    damaged += [
        raw[:offset] + bytes([raw[offset] ^ 1 << bit]) + raw[offset + 1 :]
        for offset in range(len(raw))
        for bit in range(8)
    ]
    damaged += [raw + b"\0", raw + raw]
    for content in damaged:
        file.write_bytes(content)
        with pytest.raises(Damaged, match=r"it |checksum mismatch"):
            checksummed_file.read(file)
    assert len(damaged) > 500


def test_invalid_payload_with_a_valid_checksum_is_rejected(tmp_path: Path) -> None:
    file = tmp_path / "file"
    for body in (b"", b"\xc1", b"\x91" * 100 + b"\0", b"\x01\x02", b"\xc7\x01\x05x"):
        digest = checksummed_file.blake2b(body, digest_size=32).digest()
        file.write_bytes(b"STEAD-RING-1\n" + digest + body)
        with pytest.raises(Damaged):
            checksummed_file.read(file)


def test_special_or_oversized_file_is_rejected_without_blocking(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "directory").mkdir()
    checksummed_file.write(tmp_path / "large", bytes(1000))
    for name in ("pipe", "directory"):
        with pytest.raises((Damaged, StorageError)):
            checksummed_file.read(tmp_path / name)
    with pytest.raises(Damaged, match="larger"):
        # `most` is the size limit in bytes.
        checksummed_file.read(tmp_path / "large", most=999)


# --- identity


def test_each_start_gets_a_new_generation(store: RingStore) -> None:
    """A restarted member must supersede its earlier announcements."""
    first = store.allocate_identity()
    starts = [
        store.allocate_identity(),
        reopen(store).allocate_identity(),
        reopen(store).allocate_identity(),
    ]
    assert [first.generation, *(identity.generation for identity in starts)] == [1, 2, 3, 4]
    assert {identity.key.id for identity in starts} == {first.key.id}
    assert not any(identity.warnings for identity in starts)
    assert stat.S_IMODE((store.path / "member.key").stat().st_mode) == 0o600


@DAMAGE
@pytest.mark.parametrize("name", ["member.key", "member.key.copy", "generation", "generation.copy"])
def test_identity_survives_one_corrupt_file(store: RingStore, name: str, damage_kind: str) -> None:
    """The intact copy is used, a warning is issued, and the corrupt file is repaired."""
    before = store.allocate_identity()
    damage(store.path / name, damage_kind)
    after = reopen(store).allocate_identity()
    assert (after.key.id, after.generation) == (before.key.id, 2)
    assert len(after.warnings) == 1
    assert str(store.path / name) in after.warnings[0]
    assert reopen(store).allocate_identity().warnings == ()


def test_missing_identity_file_is_restored(store: RingStore) -> None:
    before = store.allocate_identity()
    for name in ("member.key", "member.key.copy", "generation", "generation.copy"):
        (store.path / name).unlink()
        assert reopen(store).allocate_identity().key.id == before.key.id
        assert (store.path / name).exists()
    # This is the sixth start.
    assert reopen(store).allocate_identity().generation == 6


def test_higher_of_two_stored_generations_is_used(store: RingStore) -> None:
    for one, two in ((7, 9), (20, 12)):
        key = store.allocate_identity().key
        checksummed_file.write(store.path / "generation", [key.id, one])
        checksummed_file.write(store.path / "generation.copy", [key.id, two])
        assert reopen(store).allocate_identity().generation == max(one, two) + 1


@pytest.mark.parametrize("damage_kind", ["missing", "empty", "cut", "flipped", "another's"])
def test_lost_generation_creates_a_new_identity(store: RingStore, damage_kind: str) -> None:
    """The used generations are unknown and the clock may be wrong, so the old key is retired."""
    before = store.allocate_identity()
    before = store.allocate_identity()
    for name in ("generation", "generation.copy"):
        if damage_kind == "missing":
            (store.path / name).unlink()
        elif damage_kind == "another's":
            checksummed_file.write(store.path / name, [bytes(16), 1])
        else:
            damage(store.path / name, damage_kind)
    after = reopen(store).allocate_identity()
    assert after.key.id != before.key.id
    assert "joins the ring as a new member" in after.warnings[-1]
    # The retired key is kept in the directory "aside", together with the reason.
    aside = checksummed_file.read(store.path / "aside" / f"{before.key.id.hex()}.key")
    assert aside == {"seed": before.key.seed, "because": "its generation was lost"}
    assert (
        reopen(store).allocate_identity().key.id,
        reopen(store).allocate_identity().warnings,
    ) == (
        after.key.id,
        (),
    )


def test_a_lost_key_makes_a_new_member(store: RingStore) -> None:
    before = store.allocate_identity()
    damage(store.path / "member.key", "cut")
    damage(store.path / "member.key.copy", "empty")
    after = reopen(store).allocate_identity()
    assert after.key.id != before.key.id
    # There is one warning for each file and one about the new identity.
    assert len(after.warnings) == 3


def test_unreadable_key_does_not_create_a_new_identity(store: RingStore) -> None:
    """Permission and I/O errors are temporary, but a new identity would be permanent."""
    before = store.allocate_identity()
    for name in ("member.key", "member.key.copy"):
        (store.path / name).rename(store.path / f"{name}.kept")
        # A symlink loop is unreadable even for root.
        (store.path / name).symlink_to(name)
    with pytest.raises(StorageError):
        reopen(store).allocate_identity()
    for name in ("member.key", "member.key.copy"):
        (store.path / f"{name}.kept").replace(store.path / name)
    assert reopen(store).allocate_identity().key.id == before.key.id


def test_a_renewed_identity_is_a_new_member_and_the_old_key_is_kept(store: RingStore) -> None:
    before = store.allocate_identity()
    store.retire_identity("10.0.0.7 has the same key")
    after = reopen(store).allocate_identity()
    assert after.key.id != before.key.id
    assert after.warnings == ()
    assert (
        checksummed_file.read(store.path / "aside" / f"{before.key.id.hex()}.key")["because"]
        == "10.0.0.7 has the same key"
    )


def test_number_of_retired_keys_is_bounded(store: RingStore) -> None:
    for _ in range(RETIRED_KEYS_MAX + 3):
        store.allocate_identity()
        store.retire_identity("again")
    assert len(list((store.path / "aside").iterdir())) == RETIRED_KEYS_MAX


def test_a_full_disk_is_a_storage_error_and_nothing_is_lost(
    store: RingStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = store.allocate_identity()
    store.write(make_document(CONFIG, 1))
    store.save_members([make_announcement(1)])

    def raise_disk_full(fd: int) -> None:
        raise OSError(28, os.strerror(28))  # ENOSPC

    monkeypatch.setattr(os, "fsync", raise_disk_full)
    operations: list[Callable[[], Any]] = [
        store.allocate_identity,
        lambda: store.retire_identity("full"),
        lambda: store.write(make_document(CONFIG, 2)),
        lambda: store.save_members([make_announcement(2)]),
    ]
    for operation in operations:
        with pytest.raises(StorageError, match="no space left"):
            operation()
    monkeypatch.undo()
    after, saved = reopen(store).allocate_identity(), reopen(store).load()
    assert (after.key.id, saved.warnings) == (before.key.id, [])
    assert after.generation > before.generation
    assert (saved.announcements, saved.documents) == (
        [make_announcement(1)],
        [make_document(CONFIG, 1)],
    )


def test_a_file_in_the_way_of_the_directory_is_a_storage_error(tmp_path: Path) -> None:
    (tmp_path / "ring").write_text("a file")
    store = RingStore(tmp_path / "ring")
    for operation in (
        store.allocate_identity,
        lambda: store.write(make_document(CONFIG, 1)),
        lambda: store.save_members([make_announcement(1)]),
        store.load,
    ):
        with pytest.raises(StorageError):
            operation()


# --- known peers


def test_missing_state_loads_as_empty_without_warnings(
    store: RingStore,
) -> None:
    saved = store.load()
    assert (saved.announcements, saved.documents, saved.warnings) == ([], [], [])
    assert not store.path.exists()


@DAMAGE
def test_corrupt_member_list_falls_back_to_the_previous_version(
    store: RingStore, damage_kind: str
) -> None:
    for number in range(3):
        store.save_members([make_announcement(number)])
    damage(store.path / "members", damage_kind)
    saved = reopen(store).load()
    assert saved.announcements == [make_announcement(1)]
    assert len(saved.warnings) == 1
    assert "using the previous version" in saved.warnings[0]
    reopen(store).save_members([make_announcement(4)])
    assert reopen(store).load().announcements == [make_announcement(4)]
    assert checksummed_file.read(store.path / "members.before") == [list(make_announcement(1))], (
        "the corrupt file must not replace the backup"
    )


def test_malformed_member_list_is_treated_as_corrupt(store: RingStore) -> None:
    for value in (
        7,
        None,
        [7],
        [[7]],
        [[*make_announcement(1)][:-1]],
        {"a": 1},
        [list(make_announcement(1)._replace(port=1 << 20))],
    ):
        checksummed_file.write(store.path / "members", value)
        saved = store.load()
        assert saved.announcements == []
        # A stored None reads like a missing file, which causes no warning.
        assert len(saved.warnings) == (0 if value is None else 1)


def test_number_of_saved_members_is_bounded(store: RingStore) -> None:
    store.save_members(make_announcement(1) for _ in range(RING_SAVED_MEMBERS + 5))
    assert len(store.load().announcements) == RING_SAVED_MEMBERS


# --- documents


def load_records(store: RingStore) -> Records:
    records = Records(RING)
    for record in reopen(store).load().documents:
        assert records.merge(record)
    return records


def test_documents_are_loaded_with_their_history(store: RingStore) -> None:
    """A configuration keeps 11 versions. A file keeps one, plus a fallback on disk."""
    records = Records(RING)
    for revision in range(1, 15):
        for key in (CONFIG, FILE):
            records.merge(make_document(key, revision))
            store.write(make_document(key, revision))
            store.write(make_document(key, revision))
    assert load_records(store).history(CONFIG) == records.history(CONFIG)
    assert load_records(store).digest == records.digest
    assert load_records(store).get(FILE) == make_document(FILE, 14)
    assert (
        sum(len(list(directory.iterdir())) for directory in (store.path / "documents").iterdir())
        == 11 + 2
    )


def test_deleted_document_stays_deleted(store: RingStore) -> None:
    """The disk keeps the tombstone and, as a fallback against corruption, the version before it."""
    for revision, body in ((1, b"a"), (2, b"b"), (3, None)):
        store.write(make_document(CONFIG, revision, body))
    assert [record.body for record in load_records(store).history(CONFIG)] == [None]
    (directory,) = (store.path / "documents").iterdir()
    assert len(list(directory.iterdir())) == 2


def test_records_about_a_member_are_not_persisted(store: RingStore) -> None:
    """The member may be forgotten before the next restart, and its records would then never
    expire.
    """
    store.write(make_document(departed_key(KEY.id), 1))
    store.write(make_document(fact_prefix(KEY.id) + "host", 1))
    assert not store.path.exists()


@DAMAGE
@pytest.mark.parametrize("key", [CONFIG, FILE])
def test_corrupt_document_falls_back_to_the_previous_revision(
    store: RingStore, key: str, damage_kind: str
) -> None:
    """The file is set aside with one warning, and the same revision can be written again."""
    for revision in (1, 2, 3):
        store.write(make_document(key, revision))
    (directory,) = (store.path / "documents").iterdir()
    newest = max(directory.iterdir())
    damage(newest, damage_kind)
    saved = reopen(store).load()
    assert max(record.version.major for record in saved.documents) == 2
    assert len(saved.warnings) == 1
    assert str(newest) in saved.warnings[0]
    assert newest.with_name(f"{newest.name}.damaged").exists()
    assert reopen(store).load().warnings == []
    reopen(store).write(make_document(key, 3))
    assert load_records(store).get(key) == make_document(key, 3)


def test_corrupt_document_is_rewritten_when_it_is_received_again(store: RingStore) -> None:
    store.write(make_document(CONFIG, 1))
    (directory,) = (store.path / "documents").iterdir()
    damage(next(directory.iterdir()), "flipped")
    store.write(make_document(CONFIG, 1))
    assert load_records(store).get(CONFIG) == make_document(CONFIG, 1)


def test_document_with_the_wrong_file_name_is_treated_as_corrupt(store: RingStore) -> None:
    """A manually moved or copied file must not pose as another revision or document."""
    store.write(make_document(CONFIG, 1))
    store.write(make_document(FILE, 2))
    one, two = sorted((store.path / "documents").iterdir())
    shutil.copy(next(one.iterdir()), two / next(one.iterdir()).name)
    file = next(one.iterdir())
    file.rename(one / f"{9:019}-{'0' * 32}")
    saved = store.load()
    assert len(saved.documents) == 1
    assert len(saved.warnings) == 2


def test_temporary_files_are_removed_and_unknown_files_are_kept(
    store: RingStore,
) -> None:
    store.write(make_document(CONFIG, 1))
    (directory,) = (store.path / "documents").iterdir()
    (directory / f".{next(directory.iterdir()).name}.0123456789ab.tmp").write_bytes(b"half")
    (directory / ".notes").write_text("by hand")
    (store.path / ".member.key.0123456789ab.tmp").write_bytes(b"half a secret")
    (store.path / "documents" / "stray").write_text("no directory")
    saved = store.load()
    assert saved.documents == [make_document(CONFIG, 1)]
    assert len(saved.warnings) == 1
    assert "stray" in saved.warnings[0]
    assert len(list(directory.iterdir())) == 2
    assert not list(store.path.glob(".*.tmp"))


@pytest.mark.parametrize(
    ("names", "versions_kept", "obsolete"),
    [
        ([], 1, []),
        (["1"], 1, []),
        (["1", "2"], 1, []),
        (["1", "2", "3"], 1, ["1"]),
        (["1", "2", "3", "4"], 3, ["1"]),
        (["1", "2", "3.gone"], 3, ["1"]),
        (["1", "2.gone", "3"], 3, ["1"]),
        (["1", "2.gone", "3", "4"], 11, ["1"]),
        (["1", "2", "3", ".x.tmp", "2.damaged"], 1, ["1"]),
    ],
)
def test_obsolete_versions_are_identified(
    names: list[str], versions_kept: int, obsolete: list[str]
) -> None:
    """Versions beyond the limit or older than a tombstone (".gone") are obsolete.

    The newest two are always kept. Temporary and damaged files are ignored.
    """
    assert find_obsolete_versions(names, versions_kept) == obsolete


# --- full disks and crashes


def test_member_gets_a_new_generation_on_a_full_disk(
    store: RingStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The counter is overwritten in place, even when it grows by a byte.

    A full disk must not change the identity.
    """

    def refuse(path: Path, data: bytes, **_: Any) -> None:
        raise StorageError(str(path), "no space left on the device")

    first = store.allocate_identity()
    # In msgpack, 128 is the first number that needs a second byte.
    store.advance_generation(126)
    monkeypatch.setattr(checksummed_file, "write_atomic", refuse)
    identities = [reopen(store).allocate_identity() for _ in range(5)]
    assert [identity.generation for identity in identities] == [127, 128, 129, 130, 131]
    assert {(identity.key.id, identity.warnings) for identity in identities} == {(first.key.id, ())}
    with pytest.raises(StorageError):
        store.retire_identity("no room for another key")
    assert reopen(store).allocate_identity().key.id == first.key.id
    with pytest.raises(StorageError):
        RingStore(store.path.with_name("new")).allocate_identity()


def perform_writes(store: RingStore, report: Callable[[str], None]) -> None:
    """Perform every kind of write, and report each one after it has completed."""
    identity = store.allocate_identity()
    report(f"generation {identity.key.id.hex()} {identity.generation}")
    for revision in (1, 2, 3):
        store.write(make_document(CONFIG, revision))
        report(f"config {revision}")
        store.write(make_document(FILE, revision, None if revision == 3 else b"acl"))
        report(f"file {revision}")
        store.save_members([make_announcement(revision)])
        report(f"members {revision}")
    store.retire_identity("killed in the middle of it")
    report("renewed")
    identity = store.allocate_identity()
    report(f"generation {identity.key.id.hex()} {identity.generation}")


def run_until_killed(path: Path, change_count: int) -> tuple[list[str], bool]:
    """Run `perform_writes` in a child that is killed after `change_count` file system changes.

    Return the completed writes and whether the child finished.
    """
    read_fd, write_fd = os.pipe()
    with warnings.catch_warnings():
        # the test runner may have threads; the child only touches files
        warnings.simplefilter("ignore", DeprecationWarning)
        child = os.fork()
    if child == 0:
        remaining = change_count

        def count_change(event: str, arguments: tuple[Any, ...]) -> None:
            nonlocal remaining
            is_change = event in ("os.rename", "os.remove", "os.mkdir", "os.link", "os.chmod") or (
                event == "open"
                and isinstance(arguments[2], int)
                and bool(arguments[2] & os.O_WRONLY)
            )
            remaining -= is_change
            if is_change and remaining < 0:
                # Exit code 9 stands for the simulated kill.
                os._exit(9)

        sys.addaudithook(count_change)
        try:
            perform_writes(
                RingStore(path), lambda line: os.write(write_fd, f"{line}\n".encode()) and None
            )
        except Exception:  # noqa: BLE001  The parent checks the exit code.
            os._exit(1)
        os._exit(0)
    os.close(write_fd)
    with os.fdopen(read_fd) as stream:
        completed = stream.read().splitlines()
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert code in (0, 9)
    return completed, code == 0


@pytest.mark.slow
def test_kill_at_any_point_loses_no_completed_write_and_reuses_no_generation(
    tmp_path: Path,
) -> None:
    """An interrupted write is either complete or absent, and loading produces no warnings."""
    change_count, finished = 0, False
    while not finished:
        path = tmp_path / str(change_count)
        completed, finished = run_until_killed(path, change_count)
        used = [tuple(line.split()[1:]) for line in completed if line.startswith("generation")]
        saved = RingStore(path).load()
        assert saved.warnings == []
        records = Records(RING)
        for record in saved.documents:
            assert records.merge(record)
        for label, key in (("config", CONFIG), ("file", FILE)):
            last = max(
                (int(line.split()[1]) for line in completed if line.startswith(label)), default=0
            )
            stored = records.get(key)
            assert (stored.version.major if stored is not None else 0) in (last, last + 1)
        last = max(
            (int(line.split()[1]) for line in completed if line.startswith("members")), default=0
        )
        assert (saved.announcements[0].incarnation if saved.announcements else 0) in (
            last,
            last + 1,
        )
        identity = RingStore(path).allocate_identity()
        assert (identity.key.id.hex(), str(identity.generation)) not in used
        # If the last report is "members 3", the kill interrupted the retirement of the key.
        if "renewed" in completed or not used or completed[-1] != "members 3":
            assert identity.warnings == (), "an unused identity must not be reported as lost"
        if len(used) == 1 and "renewed" not in completed and completed[-1] != "members 3":
            assert identity.key.id.hex() == used[0][0], "only a renewal changes the identity"
            assert identity.generation == int(used[0][1]) + 1
        if "renewed" in completed:
            assert identity.key.id.hex() != used[0][0]
        change_count += 1
    # Make sure that the loop has covered many kill points.
    assert change_count > 60


def test_next_start_continues_from_an_advanced_generation(tmp_path: Path) -> None:
    store = RingStore(tmp_path / "ring")
    first = store.allocate_identity()
    store.advance_generation(first.generation + 6)
    after = RingStore(tmp_path / "ring").allocate_identity()
    assert (after.key.id, after.generation) == (first.key.id, first.generation + 7)


@pytest.mark.parametrize("name", ["member.key", "documents"])
def test_dangling_symlink_is_an_error_and_not_a_first_start(
    tmp_path: Path, store: RingStore, name: str
) -> None:
    """The file system may not be mounted yet.

    The host must not lose its identity or configuration.
    """
    store.allocate_identity()
    store.write(make_document(CONFIG, 1))
    for path in store.path.glob(f"{name}*"):
        path.rename(tmp_path / f"kept-{path.name}")
        path.symlink_to(tmp_path / "unmounted")
    with pytest.raises(StorageError):
        reopen(store).allocate_identity() if name == "member.key" else reopen(store).load()
