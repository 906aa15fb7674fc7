"""Tests for the marker file that indicates that this host has just created its ring (cluster)."""

from pathlib import Path

from steadlib.limits import FIRST_JOIN_WAIT_S
from supervisor.model.storage.new_ring import consume_new_ring_marker, write_new_ring_marker


def test_marker_is_consumed_only_once(tmp_path: Path) -> None:
    write_new_ring_marker(tmp_path, now_s=1000.0)
    assert [
        consume_new_ring_marker(tmp_path, now_s=1010.0),
        consume_new_ring_marker(tmp_path, now_s=1010.0),
    ] == [True, False]


def test_expired_marker_is_ignored(tmp_path: Path) -> None:
    """Other hosts may have joined and completed a rollout in the meantime."""
    write_new_ring_marker(tmp_path, now_s=1000.0)
    assert not consume_new_ring_marker(tmp_path, now_s=1001.0 + FIRST_JOIN_WAIT_S)
