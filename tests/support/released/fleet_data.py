"""The recordings of a fleet that has data and backups, `fleet-data-RELEASE.tar.xz`.

The release has deployed the service `uploads` to one test host, with a bucket as `backup-to`. It
has then written a.png, made a backup, restored that backup, written b.png, and made another one.
The archive has:

    recorded_at   the time at which the host was stopped
    root/         the host's /hab, without Stead's own packages, and with the tunnel stopped
    repository/   the fleet file and the plan
    bucket/       the objects in the bucket
    backup.key    the fleet's backup key
"""

from __future__ import annotations

import subprocess
from pathlib import Path

from tests.support.released.releases import RECORDINGS_DIR

DATA_ARCHIVES = sorted(RECORDINGS_DIR.glob("fleet-data-*.tar.xz"))
FILES = {"a.png": "first picture\n", "b.png": "second picture\n"}
SETTINGS = "stored hunter2\n"  # The service writes a setting and a secret to var/settings.


def extract_with_marks(archive: Path, directory: Path) -> None:
    """Unpack an archive with the extended attribute that identifies a data directory."""
    subprocess.run(
        ["tar", "--numeric-owner", "--xattrs", "-xf", archive], cwd=directory, check=True
    )
