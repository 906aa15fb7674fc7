"""The `stead restore` command for the services of a fleet.

The command chooses a host and a source for each service, and asks the host what it would restore.
After the confirmation, stead/apply/restoring.py sends the requests. If the release of that time is
restored too, they are a step of the apply that returns to its revision, as in `stead rollback`.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import click
from msgspec.structs import replace

from stead.apply.confirmation import has_terminal
from stead.apply.restoring import run_restore
from stead.apply.ring import Ring
from stead.cli.fleet import routing
from stead.cli.fleet.backup import (
    choose_host,
    choose_services,
    fetch_catalogs,
    get_status,
    has_separate_data,
    list_reachable_hosts,
)
from stead.cli.fleet.restore_sources import (
    SourceOptions,
    Wish,
    choose_receiving_service,
    open_source,
    read_other_environment,
    source_options,
)
from stead.files.destination import choose_destination, read_fleet
from stead.files.fleet_file import FleetFile
from stead.hosts import running_jobs
from stead.hosts.confirmation import confirm_plan
from stead.hosts.options import yes_option
from stead.hosts.restore_time import parse_at
from stead.plan import restore_plan
from stead.plan.restore_plan import RestorePart, RestorePlan
from stead.plan.ring_state import RingState
from steadlib.cli import declare
from steadlib.cli.console import say, show_json
from steadlib.cli.options import json_option, root_option
from steadlib.errors import ConflictError, NotFoundError, SteadError, UsageError
from steadlib.messages import to_plain
from supervisor.base import clock
from supervisor.fleet.core.status_types import FleetRevision
from supervisor.fleet.data.messages import BackUpService, RestoreService
from supervisor.model.backups.backup_state import HOST_PLACE
from supervisor.model.backups.moments import LATEST
from supervisor.model.backups.tasks import RestorePoint
from supervisor.model.backups.undo_ids import is_undo_id
lazy from stead.cli.fleet.applying import apply_at
lazy from stead.cli.fleet.rollback import prepare_return


@declare.command(
    "fleet restore", "Restore the services' data from backups", scope="ring", affects_others=True
)
@click.argument("backup_id", required=False, default="", metavar="[ID]")
@click.option(
    "--service",
    "names",
    multiple=True,
    metavar="SERVICE",
    help="A service whose data is replaced; may be repeated [default: the only one that has data, "
    "or, without an ID, all of them with --from-env, --before-release or --with-release].",
)
@click.option(
    "--host",
    "hostname",
    metavar="HOST",
    help="The host whose data is replaced, if each host of the service has its own "
    "[default: the host that has made the backup ID].",
)
@click.option(
    "--at",
    metavar="TIME|latest",
    help="Restore PostgreSQL and files to this moment, and other databases to the last backup "
    "before it. "
    "Examples: 10m, 14:05 (UTC), '14:05 Europe/Berlin'.",
)
@click.option(
    "--before-release",
    metavar="N|failed",
    help="Return the data, releases and settings to just before a revision in `stead releases`, "
    "or the last failed one. With --from-env, restore only that environment's data.",
)
@click.option(
    "--with-release",
    is_flag=True,
    help="Also return to the releases, settings and secrets of the restored moment.",
)
@click.option(
    "--partial",
    is_flag=True,
    help="Continue even if some of the data, such as an index, cannot be restored.",
)
@click.option("--force", is_flag=True, help="Keep the restored data even if the application fails.")
@source_options
@running_jobs.wait_option
@root_option
@yes_option
@json_option
def restore(
    backup_id: str,
    names: tuple[str, ...],
    hostname: str | None,
    at: str | None,
    before_release: str | None,
    from_env: str | None,
    from_directory: Path | None,
    from_service: str | None,
    wait_s: float,
    root: str | None,
    *,
    with_release: bool,
    partial: bool,
    force: bool,
    yes: bool,
    as_json: bool,
) -> int:
    """Replace the services' data with their newest backups, the backup ID, or those of a moment.

    The backups are loaded and verified first. Then the services that use the data finish their work
    and stop until it is back, and run their release hooks again. If the application fails with the
    restored data, everything returns to its former state. The replaced data is kept on its host,
    and the command prints an ID with which a further restore brings it back.
    To rebuild a fleet on new hosts, run `stead apply` instead.

    Beside fleet.toml, you can also run this command as `stead restore`.

    \b
    Examples:
      stead restore --service db --service uploads --at '14:05 Europe/Berlin'
      stead restore --service uploads 3f9c0a12
      stead restore --before-release 12
      stead restore --env staging --from-env production --at 1h
    """
    sources = SourceOptions(environment=from_env, directory=from_directory, service=from_service)
    check_options(backup_id, at, before_release, sources, with_release=with_release)
    moment = None if at is None else parse_at(at, clock.wall())
    ring = Ring.choose(root)
    state = ring.fetch_state()
    if before_release is not None:
        deployment = restore_plan.find_deployment(read_history(state, sources), before_release)
        moment = restore_plan.get_moment_before(deployment)
        with_release = from_env is None
    wants_all = bool(from_env or with_release) and not (backup_id or from_service)
    is_undo = is_undo_id(backup_id)
    needs_backups = not (sources.is_given or is_undo)
    services = choose_restored_services(
        state, names, needs_backups=needs_backups, wants_all=wants_all, has_id=bool(backup_id)
    )
    if len(services) > 1 and (backup_id or from_service) and not is_undo:
        subject = "a backup's ID" if backup_id else "--from-service"
        raise UsageError(subject, "applies to one service", next="name one, or use --at")
    template = RestoreService(
        service="",
        backup_id=backup_id,
        at=None if moment == LATEST else moment,
        is_latest=moment == LATEST,
        allows_differences=partial,
        job_wait_s=wait_s,
        may_return=not force,
    )
    with ExitStack() as cleanup:
        chooser, parts = PartChooser(ring, state, sources, cleanup), []
        for name in services:
            is_meant = len(services) == 1 or has_separate_data(state, name)
            request = replace(template, service=name)
            parts.append(chooser.choose(request, hostname if is_meant else None))
        plan = restore_plan.plan_restore(parts, state.fleet.declaration)
        if with_release:
            restored_at = max(part.point.at for part in parts) if moment is None else moment
            revision = restore_plan.find_revision_at(state.fleet.history, restored_at)
            chooser.back_up_replaced_files()
            return restore_with_revision(state, plan, revision, root, yes=yes, as_json=as_json)
        confirm_plan([f"{line}: {line.reason}" for line in plan.lines], yes=yes)
        chooser.back_up_replaced_files()
        points = run_restore(ring, plan)
    if as_json:
        rows = [{"service": name, **to_plain(point)} for name, point in points.items()]
        show_json(rows[0] | {"services": rows})
    return 0


def check_options(
    backup_id: str,
    at: str | None,
    before_release: str | None,
    sources: SourceOptions,
    *,
    with_release: bool,
) -> None:
    choices = {"a backup's ID": backup_id, "--at": at, "--before-release": before_release}
    if len(given := [name for name, value in choices.items() if value]) > 1:
        raise UsageError(given[1], f"cannot be combined with {given[0]}", next="omit one of them")
    if with_release and sources.environment is not None:
        advice = "omit it; the environment keeps its own releases, and runs their migrations"
        raise UsageError("--with-release", "cannot be combined with --from-env", next=advice)
    if is_undo_id(backup_id) and (with_release or sources.is_given):
        advice = "omit --with-release, --from, --from-env and --from-service"
        raise UsageError(backup_id, "only names data that a restore has replaced", next=advice)


def read_history(state: RingState, sources: SourceOptions) -> list[FleetRevision]:
    """Return the revisions of the environment from which the data comes."""
    if sources.environment is None:
        return list(state.fleet.history)
    other = read_other_environment(state, sources.environment)
    return list(routing.fetch_fleet_state(other).history)


class PartChooser:
    """What a command needs to choose each service's host and data."""

    def __init__(
        self,
        ring: Ring,
        state: RingState,
        sources: SourceOptions,
        cleanup: ExitStack,
    ) -> None:
        self._ring, self._state, self._sources = ring, state, sources
        self._cleanup = cleanup
        self._unsaved: list[Wish] = []

    def choose(self, request: RestoreService, hostname: str | None) -> RestorePart:
        if is_undo_id(request.backup_id):
            return self._find_replaced_data(request, hostname)
        ring, state, name = self._ring, self._state, request.service
        own_id = "" if self._sources.is_given else request.backup_id
        host = choose_restoring_host(ring, state, name, own_id, hostname)
        wish = Wish(
            service=name,
            host=host,
            backup_id=request.backup_id,
            at=LATEST if request.is_latest else request.at,
            allows_differences=request.allows_differences,
        )
        request, point = self._preview(request, wish)
        if self._needs_backup_first(wish, point):
            if point.missing_until and not point.later_backup_id:  # The plan depends on it.
                self._back_up(name, host)
                request, point = self._preview(request, wish)
            else:
                self._unsaved.append(wish)
        if wish.at is None:  # A newer backup may be made while the operator is reading.
            request = replace(request, backup_id=point.backup_id)
        return self._build_part(host, request, point)

    def back_up_replaced_files(self) -> None:
        """Make the other backups. They come late, because each becomes its service's newest."""
        for wish in self._unsaved:
            self._back_up(wish.service, wish.host)

    def _find_replaced_data(self, request: RestoreService, hostname: str | None) -> RestorePart:
        """Return the part on the host that keeps the data, which may no longer be the leader."""
        ring, state, name = self._ring, self._state, request.service
        if hostname is None:
            hosts = list_reachable_hosts(state, name)
        else:
            hosts = [choose_restoring_host(ring, state, name, "", hostname)]
        cause = f"was not found on {hostname or f'any reachable host of {name}'}"
        for host in hosts:
            try:
                point = ring.send_to(host, replace(request, dry_run=True))
            except NotFoundError as error:
                cause += f"; {state.name_members([host])[0]}: {error}"
            else:
                return self._build_part(host, request, point)
        raise NotFoundError(
            request.backup_id,
            cause,
            next="start the host that was restored, or choose a backup from stead backup --list",
        )

    def _build_part(self, host: str, request: RestoreService, point: RestorePoint) -> RestorePart:
        subject = request.service
        if has_separate_data(self._state, request.service):
            subject += f" on {self._state.name_members([host])[0]}"
        return RestorePart(host=host, request=request, subject=subject, point=point)

    def _preview(self, request: RestoreService, wish: Wish) -> tuple[RestoreService, RestorePoint]:
        """Return the request with its source, and the data that it would restore."""
        opening = open_source(self._ring, self._state, wish, self._sources)
        request = replace(request, source=self._cleanup.enter_context(opening))
        return request, self._ring.send_to(wish.host, replace(request, dry_run=True))

    def _needs_backup_first(self, wish: Wish, point: RestorePoint) -> bool:
        """Return whether a restore replaces files that no backup may have yet.

        Its own moment may need them, and so does a later one if this one proves to be too early.
        Without a moment or an ID, the new backup would become the chosen one.
        """
        status = get_status(self._state, wish.service)
        is_own = self._sources in (SourceOptions(), SourceOptions(service=wish.service))
        is_specific = wish.at not in (None, LATEST) or bool(wish.backup_id)
        return is_own and is_specific and bool(point.files_at) and not status.emptied_on

    def _back_up(self, service: str, restoring_host: str) -> None:
        is_separate = has_separate_data(self._state, service)
        say(f"backing up {service}, to keep the files that were written since its last backup")
        try:
            host = restoring_host if is_separate else choose_host(self._state, service)
            self._ring.send_to(host, BackUpService(service=service, may_expire=False))
        except SteadError as error:  # The plan names the files that are missing then.
            say(f"the backup has failed: {error}")


