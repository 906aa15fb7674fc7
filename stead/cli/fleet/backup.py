"""The `stead backup` command for the services of a fleet.

The hosts make the backups themselves. This command chooses a host for each service,
and sends it the request. `state.fleet.data` has the status of each service's data: its
`backup_host`, and its `holders`, the hosts that have a copy.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Final

import click
from msgspec import Struct
from msgspec.structs import replace

from stead.apply.ring import Ring
from stead.cli.fleet.backup_copies import (
    CopyOrigin,
    download_combined_copy,
    download_copy,
    download_former_copy,
    find_copies,
    list_copied_services,
    require_export,
)
from stead.cli.fleet.backup_copy_wait import await_copies
from stead.cli.fleet.backup_stores import (
    Search,
    Store,
    StoreFinder,
    choose_catalog,
    choose_reader,
    estimate_times,
    find_fleet_key,
    limit_catalog,
    list_names,
)
from stead.cli.fleet.routing import get_selector
from stead.files.backup_and_data_settings import is_of_project, name_directory
from stead.files.destination import read_fleet
from stead.files.fleet_file import LOCAL_RING
from stead.plan import placement
from stead.plan.former_backups import find_former_backups
from stead.plan.host_backups import find_writers
from stead.plan.ring_state import RingState
from steadlib.cli import declare
from steadlib.cli.console import say, show_outcome, show_rows
from steadlib.cli.options import json_option, root_option
from steadlib.errors import (
    NotFoundError,
    SteadError,
    UnavailableError,
    UsageError,
    joined,
)
from steadlib.files import translate_os_errors
from steadlib.messages import to_plain
from steadlib.spelling import did_you_mean
from supervisor.base import clock
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.core.declaration import DeclaredData, FormerName
from supervisor.fleet.data.messages import (
    BackUpService,
    ListServiceBackups,
)
from supervisor.model.backups.backup_state import HOST_PLACE
from supervisor.model.backups.moments import describe_moment
from supervisor.model.backups.source_paths import is_on_hosts
from supervisor.model.backups.tasks import BackupSource, Catalog
from supervisor.model.lifecycle.order import stop_order
from supervisor.model.spec.spec import validate_service_name

COLUMNS: Final = ("service", "id", "at", "host", "generation", "complete", "test_passed")


class History(Struct, frozen=True, kw_only=True):
    """The backups of a service's data that have been found, and why others may be missing."""

    catalog: Catalog
    errors: list[SteadError]


def choose_services(state: RingState, names: Sequence[str]) -> list[str]:
    """Return the named services, or else all that are backed up."""
    backups = state.fleet.declaration.backups
    backed_up = sorted(
        {*backups.services, *(item.service for item in state.fleet.data if item.place)}
    )
    if backups.is_declined:
        advice = 'remove backup-at = "never" from the fleet file, and apply the file'
        raise NotFoundError("the fleet", "has no backups", next=advice)
    if not backed_up:
        cause = "has no backups, because no service has written to its data directory yet"
        raise NotFoundError("the fleet", cause, next="stead fleet status")
    for name in (name for name in names if name not in backed_up):
        raise NotFoundError(
            f"service {name}",
            f"is not backed up{did_you_mean(name, backed_up)}",
            next=f"name one of {', '.join(backed_up)}",
        )
    return list(dict.fromkeys(names)) or list(backed_up)


def get_status(state: RingState, service: str) -> DataStatus:
    statuses = (item for item in state.fleet.data if item.service == service)
    return next(statuses, DataStatus(service=service, has_data=False))


def choose_host(state: RingState, service: str) -> str:
    """Return the host that backs a service up, or else another one that should run it."""
    status = get_status(state, service)
    hosts = placement.place_services(state.fleet.declaration, state)[service]
    candidates = [status.backup_host, *sorted(hosts.intersection(status.holders)), *sorted(hosts)]
    for member_id in filter(state.is_reachable, candidates):
        return member_id
    advice = "start its host, or list a new one in the fleet file and apply that"
    raise UnavailableError(f"service {service}", "has no reachable host", next=advice)


def list_reachable_hosts(state: RingState, service: str) -> list[str]:
    hosts = placement.place_services(state.fleet.declaration, state)[service]
    return sorted(filter(state.is_reachable, hosts))


def list_unreachable_stores(state: RingState, service: str) -> list[str]:
    """Name the unreachable hosts that may have the newest backups, on which a restore depends."""
    declaration = state.fleet.declaration
    if service in declaration.backups.services and not is_on_hosts(declaration.backups.place):
        return []
    hosts = placement.place_services(declaration, state)[service]
    hosts = hosts.union(get_status(state, service).holders)
    return list(state.name_members(hosts - state.list_reachable()))


