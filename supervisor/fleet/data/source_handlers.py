"""Handle the requests that read the backups of any service, and pass them to another host.

A *source* is a repository as this host sees it. If the restoring host cannot read it, the command
has a host *export* it, and sends the *pieces* of its files on. On both hosts, they are in a
temporary directory, the *transfer*. All of those files are encrypted, with a key that only the
requests have.

A source's *place* is its backup location, or HOST_PLACE for the backups on a host's own disk. Its
*access* has the credentials for a bucket or an SFTP server.
"""

from __future__ import annotations

import asyncio
import fcntl
import json
import secrets
import shutil
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from steadlib.errors import DeniedError, FormatError, NotFoundError, UnavailableError
from steadlib.files import make_dirs, translate_os_errors
from steadlib.messages import from_plain, to_plain
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.log_catalog import LOG_SUFFIX
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.fleet.core.declaration import FormerName
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.service_backup_record import ServiceRecord
from supervisor.fleet.data.backup_scheduler import read_location
from supervisor.fleet.data.keeper import DataKeeper
from supervisor.fleet.data.source_messages import (
    AdoptTransfer,
    DescribeRepository,
    DiscardTransfer,
    ExportExtract,
    ExportRepository,
    ListSource,
    ReceivePiece,
    RepositoryFacts,
    SourceContents,
    list_files,
    read_pieces,
)
from supervisor.fleet.data.worker_tasks import run_task
from supervisor.fleet.data.written_stores import read_repository_id
from supervisor.model.backups.backup_location import BackupPlace
from supervisor.model.backups.backup_state import (
    DAY_S,
    HOST_KEY_FILE,
    HOST_PLACE,
    LOCK_FILE,
    STATE_FILE,
    BackupState,
)
from supervisor.model.backups.source_paths import (
    REPOSITORY_PARTS,
    get_transfers_dir,
    locate_repository,
)
from supervisor.model.backups.tasks import (
    BackupSource,
    Catalog,
    Extract,
    ListBackups,
    Location,
    MergeBackups,
    ReadNewestBackup,
    get_private_dir,
)
from supervisor.model.spec.spec import validate_service_name

ABANDONED_AFTER_S: Final = DAY_S  # A killed command leaves its transfer behind.
LOCK_POLL_S: Final = 0.5


def read_own_access(host: Host, place: str) -> str:
    """Return this host's access to the backup location of one of the owners."""
    declared = (item.backups for item in host.parts[DataKeeper].list_declarations())
    for backups in (backups for backups in declared if backups.place == place):
        for service in backups.services:
            with suppress(UnavailableError):
                return read_location(host, backups, service).access
    raise NotFoundError(host.sys.hostname, f"has no access to {place or 'a backup location'}")


def complete_source(host: Host, source: BackupSource) -> BackupSource:
    """Add this host's own key and access to a source that lacks them."""
    validate_service_name(source.service)
    if source.transfer or source.place == HOST_PLACE:
        return source
    backups = host.parts[DataKeeper].read_declaration(source.service).backups
    if not source.key:
        if source.place != backups.place or source.service not in backups.services:
            cause = f"cannot be read on {host.sys.hostname}"
            raise UnavailableError(f"the backup key of {source.service}", cause)
        source = replace(source, key=read_location(host, backups, source.service).key)
    if BackupPlace.parse(source.place).kind != "folder" and not source.access:
        source = replace(source, access=read_own_access(host, backups.place))
    return source


def include_last_commits(host: Host, task: ListBackups, place: str) -> ListBackups:
    """Let a listing first save the log of a project's PostgreSQL, whose archive lags behind."""
    keeper, name = host.parts[DataKeeper], task.service
    view, service = keeper.read_view(name), host.services.get(name)
    if service is None or view.declaration.owner == FLEET_FILE or place != view.backup_place:
        return task
    backups = keeper.find(name).backups
    if not backups.is_responsible or (login := backups.find_archive_login(view, service)) is None:
        return task
    location = read_location(host, view.declaration.backups, name)
    return replace(task, kind="postgresql", location=location, login=login)


