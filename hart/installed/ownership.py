"""Record which packages Stead has fetched on its own, and may therefore delete again.

An empty marker file, named after the package's archive, is created before the transfer and deleted
after the release and its archives. A killed process thus leaves nothing behind without an owner.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from steadlib.errors import StorageError
from steadlib.files import make_dirs, translate_os_errors


class OwnedPackages:
    """The packages of one owner. Their archives are in the artifact cache or in `archive_dirs`."""

    def __init__(
        self,
        tree: InstalledTree,
        markers_dir: Path,
        archive_dirs: Sequence[Path] = (),
        *,
        marker_suffix: str = "",
    ) -> None:
        self._tree = tree
        self._markers_dir = markers_dir
        self._marker_suffix = marker_suffix
        self._archive_dirs = (tree.root.artifacts, *archive_dirs)

    def _get_marker(self, archive_name: str) -> Path:
        return self._markers_dir / f"{archive_name}{self._marker_suffix}"

    def mark(self, archive_name: str) -> None:
        make_dirs(self._markers_dir, mode=0o700)
        with translate_os_errors(self._markers_dir):
            self._get_marker(archive_name).touch()

    def disown(self, ident: Ident) -> None:
        """Exempt a release from cleanup, or raise NotFoundError if it has just been removed."""
        marker = self._get_marker(ident.archive_name(self._tree.target))
        if os.path.lexists(marker):
            # A read-only root is not cleaned up either.
            with suppress(StorageError, OSError), self._tree.pause_removals():
                self._tree.get(ident)
                marker.unlink()

    def list_archive_names(self) -> set[str]:
        suffix = self._marker_suffix
        return {
            path.name.removesuffix(suffix) for path in self._markers_dir.glob(f"*.hart{suffix}")
        }

    def select(self, idents: Iterable[Ident]) -> set[Ident]:
        """Return the releases among `idents` that have a marker."""
        names = self.list_archive_names()
        return {ident for ident in idents if ident.archive_name(self._tree.target) in names}

    def delete_orphaned_archives(self, *, keep: Iterable[Ident] = ()) -> None:
        """Delete the archives and partial downloads of the releases that are not installed.

        A damaged release keeps its archive, from which it can be repaired.
        """
        needed = {
            ident.archive_name(self._tree.target)
            for ident in (*self._tree.list_directories(), *keep)
        }
        for name in self.list_archive_names() - needed:
            with translate_os_errors(self._markers_dir):
                for directory in self._archive_dirs:
                    (directory / f".{name}.part").unlink(missing_ok=True)
                    (directory / name).unlink(missing_ok=True)
                self._get_marker(name).unlink(missing_ok=True)


def open_downloads(tree: InstalledTree) -> OwnedPackages:
    """Return the packages that the supervisor has downloaded."""
    return OwnedPackages(tree, tree.root.path / "cache" / "downloaded", marker_suffix=".owned")
