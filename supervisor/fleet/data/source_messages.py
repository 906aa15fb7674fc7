"""The requests that read the backups of any service, and that pass them to another host.

A *source* is a repository as one host sees it. An *extract* is a new repository with only the data
of one restore. A *transfer* is the temporary directory in which a host collects the *pieces* of the
files that a command sends.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Annotated, Final

from msgspec import Meta, Struct

from steadlib.files import make_dirs
from steadlib.limits import KIB
from supervisor.base.control.messages import OperatorRole, Request
from supervisor.fleet.core.declaration import FormerName
from supervisor.model.backups.backup_state import BackupState
from supervisor.model.backups.tasks import BackupSource, Catalog, Stage, TransferName

PIECE_SIZE: Final = 176 * KIB  # A request with one piece fits into a frame of the control socket.
FILE_NAME: Final = r"config|recovery\.json|[0-9a-f]{64}"
DIRECTORY_NAME: Final = r"repository(?:\.log)?|keys|snapshots|index|data|[0-9a-f]{2}"
PIECE_PATH: Final = rf"\A(?:(?:{DIRECTORY_NAME})/){{0,3}}(?:{FILE_NAME})\Z"


class FilePiece(Struct, frozen=True, kw_only=True):
    """A part of one of restic's files. Its path cannot leave the directory that receives it."""

    path: Annotated[str, Meta(pattern=PIECE_PATH)]
    offset: Annotated[int, Meta(ge=0, le=2**40)]
    data: bytes

    def write(self, directory: Path) -> None:
        path = directory / self.path
        make_dirs(path.parent, mode=0o700)
        with path.open("r+b" if self.offset else "wb") as file:
            file.seek(self.offset)
            file.write(self.data)


def list_files(directory: Path, parts: Iterable[str]) -> Iterator[Path]:
    """Yield restic's finished files. Each part is listed only when its turn has come."""
    for part in parts:
        for path in (directory / part, *sorted((directory / part).rglob("*"))):
            if re.match(PIECE_PATH, path.relative_to(directory).as_posix()) and path.is_file():
                yield path


def read_pieces(directory: Path, paths: Iterable[Path]) -> Iterator[FilePiece]:
    """Yield the pieces of files below a directory. An empty file has one piece."""
    for path in paths:
        with path.open("rb") as file:
            for offset in range(0, max(path.stat().st_size, 1), PIECE_SIZE):
                name = path.relative_to(directory).as_posix()
                yield FilePiece(path=name, offset=offset, data=file.read(PIECE_SIZE))


class SourceContents(Struct, frozen=True, kw_only=True):
    """What a host finds in a source. With `needs_key`, it has backups that it cannot open.

    `names` are those that the last backup records for its data, the present one first.
    `fleet_services` are the services that the fleet had when it made that backup.
    """

    catalog: Catalog = Catalog()
    repository_id: str = ""  # It is the same on all hosts that share a directory.
    needs_key: bool = False
    names: tuple[FormerName, ...] = ()
    fleet_services: tuple[str, ...] = ()


class ListSource(Request[SourceContents], tag="data source", kw_only=True):
    required_role = OperatorRole.OPERATE
    source: BackupSource
    reads_names: bool = False  # This works only for a source at a backup location.


class ExportExtract(Request[None], tag="data extract", kw_only=True):
    """Stream the pieces of an extract for `wish`, encrypted with `key`. This needs the socket."""

    wish: Stage
    key: str


class RepositoryFacts(Struct, frozen=True, kw_only=True):
    state: BackupState
    key: str


class DescribeRepository(Request[RepositoryFacts], tag="data repository", kw_only=True):
    """Return the state and the key of a service's backups. This needs the control socket."""

    service: str
    source: BackupSource | None = None  # It replaces the service's own backups, and has no state.


class ExportRepository(Request[None], tag="data export", kw_only=True):
    """Stream the pieces of a service's backups. This needs the control socket."""

    service: str
    source: BackupSource | None = None  # It replaces the service's own backups.
    is_log: bool = False  # Whether to stream the archive of PostgreSQL's log instead.


class ReceivePiece(Request[None], tag="data receive", kw_only=True):
    required_role = OperatorRole.ADMINISTER
    transfer: TransferName
    piece: FilePiece


class DiscardTransfer(Request[None], tag="data discard", kw_only=True):
    required_role = OperatorRole.ADMINISTER
    transfer: TransferName


class AdoptTransfer(Request[None], tag="data adopt", kw_only=True):
    """Add a transfer to a service's backups in a directory. This needs the control socket."""

    transfer: TransferName
    service: str
    place: str
    key: str