def restore_with_revision(
    state: RingState,
    plan: RestorePlan,
    revision: FleetRevision,
    root: str | None,
    *,
    yes: bool,
    as_json: bool,
) -> int:
    selector = routing.get_selector()
    present = read_fleet(selector)
    routing.require_same_ring(present, state.fleet)
    fleet, options = prepare_return(present, selector.file, state.fleet, revision)
    for name in (part.request.service for part in (plan.lead, *plan.followers)):
        if list_service_hosts(fleet, name) != list_service_hosts(present, name):
            raise ConflictError(
                f"service {name}",
                f"has been added, renamed or moved since revision {revision.revision}",
                next=f"run stead rollback {revision.revision}, and then restore the data with --at",
            )
    running = restore_plan.find_revision_at(state.fleet.history, LATEST)
    if running.revision != revision.revision:
        plan = replace(plan, former_revision=running.revision)
    can_prompt = has_terminal() and not as_json
    options = replace(
        options, root=root, restore=plan, yes=yes, can_prompt=can_prompt, as_json=as_json
    )
    return apply_at(choose_destination(fleet), fleet, options)


def list_service_hosts(fleet: FleetFile, name: str) -> set[str] | None:
    """Return a service's listed hosts and its AWS roles, or None if the file lacks the service."""
    if name not in fleet.services:
        return None
    roles = fleet.services[name].roles
    return {*fleet.list_hosts(roles), *set(roles).intersection(fleet.aws_roles)}