@handler()
async def list_source(host: Host, request: ListSource, _: ProgressCallback) -> SourceContents:
    source, name = request.source, validate_service_name(request.source.service)
    declaration = host.parts[DataKeeper].read_declaration(name)
    own_places = (
        HOST_PLACE,
        declaration.backups.place,
        *filter(None, [declaration.project_backups.place]),
    )
    if not request.is_privileged and (source.place not in own_places or source.access):
        raise DeniedError(source.place, "is another location, which only administrators may read")
    address = locate_repository(host.root, source)
    is_directory = address.startswith("/")
    has_made_backups = get_private_dir(host.root, name).exists()
    if source.place == HOST_PLACE and not has_made_backups:
        return SourceContents()
    repository_id = read_repository_id(address) if is_directory else ""
    try:
        source = complete_source(host, source)
    except UnavailableError:
        # This asks the command to repeat the request with the operator's key. A directory needs
        # that only if this host has written backups there; a shared one is read on another host.
        needs_key = not is_directory or (has_made_backups and bool(repository_id))
        return SourceContents(repository_id=repository_id, needs_key=needs_key)
    task = include_last_commits(host, ListBackups(service=name, source=source), source.place)
    catalog = await run_task(host, task)
    contents = SourceContents(catalog=catalog, repository_id=repository_id)
    if request.reads_names and (record := await _read_record(host, source, catalog)) is not None:
        names = (FormerName(source.service, since=record.named_at), *record.former_names)
        return replace(contents, names=names, fleet_services=record.fleet_services)
    return contents


async def _read_record(host: Host, source: BackupSource, catalog: Catalog) -> ServiceRecord | None:
    """Return the record in the last backup, or None if that cannot be read."""
    if not catalog.backups or source.transfer or source.place == HOST_PLACE:
        return None
    location = Location(place=source.place, key=source.key, access=source.access or "{}")
    task = ReadNewestBackup(service=source.service, location=location, dry_run=True)
    try:
        newest = await run_task(host, task)
    except NotFoundError, UnavailableError:
        return None
    if newest is None or newest.at < max(row.at for row in catalog.backups):
        return None
    return from_plain(newest.group.record, ServiceRecord, thing="the record of a backup")


@handler()
async def export_extract(
    host: Host, request: ExportExtract, say: ProgressCallback
) -> AsyncGenerator[object]:
    if request.wish.source is None:
        raise FormatError("the request", "names no source")
    wish = replace(request.wish, source=complete_source(host, request.wish.source))
    task = Extract(service=wish.service, wish=wish, transfer=secrets.token_hex(8), key=request.key)
    directory = get_transfers_dir(host.root) / task.transfer

    async def stream() -> AsyncGenerator[object]:
        _remove_abandoned(host)
        try:
            await run_task(host, task, say)
            with translate_os_errors(directory):
                for piece in read_pieces(directory, list_files(directory, [""])):
                    yield to_plain(piece)
        finally:
            shutil.rmtree(directory, ignore_errors=True)

    return stream()


def _get_exported_source(host: Host, name: str, source: BackupSource | None) -> BackupSource:
    """Return the given source or else the service's own, which must be a directory."""
    if source is None:
        place = host.parts[DataKeeper].read_view(validate_service_name(name)).backup_place
        source = BackupSource(service=name, place=place)
    validate_service_name(source.service)
    if not source.place or not locate_repository(host.root, source).startswith("/"):
        raise NotFoundError(f"service {name}", f"has no backups on {host.sys.hostname}")
    return source