def has_separate_data(state: RingState, service: str) -> bool:
    is_declared = state.fleet.declaration.data.get(service, DeclaredData()).is_separate
    hosts = placement.place_services(state.fleet.declaration, state)[service]
    return len(hosts) > 1 and (is_declared or bool(get_status(state, service).separate_hosts))


def list_own_hosts(state: RingState, service: str, first_host: str = "") -> list[str]:
    """Return the present hosts to ask. A former leader may have earlier backups on its own disk."""
    others = list_reachable_hosts(state, service)
    if not has_separate_data(state, service):
        is_on_host = get_status(state, service).place == HOST_PLACE
        writers = find_writers(state, service, HOST_PLACE) if is_on_host else {}
        others = [host for host in others if host in writers]
    return list(dict.fromkeys([first_host or choose_host(state, service), *others]))


def fetch_catalog(ring: Ring, state: RingState, service: str, host: str) -> Catalog:
    catalog = ring.send_to(host, ListServiceBackups(service=service))
    return limit_catalog(catalog, list_names(state, service)[0])


def fetch_catalogs(
    ring: Ring, state: RingState, service: str, *, first_host: str = ""
) -> dict[str, Catalog]:
    """Return the catalogs of a service's present hosts."""
    hosts = list_own_hosts(state, service, first_host)
    return {host: fetch_catalog(ring, state, service, host) for host in hosts}


def search_other_stores(
    ring: Ring, state: RingState, service: str, own_hosts: Collection[str]
) -> Search:
    """Find all backups but the present ones of `own_hosts`. After an error, some are missing."""
    reader = choose_host(state, service) if own_hosts else choose_reader(state)
    finder = StoreFinder(ring, state, reader, reads_old_hosts=True)
    search = finder.find(list_names(state, service), own_hosts)
    copies = get_status(state, service).copies.values()
    if search.unreachable and any(copy.saved for copy in copies):
        hosts = ", ".join(state.name_members(search.unreachable))
        say(f"{hosts} cannot be reached, so the backups of {service} are those on the other hosts")
    elif search.unreachable:
        cause = f"may be on {', '.join(state.name_members(search.unreachable))}"
        error = UnavailableError(
            f"further backups of {service}",
            f"{cause}, which cannot be reached",
            next="start that host, or remove it with stead host remove HOST",
        )
        search.errors.insert(0, error)
    return search


def merge_catalogs(catalogs: Sequence[Catalog]) -> Catalog:
    if len(catalogs) == 1:
        return catalogs[0]
    rows = [row for catalog in catalogs for row in catalog.backups]
    # The host that has made a backup has the result of its test.
    rows.sort(key=lambda row: (row.is_own, row.test_passed is not None))
    by_id = {row.id: row for row in rows}
    # Hosts that read one archive see it end at different moments.
    ends = dict(sorted(item for catalog in catalogs for item in catalog.log_ranges))
    times = {key: at for catalog in catalogs for key, at in estimate_times(catalog).items()}
    backups = sorted(by_id.values(), key=lambda row: (times[row.id], row.at))
    return Catalog(backups=backups, log_ranges=list(ends.items()))


@declare.command("fleet backup", "Back up the fleet's services now", scope="ring")
@click.option(
    "--service",
    "names",
    multiple=True,
    metavar="SERVICE",
    help="Use only this service; may be repeated [default: all].",
)
@click.option(
    "--list", "lists", is_flag=True, help="List the existing backups instead of creating one."
)
@click.option(
    "--test",
    is_flag=True,
    help="Also run the weekly restore test now. The live data is not affected.",
)
@click.option(
    "--copy-to",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="DIR",
    help="Afterwards, download all backups, encrypted, to DIR/NAME.fleet on this machine.",
)
@click.option(
    "--from",
    "from_directory",
    type=click.Path(path_type=Path, file_okay=False, exists=True),
    metavar="DIR",
    help="With --list, read a directory created by --copy-to instead of asking the hosts.",
)
@root_option
@json_option
def backup(
    names: tuple[str, ...],
    copy_to: Path | None,
    from_directory: Path | None,
    root: str | None,
    *,
    lists: bool,
    test: bool,
    as_json: bool,
) -> None:
    """Back up each service's data, secrets and packages, as its host does every hour.

    Beside fleet.toml, you can also run this command as `stead backup`.

    Example:  stead backup --service db --test
    """
    if lists and copy_to is not None:
        raise UsageError("--copy-to", "cannot be combined with --list", next="omit one of them")
    if from_directory is not None:
        if not lists:
            raise UsageError("--from", "requires --list", next="add --list, or run stead restore")
        backup_name = read_fleet(get_selector()).name or LOCAL_RING
        show_catalogs(read_copied_catalogs(from_directory, backup_name, names), as_json=as_json)
        return
    ring = Ring.choose(root)
    state = ring.fetch_state()
    if lists:  # A service that has been removed may still have backups.
        services = list(dict.fromkeys(map(validate_service_name, names)))
        show_backups(ring, state, services or choose_services(state, ()), as_json=as_json)
        return
    services = choose_services(state, names)
    statuses = make_backups(ring, state, services, copy_to, test=test)
    place = state.fleet.declaration.backups.place
    outcome = f"saved to {place}" if place else "saved on the services' hosts"
    if copy_to is not None:
        outcome += f"; copied to {copy_to}"
    show_outcome({"place": place, "services": statuses}, outcome, as_json=as_json)


