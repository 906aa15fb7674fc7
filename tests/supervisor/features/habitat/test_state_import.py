"""Tests of detecting whether Chef Habitat ran on this host more recently than Stead."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from supervisor.features.habitat.state_import import MARKER_FILE, load_state

FILE = Path(__file__).with_name("ring.rst")


def test_habitat_state_is_imported_only_if_newer_than_stead_records(tmp_path: Path) -> None:
    """An unfinished import is resumed. A corrupt marker file is treated as missing."""
    records, data = tmp_path / "running", tmp_path / "data"
    assert load_state(tmp_path, records) is None
    for directory in (records, data):
        directory.mkdir()
    file = data / "3ba330a0d52b4f1f8a755a2cf48b6190.rst"
    # Habitat has run, and Stead has no records yet.
    shutil.copy(FILE, file)
    state = load_state(tmp_path, records)
    assert state is not None
    assert not state.has_adopted_services
    assert state.ring.releases == {"web.default": "acme/web/2.3.4/20260101000000"}

    (records / "web.toml").touch()
    os.utime(file, (1, 1))
    # An older version of Stead, which writes no marker file, has run since Habitat.
    assert load_state(tmp_path, records) is None
    (tmp_path / MARKER_FILE).write_text("damaged")
    assert load_state(tmp_path, records) is None

    # Habitat runs again. The import starts, is interrupted, and resumes.
    os.utime(file)
    state = load_state(tmp_path, records)
    assert state is not None
    state.write_marker()
    resumed_state = load_state(tmp_path, records)
    assert resumed_state is not None
    assert resumed_state.has_adopted_services
    # The import finishes. `taken` holds the imported configuration version of each group.
    resumed_state.write_marker(taken={"web.default": 3}, finished=resumed_state.mtime)
    assert load_state(tmp_path, records) is None

    # Any other modification time, even an earlier one, starts a new import.
    os.utime(file, (2, 2))
    newer_state = load_state(tmp_path, records)
    assert newer_state is not None
    assert (newer_state.has_adopted_services, newer_state.imported_versions) == (
        False,
        {"web.default": 3},
    )
