"""The record of a service, and a disk that refuses it."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, cast

import pytest

from hart.ident import Ident
from hart.toml import loads
from supervisor.base.journal.writer import Journal
from supervisor.model.lifecycle.release_choice import ReleaseChoice
from supervisor.model.storage.record import ChannelHead, RunRecord, ServiceRecord, read_record
from supervisor.model.storage.record_store import RecordStore
from tests.support.waiting import until_async

TWO = Ident.parse_full("me/web/2.0.0/20260101000000")


@dataclass
class Lines:
    """Of a journal."""

    said: list[str] = field(default_factory=list)

    def write(self, _kind: str, _subject: str, because: str, **_more: Any) -> None:
        self.said.append(because)


def test_what_the_disk_refuses_has_not_happened_and_is_said_once(tmp_path: Path) -> None:
    """Whoever asks is told, and asks again; when there is room it is so, and durable."""
    lines = Lines()
    directory = tmp_path / "records"
    records = RecordStore(directory, cast(Journal, lines), "web")
    directory.write_text("in the way of the directory")
    for _ in range(3):
        assert not records.try_save(choice=ReleaseChoice(release=TWO), pin=7)
    assert records.current.choice is None
    assert records.current.pin is None
    assert len(lines.said) == 1
    directory.unlink()
    directory.mkdir()
    assert records.try_save(choice=ReleaseChoice(release=TWO), pin=7)
    assert RecordStore(directory, cast(Journal, lines), "web").current.pin == 7


@pytest.mark.asyncio
async def test_what_a_crash_changes_is_written_with_the_next_change_or_in_a_moment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A restart waits for no write; what follows reads the present record."""
    written = list[ServiceRecord]()
    monkeypatch.setattr(
        "supervisor.model.storage.record_store.write_record",
        lambda _directory, _name, record, **_: written.append(record),
    )
    records = RecordStore(tmp_path, cast(Journal, Lines()), "web")
    records.save_later(restarts=1)
    records.save_later(serving=True)
    records.save(restarts=1)
    assert (records.current.restarts, records.current.run.serving, written) == (1, True, [])
    records.save(start_id="a")
    assert written == [ServiceRecord(restarts=1, run=RunRecord(serving=True, start_id="a"))]
    records.save_later(restarts=2)
    await until_async("the record is written", lambda: len(written) != 1)
    records.flush()
    assert written[1:] == [ServiceRecord(restarts=2, run=RunRecord(serving=True, start_id="a"))]


@pytest.mark.parametrize("damage", ["empty", "zeros", "torn", "unreadable"])
def test_a_damaged_record_is_not_the_same_as_none(tmp_path: Path, damage: str) -> None:
    """The copy before it counts; without one it is known, also later, that something was lost,
    until a release is chosen.
    """
    lines, file = cast(Journal, Lines()), tmp_path / "web.toml"

    def break_it() -> None:
        content = {"empty": b"", "zeros": bytes(300), "torn": file.read_bytes()[:40]}.get(damage)
        file.unlink()
        # such a link cannot be read, as a bad block
        file.symlink_to(file.name) if content is None else file.write_bytes(content)

    records = RecordStore(tmp_path, lines, "web")
    records.save(choice=ReleaseChoice(release=TWO), pin=7)
    records.save(was_ready=True)
    break_it()
    assert RecordStore(tmp_path, lines, "web").current.choice == ReleaseChoice(release=TWO)
    assert "using the previous version of the record" in cast(Lines, lines).said[-1]
    file.with_suffix(".previous").unlink()
    break_it()
    for _ in range(2):
        records = RecordStore(tmp_path, lines, "web")
        assert records.current.choice is None
        assert f"cannot read the service record {tmp_path}/web.toml" in records.current.lost
    records.save(choice=ReleaseChoice(release=TWO))
    assert RecordStore(tmp_path, lines, "web").current == ServiceRecord(
        choice=ReleaseChoice(release=TWO)
    )


def test_what_the_channel_has_is_written_when_it_is_new(tmp_path: Path) -> None:
    """And ends the quarantine of another release."""
    records = RecordStore(tmp_path, cast(Journal, Lines()), "web")
    three = Ident.parse_full("me/web/3.0.0/20260101000000")
    records.save(choice=ReleaseChoice(release=TWO, quarantined=three))
    records.record_channel_head(three, "stable", 10.0)
    written = (tmp_path / "web.toml").stat().st_ino
    records.record_channel_head(three, "stable", 20.0)
    assert (tmp_path / "web.toml").stat().st_ino == written
    assert records.channel_head == ChannelHead(release=three, channel="stable", seen_at=20.0)
    assert records.current.choice == ReleaseChoice(release=TWO, quarantined=three)
    records.record_channel_head(TWO, "stable", 30.0)
    again = RecordStore(tmp_path, cast(Journal, Lines()), "web")
    assert again.channel_head == ChannelHead(release=TWO, channel="stable", seen_at=30.0)
    assert again.current.choice == ReleaseChoice(release=TWO)
    records.record_channel_head(None, "stable", 40.0)
    assert records.channel_head is None


def test_files_that_two_versions_render_differently_are_recorded_for_both(tmp_path: Path) -> None:
    """An earlier version compares `applied`, and restarts the service for any difference."""
    records = RecordStore(tmp_path, cast(Journal, Lines()), "web")
    records.save(applied={"hooks/run": "old", "config/a": "a"})
    records.record_rerendered_digests({"hooks/run": "new", "config/a": "a"})

    def on_disk() -> tuple[Any, Any]:
        return loads((tmp_path / "web.toml").read_text(), thing="it")["applied"], read_record(
            tmp_path, "web"
        ).run.applied

    assert on_disk() == (
        {"hooks/run": "old", "config/a": "a"},
        {"hooks/run": "new", "config/a": "a"},
    )
    records.record_rerendered_digests({"hooks/run": "newer", "config/a": "a"})
    assert on_disk() == (
        {"hooks/run": "old", "config/a": "a"},
        {"hooks/run": "newer", "config/a": "a"},
    )
    records.save(applied={"hooks/run": "newer", "config/a": "b"})
    assert on_disk() == (
        {"hooks/run": "old", "config/a": "b"},
        {"hooks/run": "newer", "config/a": "b"},
    )
    records.save(applied={"hooks/run": "changed", "config/a": "b"})
    assert on_disk() == ({"hooks/run": "changed", "config/a": "b"},) * 2