def make_backups(
    ring: Ring, state: RingState, services: Sequence[str], copy_to: Path | None, *, test: bool
) -> list[DataStatus]:
    """Back up and copy as many of the services as possible, and then raise any errors."""
    if copy_to is not None and not all(
        is_on_hosts(get_status(state, name).place) for name in services
    ):
        raise UsageError(
            "--copy-to",
            "requires backups that are stored in a directory on the hosts",
            next="omit --copy-to: the backups are already stored off the hosts",
        )
    # A database comes before its clients, so that each saved row finds its upload in the backup.
    specs = {name: item.parse() for name, item in state.fleet.declaration.services.items()}
    stop_numbers = {name: index for index, batch in enumerate(stop_order(specs)) for name in batch}
    statuses, errors = [], []
    for name in sorted(services, key=lambda name: -stop_numbers.get(name, 0)):
        try:
            request = BackUpService(service=name, test=test)
            hosts = get_status(state, name).separate_hosts or [choose_host(state, name)]
            replies = [ring.send_to(host, request) for host in hosts]
            statuses.append(replies[-1])
        except SteadError as error:  # The other services are still worth saving.
            errors.append(error)
        try:  # After a failure, the copy still gets the earlier backups, and loses none.
            if copy_to is not None:
                copy_backups(ring, state, name, copy_to)
        except SteadError as error:
            errors.append(error)
    if errors:
        raise joined(errors)
    await_copies(ring, state, statuses)
    return statuses


def copy_backups(ring: Ring, state: RingState, service: str, directory: Path) -> None:
    """Copy a service's backups, and then those under its former names and on former hosts."""
    names = list_names(state, service)
    origin = CopyOrigin(fleet=state.backup_name, service=service, since=names[0].since)
    target = directory / name_directory(origin.fleet) / service
    separate_hosts = get_status(state, service).separate_hosts
    if len(separate_hosts) < 2:
        paths = {choose_host(state, service): target}
    else:
        paths = {
            host: target.with_name(f"{service}@{state.members[host].target}")
            for host in separate_hosts
        }
    search = search_other_stores(ring, state, service, paths)
    errors = list[SteadError]()
    for host, path in paths.items():
        try:  # The other hosts' backups are still worth copying.
            require_export(ring, state.members[host], service)
            download_copy(ring, host, origin, path)
        except SteadError as error:
            errors.append(error)
    if is_of_project(origin.fleet):
        try:
            copy_combined_backups(ring, state, service, directory)
        except SteadError as error:
            errors.append(error)
    former = find_former_backups(state.fleet.declaration)
    of_project = [item for item in search.stores if former and item.source.place == former.place]
    if former is not None and is_on_hosts(former.place):
        try:
            copy_former_backups(state, of_project, former.backup_name, directory)
        except SteadError as error:
            errors.append(error)
    for store in (item for item in search.stores if item not in of_project):
        is_copied = store.host in paths and store.source.service == service
        is_copied = is_copied or is_only_copy(state, store)
        if is_on_hosts(store.source.place) and not is_copied:
            try:
                require_export(ring, state.members[store.host], store.source.service)
                download_former_copy(store, origin.fleet, target.parent)
            except SteadError as error:
                errors.append(error)
    if errors or search.errors:
        raise joined([*errors, *search.errors])


def copy_combined_backups(ring: Ring, state: RingState, service: str, directory: Path) -> None:
    host = choose_host(state, service)
    source = BackupSource(service=service, place=state.fleet.declaration.backups.place)
    catalog = fetch_catalog(ring, state, service, host)
    store = Store(ring=ring, host=host, source=source, catalog=catalog)
    download_combined_copy(store, state.backup_name, find_fleet_key(ring, state), directory)


