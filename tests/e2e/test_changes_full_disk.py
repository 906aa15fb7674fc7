"""A rollout waits while a host's disk is full, and the running service stays up."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.disks import fill_disk, small_disk
from tests.support.fleet.fleet import GROUP, fleet

pytestmark = pytest.mark.slow


@pytest.fixture
def small_root(tmp_path: Path) -> Iterator[Path]:
    """Mount a small file system as the first host's root, with enough space for its packages."""
    with small_disk(tmp_path / "h1", "192m") as path:
        yield path


def test_rollout_waits_for_free_disk_space(tmp_path: Path, small_root: Path) -> None:
    """A host must persist each step before taking it. Other hosts report why it is waiting."""
    with fleet(tmp_path, 2) as cluster:
        release = cluster.install_release(2)
        # Freeze the rollout until the disk is full. The watcher is a host without services.
        cluster.watcher.send_command("deploy hold", group=GROUP, by="ann")
        cluster.deploy(release)
        cluster.until(
            "both hosts have prepared the release",
            lambda: [row["step"] for row in cluster.status()["rows"]] == ["prepared"] * 2,
        )
        filler_file = fill_disk(small_root / "hog")
        cluster.watcher.send_command("deploy lift", group=GROUP, by="ann")
        cluster.until(
            "the status reports the full disk", lambda: "no space left" in cluster.format_status()
        )
        full_host = cluster.members[0]
        # The service is still ready, and the rollout is still in progress.
        assert (full_host.service_status("web")["state"], cluster.status()["open"]) == (
            "ready",
            True,
        )
        filler_file.unlink()
        assert cluster.wait_for_rollout()["result"] == "done", cluster.format_status()
        assert cluster.all_serve(release)
