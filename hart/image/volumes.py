"""Store the volumes of an image in its service's data directory.

    data/PATH           a directory that is mounted at /PATH
    data/.files/PATH    a single file, to which /PATH is a link
    data/.volumes       the list of both

The list outlives releases, so a rollback keeps the volumes that its release did not know. A new
volume starts with the files that the instances have written there, and then with the image's.
"""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from hart.image.directories import (
    copy_tree,
    get_type,
    move_missing,
    open_below,
    open_entry,
    remove_whiteouts,
)
from hart.image.owners import Owner
from hart.image.rules import Volumes, combine_volumes, strip_journal_suffix
from hart.image.settings import ImageSettings, is_storable_path, is_within
from hart.image.store import MAIN_PROCESS, ImageStore, sync_file_system
from hart.metafiles import read_bounded
from steadlib.errors import FormatError, StorageError
from steadlib.files import write_atomic

LIST_FILE: Final = ".volumes"
FILES_DIRECTORY: Final = "/.files"  # This is its path in the image, too.
STAGING_DIRECTORY: Final = ".new-volume"
SQLITE_SUFFIXES: Final = ("", "-wal", "-shm", "-journal")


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


@dataclass(frozen=True, slots=True)
class VolumeSetup:
    """The work that gives an image its volumes."""

    service_dir: Path
    image: ImageSettings
    volumes: Volumes
    owner: Owner

    @property
    def _data(self) -> Path:
        return self.service_dir / "data"

    def is_needed(self) -> bool:
        is_listed = self.volumes == read_stored_volumes(self.service_dir)
        directories = list_mounted_directories(self.volumes)
        exists = all(get_type(self._data, path) for path in directories)
        return not (is_listed and exists) or bool(self._find_writers())

    def apply(self) -> None:
        """Create and fill the volumes while no instance runs. After a crash, call it again."""
        store, stored = ImageStore(self.service_dir), read_stored_volumes(self.service_dir)
        with store.lock("layers"):
            writers = self._find_writers()
            for path in self.volumes.paths:
                sources = writers.get(path, [])
                if path in stored.files and sources:  # The program has replaced the link.
                    self._set_aside(self._data, FILES_DIRECTORY + path, is_only_copy=False)
                is_new = not get_type(self._data, self._get_stored_path(path))
                if path in self.volumes.directories and any(
                    is_within(file, path) for file in stored.files
                ):
                    sources.insert(0, self._data / FILES_DIRECTORY[1:])
                needs_seed = is_new or path not in stored.paths
                seed = [store.get_root(self.image.root_digest)] if needs_seed else []
                self._fill(path, [*sources, *seed])
                for index, source in enumerate(sources):
                    self._set_aside(source, path, is_only_copy=index > 0 or not is_new)
            write_atomic(self._data / LIST_FILE, msgspec.json.encode(self.volumes))

    def _find_writers(self) -> dict[str, list[Path]]:
        """Map volumes to the layers that have files for them, those of the main process first."""
        writers: dict[str, list[Path]] = {}
        layers = ImageStore(self.service_dir).list_layers() if self.volumes.paths else []
        for layer in sorted(layers, key=lambda layer: layer.record.process != MAIN_PROCESS):
            written = [write.path for write in layer.iter_writes()]
            for volume in self.volumes.paths:
                if any(is_within(path, volume) for path in map(strip_journal_suffix, written)):
                    writers.setdefault(volume, []).append(layer.files)
        return writers

    def _get_stored_path(self, path: str) -> str:
        return FILES_DIRECTORY + path if path in self.volumes.files else path

    def _fill(self, path: str, sources: Sequence[Path]) -> None:
        """Add a path from each source to its volume. Existing files take precedence."""
        is_file = path in self.volumes.files
        names = [path + suffix for suffix in SQLITE_SUFFIXES] if is_file else [path]
        with self._open_staging_directory() as staging:
            merged = staging / "merged"
            merged.mkdir()
            for index, source in enumerate(sources):
                copy = staging / str(index)
                copy.mkdir()
                for name in names:
                    if get_type(source, name) == (stat.S_IFREG if is_file else stat.S_IFDIR):
                        with open_entry(source, name) as entry:
                            copy_tree(entry, copy / entry.name)
                move_missing(copy, merged)
            remove_whiteouts(merged)
            sync_file_system(staging)
            with open_entry(self._data, self._get_stored_path(path), creator=self.owner) as target:
                move_missing(merged, target.parent)
        with open_below(self._data, FILES_DIRECTORY if is_file else path, creator=self.owner):
            sync_file_system(self._data)

    @contextmanager
    def _open_staging_directory(self) -> Iterator[Path]:
        path = self._data / STAGING_DIRECTORY
        shutil.rmtree(path, ignore_errors=True)
        path.mkdir(0o700)
        try:
            with open_below(self._data, STAGING_DIRECTORY) as staging:
                if staging.stat().st_uid != os.geteuid():
                    raise StorageError(str(path), "was replaced by another process")
                yield staging
        finally:
            shutil.rmtree(path, ignore_errors=True)

    def _set_aside(self, source: Path, path: str, *, is_only_copy: bool) -> None:
        """Remove a path from its source. Keep a copy if the volume may have another version."""
        kept = ImageStore(self.service_dir).path / "replaced" / os.urandom(8).hex()
        is_directory = get_type(source, path) == stat.S_IFDIR
        for name in [path] if is_directory else [path + suffix for suffix in SQLITE_SUFFIXES]:
            if not get_type(source, name):
                continue
            with open_entry(source, name) as entry:
                if is_only_copy:
                    kept.mkdir(parents=True, exist_ok=True)
                    copy_tree(entry, kept / entry.name)
                if is_directory:
                    shutil.rmtree(entry)
                else:
                    entry.unlink()
