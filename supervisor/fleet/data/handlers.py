"""Handle the requests that back up a service's data, or accept it as it is.

The *keeper* is the component that looks after all data on this host, and a *view* is what the ring
says about one service's data.
"""

from __future__ import annotations

import asyncio
from math import inf
from typing import Final

from msgspec.structs import replace

from steadlib.errors import ConflictError, NotFoundError
from supervisor.api.commands.configuration.config import format_author
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.services.svc_lookup import build_unknown_service_error
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.fleet.core.data_reports import (
    FIRST_GENERATION,
    DataStatus,
    HeldCopy,
    RecoveryChoice,
)
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.data import checkpoints
from supervisor.fleet.data.backup_scheduler import read_location
from supervisor.fleet.data.keeper import DataKeeper
from supervisor.fleet.data.messages import (
    AcceptData,
    AwaitBackupCopies,
    BackUpElsewhere,
    BackUpService,
    ChooseRecovery,
    GetProjectLocation,
    InspectBackups,
    ListServiceBackups,
    ReadBackupSettings,
    SurveyCopySpace,
)
from supervisor.fleet.data.ring_view import RingView
from supervisor.fleet.data.source_handlers import (
    complete_source,
    include_last_commits,
    read_own_access,
)
from supervisor.fleet.data.worker_tasks import run_task
from supervisor.model.backups.tasks import (
    BackupContents,
    BackupSource,
    Catalog,
    CopySpace,
    ListBackups,
    Location,
    MeasureCopySpace,
    NewestBackup,
    PreviewStage,
    ReadNewestBackup,
    ReadSettings,
    RestorePoint,
    Stage,
)
from supervisor.model.spec.spec import validate_service_name
from supervisor.service.instance import Service

COPY_POLL_S: Final = 0.25


def require_service(host: Host, name: str) -> Service:
    if (service := host.services.get(name)) is None:
        raise build_unknown_service_error(host, name)
    return service


def require_backups(host: Host, name: str) -> RingView:
    view = host.parts[DataKeeper].read_view(name)
    if not view.backup_place:
        raise NotFoundError(f"service {name}", "is not backed up", next="stead fleet status")
    return view


def require_writer(host: Host, name: str) -> tuple[RingView, Service]:
    """Return the view and the service, or raise an error unless this host makes its backups."""
    keeper = host.parts[DataKeeper]
    keeper.step()  # This notices a service's first file.
    view, service = require_backups(host, name), require_service(host, name)
    if not keeper.find(name).backups.is_writer:
        cause = f"is not backed up by {host.sys.hostname}, which does not serve or does not lead"
        raise ConflictError(name, cause, next="stead fleet status")
    return view, service


@handler()
async def back_up(host: Host, request: BackUpService, say: ProgressCallback) -> DataStatus:
    keeper, name = host.parts[DataKeeper], request.service
    view, service = require_writer(host, name)
    try:
        await keeper.find(name).backups.back_up_now(
            view, service, say, test=request.test, may_expire=request.may_expire
        )
    finally:
        keeper.step()
    return keeper.build_status(name)


@handler()
async def back_up_elsewhere(host: Host, request: BackUpElsewhere, say: ProgressCallback) -> None:
    keeper, name = host.parts[DataKeeper], request.service
    view, service = require_writer(host, name)
    try:
        await keeper.find(name).backups.back_up_elsewhere(view, service, request.location, say)
    finally:
        keeper.step()


@handler()
async def await_copies(
    host: Host, request: AwaitBackupCopies, _: ProgressCallback
) -> dict[str, str]:
    deadline = clock.now() + request.wait_s
    while True:
        copies = require_backups(host, request.service).read_copies()
        wanted = {member_id: copies.get(member_id, HeldCopy()) for member_id in request.hosts}
        behind = {
            key: copy.problem for key, copy in wanted.items() if copy.followed < request.saved
        }
        if not behind or clock.now() >= deadline:
            return behind
        await asyncio.sleep(COPY_POLL_S)


@handler()
async def survey_copy_space(host: Host, request: SurveyCopySpace, _: ProgressCallback) -> CopySpace:
    names = list(map(validate_service_name, request.services))
    # A share may hang, and its files need no room on this host.
    local = [name for name in names if not host.parts[DataKeeper].is_shared(name)]
    task = MeasureCopySpace(service=min(names, default=""), services=local, place=request.place)
    return await run_task(host, task)


@handler()
async def list_backups(host: Host, request: ListServiceBackups, _: ProgressCallback) -> Catalog:
    view = require_backups(host, request.service)
    location = read_location(host, view.declaration.backups, request.service)
    owner = checkpoints.read_current(view).owner
    task = ListBackups(service=request.service, location=location, owner=owner)
    return await run_task(host, include_last_commits(host, task, location.place))


@handler()
async def accept_data(host: Host, request: AcceptData, _: ProgressCallback) -> str:
    keeper, name = host.parts[DataKeeper], validate_service_name(request.service)
    if not (origin := keeper.undeclared.accept(name)):
        service = require_service(host, name)
        origin = keeper.find(keeper.find_name(service) or service.name).accept(
            request.newer_generation
        )
    author = format_author(host, request)
    host.journal.write("service", name, f"the data was {origin}", by=author)
    return origin


@handler()
async def inspect_backups(
    host: Host, request: InspectBackups, _: ProgressCallback
) -> NewestBackup | None:
    name, location = validate_service_name(request.service), request.location
    location = replace(location, access=location.access or read_own_access(host, location.place))
    task = ReadNewestBackup(
        service=name, location=location, dry_run=request.dry_run, may_create=request.may_create
    )
    return await run_task(host, task)


@handler()
async def choose_recovery(host: Host, request: ChooseRecovery, _: ProgressCallback) -> RestorePoint:
    name, location = validate_service_name(request.service), request.location
    source = BackupSource(
        service=name, place=location.place, key=location.key, access=location.access
    )
    is_latest = not request.backup_id and request.at is None
    view = host.parts[DataKeeper].read_view(name)
    generation = (view.known or FIRST_GENERATION).number
    task = Stage(
        service=name,
        kind=request.kind,
        backup_id=request.backup_id,
        at=inf if is_latest else request.at,
        allows_differences=request.allows_differences,
        dry_run=True,
        source=complete_source(host, source),
        lost_generation=generation,
    )
    if (point := await run_task(host, PreviewStage(service=name, wish=task))) is None:
        raise NotFoundError(name, "has no backup", next="stead backup --list")
    if not request.dry_run:
        choice = RecoveryChoice(
            generation=generation,
            backup_id=request.backup_id,
            at=request.at,
            allows_differences=request.allows_differences,
        )
        view.records.save(name, recovery=choice)
    return point


@handler()
async def get_project_location(
    host: Host, request: GetProjectLocation, _: ProgressCallback
) -> Location:
    declaration = require_backups(host, request.service).declaration
    if declaration.owner == FLEET_FILE:
        raise NotFoundError(f"service {request.service}", "belongs to no project")
    return read_location(host, declaration.backups, request.service)


@handler()
async def read_settings(
    host: Host, request: ReadBackupSettings, _: ProgressCallback
) -> BackupContents:
    name, source = request.service, request.source
    task = ReadSettings(service=validate_service_name(name), backup_id=request.backup_id)
    if source is not None:
        return await run_task(host, replace(task, source=complete_source(host, source)))
    location = read_location(host, require_backups(host, name).declaration.backups, name)
    return await run_task(host, replace(task, location=location))