def choose_restoring_host(
    ring: Ring, state: RingState, service: str, backup_id: str, hostname: str | None
) -> str:
    """Return the named host, or the one that has the backup, or else the one that makes backups."""
    hosts = {state.name_members([host])[0]: host for host in list_reachable_hosts(state, service)}
    advice = f"add --host with one of {', '.join(sorted(hosts))}"
    if hostname is not None:
        if hostname not in hosts:
            raise NotFoundError(hostname, f"is not a reachable host of {service}", next=advice)
        return hosts[hostname]
    is_separate = has_separate_data(state, service)
    if backup_id and (is_separate or get_status(state, service).place == HOST_PLACE):
        for host, catalog in fetch_catalogs(ring, state, service).items():
            rows = [row for row in catalog.backups if row.id.startswith(backup_id)]
            if any(row.is_own or not is_separate for row in rows):
                return host
    if is_separate:
        raise ConflictError(service, "has other data on each host", next=advice)
    return choose_host(state, service)


def choose_restored_services(
    state: RingState, names: Sequence[str], *, needs_backups: bool, wants_all: bool, has_id: bool
) -> list[str]:
    """Return the named services, or else those that have data, if that is what the user means."""
    with_data = [item.service for item in state.fleet.data if item.has_data]
    if not needs_backups:
        chosen = dict.fromkeys(names or (with_data if wants_all else ()))
        receivers = [choose_receiving_service(state, name) for name in chosen]
        return receivers or [choose_receiving_service(state, None)]
    services = choose_services(state, names)
    candidates = services if names else [name for name in services if name in with_data]
    if names or len(candidates) == 1 or (candidates and wants_all):
        return candidates
    if has_id:
        advice = f"add --service with the one whose backup it is: {', '.join(services)}"
        raise UsageError("a backup's ID", "applies to one service", next=advice)
    cause = f"needs one or more of the services: {', '.join(candidates or services)}"
    options = " ".join(f"--service {name}" for name in candidates or services[:1])
    raise UsageError("this command", cause, next=f"add {options}, or only some of them")
