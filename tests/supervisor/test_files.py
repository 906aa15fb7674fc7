"""Tests for the supervisor's files: service records, specs and the journal, and for its settings.

A spec says what a service should run, and deleting it unloads the service. A record stores what the
service does run. The journal logs the supervisor's decisions.
"""

from __future__ import annotations

import json
import os
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import FormatError, UsageError
from steadlib.limits import JOURNAL_MAX, SERVICES_MAX
from supervisor.base.journal.writer import Journal
from supervisor.model import settings
from supervisor.model.lifecycle.last_good import GoodState, GoodStates
from supervisor.model.lifecycle.release_choice import ReleaseChoice
from supervisor.model.lifecycle.restart_backoff import RestartBackoff
from supervisor.model.settings import Settings
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.storage.record import RunRecord, ServiceRecord, read_record
from supervisor.model.storage.spec_store import SpecDir

RELEASES = st.builds(lambda number: Ident("t", "web", "1.0", f"{number:014}"), st.integers(0, 99))
RUNS = st.builds(
    RunRecord,
    release=st.none() | RELEASES,
    start_id=st.text("abc123", max_size=8),
    was_ready=st.booleans(),
    serving=st.booleans(),
    applied=st.dictionaries(
        st.sampled_from(["config/a.b c", "hooks/run", 'config/"x"']), st.text("0f", max_size=4)
    ),
    revision=st.integers(0, 1 << 62),
)
RECORDS = st.builds(
    ServiceRecord,
    run=RUNS,
    choice=st.none()
    | st.builds(
        ReleaseChoice,
        release=RELEASES,
        fallback_release=st.none() | RELEASES,
        quarantined=st.none() | RELEASES,
    ),
    rendered=st.lists(st.text(max_size=5), max_size=3).map(tuple),
    spec=st.text(max_size=20),
    files=st.dictionaries(st.sampled_from(["tls.crt", "a b"]), st.text("0f", max_size=4)),
)


@given(RECORDS)
def test_record_round_trips(record: ServiceRecord) -> None:
    """Parsing marks the fallback release as good, because older records have no such field."""
    fallback = record.choice.fallback_release if record.choice is not None else None
    good = GoodStates(last_serving=GoodState(fallback)) if fallback is not None else record.good
    # `thing` is the name that error messages would use for the input.
    assert ServiceRecord.parse(record.render(), thing="it") == replace(record, good=good)


@pytest.mark.parametrize(
    "content", [b"\xff", b"choice = 7", b"[", b'release = "x"', b"applied = 3"]
)
def test_corrupt_record_is_renamed_and_ignored(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "web.toml").write_bytes(content)
    assert read_record(tmp_path, "web") == ServiceRecord()
    assert (tmp_path / "web.broken").read_bytes() == content


def test_specs_are_read_again_only_when_they_change(tmp_path: Path) -> None:
    """A corrupt file is reported as an error instead of a removal, and does not affect others."""
    specs = SpecDir(tmp_path / "specs")
    assert specs.read_changes().specs == {}
    spec = ServiceSpec(ident=Ident("t", "web"))
    specs.write(spec)
    assert specs.read_changes().specs == {"web": spec}
    assert specs.read_changes().specs["web"] is specs.read_changes().specs["web"]
    (specs.path / "api.spec").write_text('ident = "t/other"\n')
    (specs.path / "x.spec").write_bytes(b"\xff")
    (specs.path / "notes.txt").write_text("not a spec")
    scan = specs.read_changes()
    assert set(scan.specs) == {"web"}
    assert "the file name does not match the package" in scan.errors["api"]
    assert "UTF-8" in scan.errors["x"]
    specs.remove("web")
    assert specs.read_changes().specs == {}


def test_non_regular_spec_files_are_errors_and_never_block(tmp_path: Path) -> None:
    """They neither unload a service nor abort the scan."""
    specs = SpecDir(tmp_path / "specs")
    specs.write(ServiceSpec(ident=Ident("t", "web")))
    os.mkfifo(specs.path / "pipe.spec")
    (specs.path / "circle.spec").symlink_to("circle.spec")
    (specs.path / "nowhere.spec").symlink_to("no-such-file")
    (specs.path / "device.spec").symlink_to("/dev/zero")
    (specs.path / "directory.spec").mkdir()
    scan = specs.read_changes()
    assert set(scan.specs) == {"web"}
    assert set(scan.errors) == {"pipe", "circle", "nowhere", "device", "directory"}


def test_specs_beyond_limit_are_errors_instead_of_removals(tmp_path: Path) -> None:
    specs = SpecDir(tmp_path / "specs")
    specs.write(ServiceSpec(ident=Ident("t", "web")))
    for number in range(SERVICES_MAX):
        (specs.path / f"a{number:04}.spec").write_text(f'ident = "t/a{number:04}"\n')
    scan = specs.read_changes()
    assert len(scan.specs) == SERVICES_MAX
    assert f"at most {SERVICES_MAX}" in scan.errors["web"]


def test_unreadable_spec_error_suggests_unload(tmp_path: Path) -> None:
    specs = SpecDir(tmp_path / "specs")
    specs.path.mkdir()
    (specs.path / "web.spec").write_text("ident =")
    with pytest.raises(FormatError) as caught:
        specs.get("web")
    assert "stead svc unload web" in caught.value.next


def test_journal_rotates_and_counts_entries_lost_to_write_errors(tmp_path: Path) -> None:
    journal = Journal(tmp_path / "journal.jsonl")
    journal.write("service", "web", "it is so", state="up")
    assert json.loads(journal.path.read_text())["because"] == "it is so"
    journal.path.write_bytes(b"x" * JOURNAL_MAX)
    journal.write("service", "web", "after rotation")
    assert (tmp_path / "journal.jsonl.1").stat().st_size == JOURNAL_MAX
    # The first write fails for lack of a directory, and the next entry reports the loss.
    unwritable = Journal(tmp_path / "no" / "such" / "journal.jsonl")
    unwritable.write("service", "web", "lost")
    unwritable.path.parent.mkdir(parents=True)
    unwritable.write("service", "web", "written")
    assert json.loads(unwritable.path.read_text())["lost_before"] == 1


def test_blocked_terminal_does_not_block_journal(tmp_path: Path) -> None:
    """Echoed lines are dropped when the terminal is stopped or the pipe is full."""
    reader, writer = os.pipe()
    with os.fdopen(reader), os.fdopen(writer, "w") as terminal:
        journal = Journal(tmp_path / "journal.jsonl", echo=terminal)
        # Write far more than the pipe can hold, and never read from it.
        for _ in range(100):
            journal.write("service", "web", "x" * 5000)
    assert len(journal.path.read_text().splitlines()) == 100


def test_settings_round_trip_through_command_line() -> None:
    original = Settings(
        root=Root(Path("/some where")),
        update_period_s=1.5,
        backoff=RestartBackoff(min_s=0.1, max_s=7, cooldown_s=9.25),
        ip="10.0.0.1",
    )
    assert settings.parse(original.to_arguments()) == original
    # Update periods that are too short, not a number or too long are rejected.
    for period in (0.0, 0.5, float("nan"), 1e8):
        with pytest.raises(UsageError):
            Settings(root=Root(Path("/x")), update_period_s=period)
