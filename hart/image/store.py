"""Keep a service's unpacked images, and the writable layers of their instances.

    .image/roots/DIGEST/    the files of an image, which never change
    .image/layers/NAME/     what one instance has written outside its volumes

A layer is locked while its instance runs. It is used again after a crash or a reboot, and is never
deleted while it holds data.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import stat
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from hart.image import rules
from hart.image.namespaces import become_image_root
from hart.image.owners import Owner, transfer_owner
from hart.image.rules import Write
from hart.image.settings import is_within
from steadlib.errors import StorageError
from steadlib.files import write_atomic
from steadlib.limits import MIB
from steadlib.linux.account import DEFAULT_PATH
from steadlib.linux.file_systems import sync_file_system

MAIN_PROCESS: Final = "run"
SQLITE_HEADER: Final = b"SQLite format 3\0"
FREE_SPACE_MIN: Final = 64 * MIB  # The running services keep this much while an image is unpacked.


class LayerRecord(Struct, frozen=True, kw_only=True):
    """`process` is the same for two instances that overlap, whereas `instance` differs."""

    root_digest: str
    process: str
    instance: str
    inputs: str  # A digest of the command and its variables.
    volume_list: str = ""  # Identifies the list of volumes with which the instance started.
    disposable: tuple[str, ...] = ()
    sequence: int = 0  # The layer that was used last has the highest number.
    known_data: tuple[bytes, ...] = ()  # The paths that earlier instances wrote after their start.


class Layer(Struct, frozen=True):
    path: Path
    root: Path
    record: LayerRecord

    @property
    def files(self) -> Path:
        """The upper directory of the overlay, or a copy of the root if there can be no overlay."""
        return self.path / "files"

    @property
    def runtime(self) -> Path:
        """The directory with the state of the current or last instance."""
        return self.path / "runtime"

    @property
    def is_running(self) -> bool:
        with suppress(FileNotFoundError), (self.path / "lock").open("rb") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return True
        return False

    def mark_started(self) -> None:
        (self.runtime / "started").touch()

    def iter_writes(self) -> Iterator[Write]:
        """Yield the regular files that differ from the image. The instance may be running."""
        started = _stat_or_none(self.runtime / "started")
        known_data = set(map(os.fsdecode, self.record.known_data))
        if not self.files.is_dir():
            return
        for parent, _, names, parent_fd in os.fwalk(self.files):
            for name in names:
                path = f"{parent.removeprefix(str(self.files))}/{name}"
                current = _stat_or_none(name, parent_fd)
                if current is None or not stat.S_ISREG(current.st_mode) or not current.st_size:
                    continue
                original = _stat_or_none(f"{self.root}{path}")
                if original is not None and _get_version(original) == _get_version(current):
                    continue  # At most its owner or mode has changed.
                is_late = started is not None and current.st_ctime_ns >= started.st_mtime_ns
                yield Write(
                    path=path,
                    is_new=original is None,
                    is_sqlite=current.st_size % 512 == 0 and _has_sqlite_header(name, parent_fd),
                    is_after_start=is_late or path in known_data,
                )

    def list_data(self, disposable: tuple[str, ...]) -> list[str]:
        return [
            write.path
            for write in self.iter_writes()
            if rules.is_data(write)
            and not is_within(rules.strip_journal_suffix(write.path), *disposable)
        ]

    def iter_image_files(self, directory: str) -> Iterator[str]:
        for _, _, names in os.walk(f"{self.root}{directory}"):
            yield from names


class ImageStore:
    def __init__(self, service_dir: Path) -> None:
        self.path = service_dir / ".image"

    def get_root(self, digest: str) -> Path:
        return self.path / "roots" / digest

    @contextmanager
    def lock(self, directory_name: str) -> Iterator[Path]:
        """Create and lock `roots` or `layers`, and yield that directory."""
        self.path.mkdir(0o700, exist_ok=True)
        (self.path / directory_name).mkdir(exist_ok=True)
        with (self.path / f"{directory_name}.lock").open("ab") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield self.path / directory_name

    def list_layers(self) -> list[Layer]:
        """Return the layers, the most recently used first."""
        layers = []
        for file in self.path.glob("layers/*/record.json"):
            with suppress(FileNotFoundError):
                record = msgspec.json.decode(file.read_bytes(), type=LayerRecord)
                layers.append(Layer(file.parent, self.get_root(record.root_digest), record))
        return sorted(layers, key=lambda layer: -layer.record.sequence)

    def list_data(self) -> list[str]:
        """Return the data in all layers, by the settings of the last instance."""
        layers = self.list_layers()
        return [path for layer in layers for path in layer.list_data(layers[0].record.disposable)]

    def unpack(self, archive: Path, digest: str, owner: Owner, disposable: tuple[str, ...]) -> None:
        """Unpack an image unless that has been done, and delete those that nothing uses."""
        if self._is_unpacked(digest, owner):
            return
        with self.lock("roots") as roots:
            if self._is_unpacked(digest, owner):
                return
            partial = roots / ".partial"
            shutil.rmtree(partial, ignore_errors=True)
            with self.lock("layers"):
                if self.get_root(digest).exists():
                    # The service's user has got another ID, as it does for a share. The image is
                    # unpacked again, because `chown` would clear its setuid bits.
                    self._transfer_layers(digest, owner, disposable)
                    shutil.rmtree(self.get_root(digest).rename(partial))
                used_roots = {layer.root for layer in self._prune_layers(disposable)}
            # The newest image has no layer yet if its release is about to start.
            older_roots = sorted(roots.iterdir(), key=lambda root: root.stat().st_ctime_ns)[:-1]
            for root in set(older_roots) - used_roots:
                shutil.rmtree(root.rename(partial))
            try:
                _extract(archive, partial, owner)
                partial.rename(self.get_root(digest))
            finally:
                shutil.rmtree(partial, ignore_errors=True)

    def _is_unpacked(self, digest: str, owner: Owner) -> bool:
        """Return whether an image has been unpacked for this user."""
        if (root := _stat_or_none(self.get_root(digest))) is None:
            return False
        uid, _ = transfer_owner((root.st_uid, root.st_gid), owner)
        return uid == root.st_uid

    def _transfer_layers(self, digest: str, owner: Owner, disposable: tuple[str, ...]) -> None:
        """Give an image's layers with data to another user, and delete its other layers."""
        for layer in self.list_layers():
            if layer.record.root_digest != digest:
                continue
            if not layer.list_data(disposable):
                (layer.path / "record.json").unlink()  # `_prune_layers` deletes the rest.
                continue
            for path in (layer.files, *layer.files.rglob("*")):
                status = path.lstat()
                os.lchown(path, *transfer_owner((status.st_uid, status.st_gid), owner))

    @contextmanager
    def use_layer(self, wanted: LayerRecord) -> Iterator[Layer]:
        """Lock and yield the layer for a new instance."""
        disposable = wanted.disposable
        with self.lock("layers") as directory:
            layers = self._prune_layers(disposable)
            path, known_data = directory / os.urandom(8).hex(), list[str]()
            for layer in layers:
                record = layer.record
                is_same = (record.process, record.root_digest) == (
                    wanted.process,
                    wanted.root_digest,
                )
                if is_same and not layer.is_running and not known_data:
                    known_data = layer.list_data(disposable)
                    if known_data or record.inputs == wanted.inputs:
                        path = layer.path
            record = replace(
                wanted,
                sequence=layers[0].record.sequence + 1 if layers else 0,
                known_data=tuple(map(os.fsencode, known_data)),
            )
            layer = Layer(path, self.get_root(record.root_digest), record)
            path.mkdir(exist_ok=True)
            write_atomic(path / "record.json", msgspec.json.encode(record))
            shutil.rmtree(layer.runtime, ignore_errors=True)
            layer.runtime.mkdir()
            lock = (path / "lock").open("ab")
            fcntl.flock(lock, fcntl.LOCK_EX)
        with lock:
            yield layer

    def _prune_layers(self, disposable: tuple[str, ...]) -> list[Layer]:
        """Delete the idle layers without data, and return the others.

        The last layer of the main process stays in any case.
        """
        layers = self.list_layers()
        last = next((layer for layer in layers if layer.record.process == MAIN_PROCESS), None)
        kept = [
            layer
            for layer in layers
            if layer is last or layer.is_running or layer.list_data(disposable)
        ]
        for path in set(self.path.glob("layers/*")) - {layer.path for layer in kept}:
            (path / "record.json").unlink(missing_ok=True)
            shutil.rmtree(path, ignore_errors=True)
        return kept


