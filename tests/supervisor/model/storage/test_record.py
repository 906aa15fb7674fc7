"""Tests for the service record, which persists a service's state across supervisor restarts."""

from __future__ import annotations

from pathlib import Path

from hart.ident import Ident
from hart.installed.pins import supervisor_pins
from hart.root import Root
from supervisor.model.lifecycle.release_choice import ReleaseChoice
from supervisor.model.storage.record import RunRecord, ServiceRecord, read_record, write_record

ONE, TWO, THREE = (Ident("t", "web", "1.0", f"2026010100000{number}") for number in (1, 2, 3))


def test_record_round_trips(tmp_path: Path) -> None:
    record = ServiceRecord(
        choice=ReleaseChoice(release=TWO),
        run=RunRecord(release=TWO, revision=4),
        previous=ONE,
        coming=THREE,  # The release that a rollout is preparing.
        pin=4,  # The configuration version that a rollout has selected.
    )
    write_record(tmp_path, "web", record)
    assert read_record(tmp_path, "web") == record
    assert read_record(tmp_path, "other") == ServiceRecord()


def test_previous_and_upcoming_releases_are_protected_from_uninstall(tmp_path: Path) -> None:
    """A rollout needs both its rollback target and the release that it has prepared."""
    root = Root(tmp_path)
    (root.sup / "specs").mkdir(parents=True)
    (root.sup / "specs" / "web.spec").write_text('ident = "t/web"\n')
    write_record(
        root.sup / "running",
        "web",
        ServiceRecord(
            choice=ReleaseChoice(release=TWO),
            run=RunRecord(release=TWO),
            previous=ONE,
            coming=THREE,
        ),
    )
    # supervisor_pins() returns the releases that must stay installed.
    assert {ONE, TWO, THREE} <= supervisor_pins(root, [ONE, TWO, THREE])


def test_has_served_is_inferred_for_records_of_older_versions() -> None:
    """An old record counts as having served if it has a known good configuration (`proven`)."""
    older = (
        ServiceRecord(run=RunRecord(release=ONE, revision=4), proven=4)
        .render()
        .replace("has_served = false\n", "")
    )
    assert ServiceRecord.parse(older, thing="record").has_served
    assert not ServiceRecord.parse(
        ServiceRecord().render().replace("has_served = false\n", ""), thing="record"
    ).has_served
