"""Store the volumes of an image in its service's data directory.

    data/PATH           a directory that is mounted at /PATH
    data/.files/PATH    a single file, to which /PATH is a link
    data/.volumes       the list of both

The list outlives releases, so a rollback keeps the volumes that its release did not know.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from hart.image.rules import Volumes, combine_volumes
from hart.image.settings import ImageSettings, is_storable_path
from hart.metafiles import read_bounded
from steadlib.errors import FormatError

LIST_FILE: Final = ".volumes"
FILES_DIRECTORY: Final = "/.files"  # This is its path in the image, too.


def read_stored_volumes(service_dir: Path) -> Volumes:
    path = service_dir / "data" / LIST_FILE
    try:
        volumes = msgspec.json.decode(read_bounded(path) or b"{}", type=Volumes)
    except msgspec.DecodeError:
        volumes = None
    if volumes is None or not all(map(is_storable_path, volumes.paths)):
        advice = "list all volumes in the plan, and delete this file"
        raise FormatError(str(path), "is not a list of volumes", next=advice)
    return volumes


def select_volumes(service_dir: Path, image: ImageSettings) -> Volumes:
    """Return the volumes with which an image would run."""
    return combine_volumes(
        combine_volumes(read_stored_volumes(service_dir), without=image.disposable),
        Volumes(directories=image.volumes, files=image.data_files),
    )


def list_mounted_directories(volumes: Volumes) -> list[str]:
    return [*volumes.directories, *([FILES_DIRECTORY] if volumes.files else [])]


def identify_volume_list(service_dir: Path) -> str:
    """Return a text that changes when the volumes are set up again, or replaced by a restore."""
    try:
        status = (service_dir / "data" / LIST_FILE).lstat()
    except FileNotFoundError:
        return ""
    return f"{status.st_ino} {status.st_mtime_ns}"