@handler()
async def describe_repository(
    host: Host, request: DescribeRepository, _: ProgressCallback
) -> RepositoryFacts:
    source = complete_source(host, _get_exported_source(host, request.service, request.source))
    directory = get_private_dir(host.root, source.service)
    with translate_os_errors(directory):
        state = BackupState(place=source.place)
        if request.source is None:
            state = BackupState.from_wire(json.loads((directory / STATE_FILE).read_bytes()))
        key = source.key or (directory / HOST_KEY_FILE).read_text()
    return RepositoryFacts(state=state, key=key)


@handler()
async def export_repository(
    host: Host, request: ExportRepository, _: ProgressCallback
) -> AsyncGenerator[object]:
    source = _get_exported_source(host, request.service, request.source)
    directory = Path(locate_repository(host.root, source) + (LOG_SUFFIX if request.is_log else ""))

    async def stream() -> AsyncGenerator[object]:
        with translate_os_errors(directory):
            async with _hold_backups(get_private_dir(host.root, source.service)):
                for piece in read_pieces(directory, list_files(directory, REPOSITORY_PARTS)):
                    yield to_plain(piece)

    return stream()


@asynccontextmanager
async def _hold_backups(private_dir: Path) -> AsyncGenerator[None]:
    """Hold the workers' lock, so that no cleanup deletes a file that has yet to be sent."""
    if not await asyncio.to_thread(private_dir.is_dir):  # This host has never made such backups.
        yield
        return
    with (private_dir / LOCK_FILE).open("w") as file:
        while True:
            with suppress(BlockingIOError):
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            await asyncio.sleep(LOCK_POLL_S)
        yield


@handler()
async def receive_piece(host: Host, request: ReceivePiece, _: ProgressCallback) -> None:
    directory = get_transfers_dir(host.root) / request.transfer
    with translate_os_errors(directory):
        if not directory.exists():
            _remove_abandoned(host)
            make_dirs(directory, mode=0o700)
        DiskGuard(directory, is_strict=True).check()
        request.piece.write(directory)


@handler()
async def adopt_transfer(host: Host, request: AdoptTransfer, _: ProgressCallback) -> None:
    name = validate_service_name(request.service)
    if BackupPlace.parse(request.place).kind != "folder":
        raise FormatError(request.place, "is not a directory")
    transfer = BackupSource(service=name, transfer=request.transfer, key=request.key)
    source = locate_repository(host.root, transfer)
    target = locate_repository(host.root, BackupSource(service=name, place=request.place))
    with translate_os_errors(Path(target)):
        has_backups = await asyncio.to_thread(Path(source).exists)  # It may have only the log.
        target_id = await asyncio.to_thread(read_repository_id, target)
        if has_backups and target_id:
            await run_task(host, MergeBackups(service=name, source=transfer, place=request.place))
        else:
            await asyncio.to_thread(_move_repository, Path(source), Path(target))
        # The entries of a log archive refer to each other's IDs, which a merge would change.
        log_paths = Path(source + LOG_SUFFIX), Path(target + LOG_SUFFIX)
        await asyncio.to_thread(_move_repository, *log_paths)


def _move_repository(source: Path, target: Path) -> None:
    """Move a repository if it exists. It appears only once it is complete, on any file system."""
    if not source.exists():
        return
    make_dirs(target.parent, mode=0o700)
    incomplete = target.with_name(f".{target.name}.incomplete")
    shutil.rmtree(incomplete, ignore_errors=True)
    shutil.move(source, incomplete)
    if target.exists():
        stamp = clock.format_timestamp(clock.wall()).replace(":", "")
        target.rename(target.with_name(f"{target.name}.until-{stamp}"))
    incomplete.rename(target)


@handler()
async def discard_transfer(host: Host, request: DiscardTransfer, _: ProgressCallback) -> None:
    shutil.rmtree(get_transfers_dir(host.root) / request.transfer, ignore_errors=True)


def _remove_abandoned(host: Host) -> None:
    for path in get_transfers_dir(host.root).glob("*"):
        with suppress(OSError):
            if clock.wall() - path.stat().st_mtime > ABANDONED_AFTER_S:
                shutil.rmtree(path)
