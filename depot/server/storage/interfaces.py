"""The interfaces that the depot's storage backends implement.

The catalog is the depot's database, in SQLite or PostgreSQL. Blobs are package files, stored under
their checksums in a local directory or an object store.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, Protocol

from depot.server.database.catalog import ChannelPackage
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.storage.blobs import BlobInfo, StagedFile
from depot.server.storage.health import StorageHealth
from hart.evidence.bundle import SUFFIX

# An argument of None means that any channel may have changed.
type Notify = Callable[[Iterable[ChannelPackage] | None], None]


def get_attestation_path(checksum: str) -> str:
    """Return the relative path of a package's attestation file in the blob store."""
    return f"evidence/{checksum[:2]}/{checksum}{SUFFIX}"


class Catalog(Protocol):
    """A catalog database.

    If `has_disk_failed` is true, the catalog is read-only until the depot restarts.
    """

    has_disk_failed: bool

    @property
    def shared(self) -> bool:
        """Whether other servers can use the same catalog."""
        ...

    async def read[T](self, query: Callable[[SqliteReader], T]) -> T:
        """Run a query function in a read transaction."""
        ...

    async def read_inline[T](self, query: Callable[[SqliteReader], T]) -> T:
        """Run a small index lookup like `read`, avoiding a worker thread if possible."""
        ...

    async def write[T](self, change: Callable[[SqliteWriter], T], *, by: str, at_us: int) -> T:
        """Run a write transaction, attributed to the account `by` at the time `at_us`."""
        ...

    def read_blocking[T](self, query: Callable[[SqliteReader], T]) -> T:
        """Run a query like `read`, but in the calling thread."""
        ...

    def advance_id_sequences(self, writer: SqliteWriter) -> None:
        """Advance the ID sequences past any rows that were loaded with explicit IDs."""
        ...

    def check_writable(self) -> None: ...

    def watch_changes(self, notify: Notify) -> None:
        """Call `notify` in the current event loop whenever another server makes a change."""
        ...

    async def close(self) -> None: ...


class Blobs(Protocol):
    """A content-addressed file store. See DirectoryBlobs for the methods, which all block.

    `directory` is the depot's local data directory, even if an object store is used. `read_health`
    and `write_health` hold the state that health checks report.
    """

    directory: Path
    read_health: StorageHealth
    write_health: StorageHealth

    def check_reading(self, newest: Sequence[str]) -> None: ...

    def check_writing(self) -> None: ...

    def stage(self) -> StagedFile: ...

    def store_staged(self, staged: StagedFile, *, repair: bool = False) -> None: ...

    def open(self, checksum: str) -> BinaryIO: ...

    def size(self, checksum: str) -> int | None:
        """Return a blob's size in bytes, or None if it does not exist."""
        ...

    def list_blobs(self, now_s: float) -> Iterator[BlobInfo]: ...

    def remove(self, checksum: str) -> None: ...

    def remove_staged_files(self) -> int: ...

    def read_document(self, name: str) -> bytes | None: ...

    def write_document(self, name: str, data: bytes) -> None: ...