def copy_former_backups(
    state: RingState, stores: Sequence[Store], project: str, directory: Path
) -> None:
    """Copy the backups of the project that a fleet has taken over, as its own command has done."""
    for service in sorted({store.source.service for store in stores}):
        candidates = [store for store in stores if store.source.service == service]
        store = candidates[choose_catalog([item.catalog for item in candidates], "", None) or 0]
        require_export(store.ring, state.members[store.host], service)
        if store.repository_id:
            origin = CopyOrigin(fleet=project, service=service)
            whole = replace(store.source, since=0.0, until=0.0)
            download_copy(store.ring, store.host, origin, directory / project / service, whole)
        download_combined_copy(store, project, store.source.key, directory)


def is_only_copy(state: RingState, store: Store) -> bool:
    """Return whether a store is on a copy host that has made none of these backups itself."""
    service = store.source.service
    is_writer = store.host in find_writers(state, service, store.source.place)
    return store.host in get_status(state, service).copies and not is_writer


def fetch_history(ring: Ring, state: RingState, service: str) -> History:
    """Return the backups of a service's data, also under its former names and on former hosts."""
    declaration, status = state.fleet.declaration, get_status(state, service)
    own_hosts, catalogs, errors = [], [], list[SteadError]()
    # A responding host with Stead 0.5.0 names no place.
    is_backed_up = status.place or service in declaration.backups.services
    if is_backed_up and service in declaration.services:
        has_host = state.is_reachable(status.backup_host) or list_reachable_hosts(state, service)
        own_hosts = list_own_hosts(state, service) if has_host else []
    for host in own_hosts:
        try:
            catalogs.append(fetch_catalog(ring, state, service, host))
        except SteadError as error:
            errors.append(error)
    search = search_other_stores(ring, state, service, own_hosts)
    catalogs += [store.catalog for store in search.stores]
    errors += search.errors
    for problem in sorted({catalog.problem for catalog in catalogs} - {""}):
        errors.append(UnavailableError(f"the earlier backups of {service}", f"fail: {problem}"))
    if not catalogs:
        if errors:
            raise joined(errors)
        choose_services(state, [service])  # This explains why the service has no backups.
    return History(catalog=merge_catalogs(catalogs), errors=errors)


def show_backups(ring: Ring, state: RingState, services: Sequence[str], *, as_json: bool) -> None:
    """Show the backups that can be read, and then raise an error if the list may be incomplete."""
    catalogs, errors = {}, []
    for name in services:
        try:
            history = fetch_history(ring, state, name)
        except SteadError as error:  # The other services' backups are still worth listing.
            errors.append(error)
        else:
            catalogs[name] = history.catalog
            errors += history.errors
    if not catalogs:
        raise joined(errors)
    show_catalogs(catalogs, as_json=as_json)
    if errors:
        raise joined(errors)


def read_copied_catalogs(
    directory: Path, backup_name: str, names: Sequence[str]
) -> dict[str, Catalog]:
    catalogs: dict[str, list[Catalog]] = {}
    with translate_os_errors(directory):
        services = list(map(validate_service_name, names))
        services = services or list_copied_services(directory, backup_name)
        for copy in find_copies(directory, backup_name, map(FormerName, services)):
            catalogs.setdefault(copy.origin.service, []).append(copy.read_catalog())
    if not catalogs:
        advice = "specify the directory that you passed to `stead backup --copy-to`"
        kind = "project" if is_of_project(backup_name) else "fleet"
        raise NotFoundError(str(directory), f"has no backups of this {kind}", next=advice)
    return {name: merge_catalogs(items) for name, items in catalogs.items()}


def show_catalogs(catalogs: Mapping[str, Catalog], *, as_json: bool) -> None:
    backups = [(name, row) for name, catalog in catalogs.items() for row in catalog.backups]
    rows = [
        {"service": name, **to_plain(row), "at": clock.format_timestamp(row.at)}
        for name, row in backups
    ]
    show_rows(rows, COLUMNS, as_json=as_json, empty_message="no backups yet; next: stead backup")
    show_log_ranges(catalogs)


def join_ranges(ranges: Sequence[tuple[float, float]]) -> list[tuple[float, float]]:
    """Join the periods that overlap, as those of an archive and of its copy do."""
    periods: list[tuple[float, float]] = []
    for since, until in sorted(ranges):
        if periods and since < periods[-1][1]:
            periods[-1] = (periods[-1][0], max(until, periods[-1][1]))
        else:
            periods.append((since, until))
    return periods


def show_log_ranges(catalogs: Mapping[str, Catalog]) -> None:
    for name, catalog in catalogs.items():
        for since, until in join_ranges(catalog.log_ranges):
            # The start is rounded up, so that it can be restored.
            period = f"{describe_moment(since + 0.001)} to {describe_moment(until)}"
            say(f"{name} can be restored to any moment from {period}")
