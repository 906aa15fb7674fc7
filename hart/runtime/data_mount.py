"""Give each additional service of a package its own data through a mount namespace.

A package that declares `data` in service.toml contains symbolic links to the data directory of the
service that is named after the package. If the package is also loaded under another name, that
additional service would follow the same links. It therefore runs in a mount namespace in which its
own data directory is mounted on the links' target.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from msgspec import Struct

from hart.runtime.view import try_steps
from steadlib.linux.enter_view import BIND, MountStep

MOUNTABLE_DIRECTORIES: Final = set[Path]()  # Directories for which a test mount has succeeded.


class DataMount(Struct, frozen=True):
    """A bind mount of a service's data directory, `source`, on the path `mount_point`."""

    source: Path
    mount_point: Path

    def list_steps(self) -> list[MountStep]:
        return [(BIND, str(self.source), str(self.mount_point))]


def can_bind_mount(directory: Path) -> bool:
    """Return whether this host allows a bind mount on the existing `directory`.

    Only success is cached, because a failure may be temporary.
    """
    steps = DataMount(directory, directory).list_steps()
    if directory not in MOUNTABLE_DIRECTORIES and try_steps(steps).ok:
        MOUNTABLE_DIRECTORIES.add(directory)
    return directory in MOUNTABLE_DIRECTORIES
