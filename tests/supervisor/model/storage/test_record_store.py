"""Tests for RecordStore, which persists a service's state despite write errors and corruption.

A record's `choice` is the release for the next start, and `pin` is a configuration version.
"""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, cast

import pytest

from hart.ident import Ident
from supervisor.base.journal.writer import Journal
from supervisor.model.lifecycle.release_choice import ReleaseChoice
from supervisor.model.storage.record import ChannelHead, RunRecord, ServiceRecord
from supervisor.model.storage.record_store import RecordStore
from tests.support.waiting import until_async

RELEASE_2 = Ident.parse_full("me/web/2.0.0/20260101000000")


@dataclass
class FakeJournal:
    """A fake journal that collects messages."""

    messages: list[str] = field(default_factory=list)

    def write(self, _kind: str, _subject: str, message: str, **_more: Any) -> None:
        self.messages.append(message)


def test_failed_save_changes_nothing_and_is_logged_once(tmp_path: Path) -> None:
    """The caller retries, and the save succeeds once the directory is writable."""
    journal = FakeJournal()
    directory = tmp_path / "records"
    records = RecordStore(directory, cast(Journal, journal), "web")
    directory.write_text("in the way of the directory")
    for _ in range(3):
        assert not records.try_save(choice=ReleaseChoice(release=RELEASE_2), pin=7)
    assert records.current.choice is None
    assert records.current.pin is None
    assert len(journal.messages) == 1
    directory.unlink()
    directory.mkdir()
    assert records.try_save(choice=ReleaseChoice(release=RELEASE_2), pin=7)
    assert RecordStore(directory, cast(Journal, journal), "web").current.pin == 7


@pytest.mark.asyncio
async def test_deferred_save_is_written_with_the_next_change_or_after_a_delay(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A restart must not wait for the disk. Reads see the new values immediately."""
    written = list[ServiceRecord]()
    monkeypatch.setattr(
        "supervisor.model.storage.record_store.write_record",
        lambda _directory, _name, record, **_: written.append(record),
    )
    records = RecordStore(tmp_path, cast(Journal, FakeJournal()), "web")
    records.save_later(restarts=1)
    records.save_later(serving=True)
    records.save(restarts=1)  # This changes nothing, so it causes no write.
    assert records.current.restarts == 1
    assert records.current.run.serving
    assert written == []
    records.save(start_id="a")
    assert written == [ServiceRecord(restarts=1, run=RunRecord(serving=True, start_id="a"))]
    records.save_later(restarts=2)
    await until_async("the record is written", lambda: len(written) != 1)
    records.flush()
    assert written[1:] == [ServiceRecord(restarts=2, run=RunRecord(serving=True, start_id="a"))]


@pytest.mark.parametrize("damage", ["empty", "zeros", "torn", "unreadable"])
def test_corrupt_record_falls_back_to_its_backup_or_is_marked_lost(
    tmp_path: Path, damage: str
) -> None:
    """Without a backup, the record stays marked as lost until a release is chosen."""
    journal, file = cast(Journal, FakeJournal()), tmp_path / "web.toml"

    def corrupt_record() -> None:
        content = {"empty": b"", "zeros": bytes(300), "torn": file.read_bytes()[:40]}.get(damage)
        file.unlink()
        # A symlink loop fails on read, like a bad disk block.
        file.symlink_to(file.name) if content is None else file.write_bytes(content)

    records = RecordStore(tmp_path, journal, "web")
    records.save(choice=ReleaseChoice(release=RELEASE_2), pin=7)
    records.save(was_ready=True)  # The first version becomes the backup.
    corrupt_record()
    assert RecordStore(tmp_path, journal, "web").current.choice == ReleaseChoice(release=RELEASE_2)
    assert "using the previous version of the record" in cast(FakeJournal, journal).messages[-1]
    # Corrupt the record again, this time without a backup.
    file.with_suffix(".previous").unlink()
    corrupt_record()
    for _ in range(2):
        records = RecordStore(tmp_path, journal, "web")
        assert records.current.choice is None
        assert f"cannot read the service record {tmp_path}/web.toml" in records.current.lost
    records.save(choice=ReleaseChoice(release=RELEASE_2))
    assert RecordStore(tmp_path, journal, "web").current == ServiceRecord(
        choice=ReleaseChoice(release=RELEASE_2)
    )


def test_channel_head_is_written_only_when_it_changes(tmp_path: Path) -> None:
    """A new head (the channel's latest release) also lifts the quarantine of a failed release."""
    records = RecordStore(tmp_path, cast(Journal, FakeJournal()), "web")
    release_3 = Ident.parse_full("me/web/3.0.0/20260101000000")
    records.save(choice=ReleaseChoice(release=RELEASE_2, quarantined=release_3))
    records.record_channel_head(release_3, "stable", at=10.0)
    written = (tmp_path / "web.toml").stat().st_ino
    records.record_channel_head(release_3, "stable", at=20.0)
    assert (tmp_path / "web.toml").stat().st_ino == written
    assert records.channel_head == ChannelHead(release=release_3, channel="stable", seen_at=20.0)
    assert records.current.choice == ReleaseChoice(release=RELEASE_2, quarantined=release_3)
    records.record_channel_head(RELEASE_2, "stable", at=30.0)
    reloaded = RecordStore(tmp_path, cast(Journal, FakeJournal()), "web")
    assert reloaded.channel_head == ChannelHead(release=RELEASE_2, channel="stable", seen_at=30.0)
    assert reloaded.current.choice == ReleaseChoice(release=RELEASE_2)
    records.record_channel_head(None, "stable", at=40.0)
    assert records.channel_head is None


def test_stored_renewed_digests_replace_the_applied_ones() -> None:
    table = {"applied": {"hooks/run": "old", "config/a": "a"}, "renewed": {"hooks/run": "new"}}
    assert RunRecord.parse(table).applied == {"hooks/run": "new", "config/a": "a"}