def _extract(archive: Path, target: Path, owner: Owner) -> None:
    """Extract an image without root's privileges, and flush it to disk."""
    needed = archive.stat().st_size + FREE_SPACE_MIN
    if shutil.disk_usage(target.parent).free < needed:
        cause = f"needs {needed // MIB} MiB of free space to unpack the image"
        raise StorageError(str(target.parent), cause, next="free up disk space")
    target.mkdir()
    target.chmod(0o755)
    os.chown(target, *owner)
    with archive.open("rb") as source, become_image_root(owner) as enter:
        result = subprocess.run(
            ["tar", "--extract", "--file=-", "--numeric-owner", "--warning=none"],
            stdin=source,
            capture_output=True,
            cwd=target,
            env={"PATH": DEFAULT_PATH},
            umask=0o022,
            preexec_fn=enter,
            check=False,
        )
    if result.returncode:
        reason = result.stderr.decode(errors="replace").partition("\n")[0]
        raise StorageError(str(archive), f"cannot be unpacked: {reason}")
    sync_file_system(target)


def _stat_or_none(path: Path | str, parent_fd: int | None = None) -> os.stat_result | None:
    try:
        return os.lstat(path, dir_fd=parent_fd)
    except OSError:
        return None


def _get_version(status: os.stat_result) -> tuple[int, int]:
    return status.st_size, status.st_mtime_ns


def _has_sqlite_header(name: str, parent_fd: int) -> bool:
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
    with suppress(OSError), open(os.open(name, flags, dir_fd=parent_fd), "rb") as file:
        return file.read(len(SQLITE_HEADER)) == SQLITE_HEADER
    return False
