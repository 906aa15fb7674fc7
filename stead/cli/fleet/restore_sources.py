"""Choose where a restore takes a service's data from, and make it readable on the restoring host.

    The operator passes   The backups are
    nothing               the service's own, or those of its former names and former hosts
    --from-env NAME       those of that environment, which is only read
    --from DIR            in a copy on this machine
    --from-service NAME   those of another service, such as a removed one

A *store* is a repository as one host sees it. The restoring host reads a store itself if it can,
with its own access and the key of that one service. Otherwise, the host that can read the store
makes an *extract* with only the chosen data and a new key, which passes through this machine.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from math import inf
from operator import attrgetter
from pathlib import Path

import click
from msgspec import Struct
from msgspec.structs import replace

from stead.apply import backup_keys
from stead.apply.ring import Ring
from stead.cli.fleet import routing
from stead.cli.fleet.backup import (
    choose_host,
    fetch_catalogs,
    get_status,
    has_separate_data,
    list_reachable_hosts,
    list_unreachable_stores,
)
from stead.cli.fleet.backup_copies import LocalCopy, find_copies, require_origin
from stead.cli.fleet.backup_proof import has_later_backup, is_record_current
from stead.cli.fleet.backup_stores import (
    Search,
    Store,
    StoreFinder,
    choose_catalog,
    choose_reader,
    find_fleet_key,
    list_copy_hosts,
    list_names,
    read_operator_access,
)
from stead.cli.fleet.restoring_host import RestoringHost
from stead.files.backup_and_data_settings import format_location, name_backups
from stead.files.destination import read_fleet
from stead.files.env_option import Selector
from stead.files.fleet_file import LOCAL_RING, FleetFile
from stead.plan.former_backups import find_former_backups
from stead.plan.host_backups import find_writers, list_earlier_directories
from stead.plan.ring_state import RingState
from steadlib.errors import (
    ConflictError,
    DeniedError,
    NotFoundError,
    SteadError,
    UnavailableError,
    UsageError,
)
from steadlib.files import translate_os_errors
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.core.declaration import DeclaredData, FormerName
from supervisor.model.backups.moments import describe_moment
from supervisor.model.backups.source_paths import is_on_hosts
from supervisor.model.backups.tasks import BackupSource, Catalog, Stage
from supervisor.model.spec.spec import validate_service_name


class OtherProject(Struct, frozen=True, kw_only=True):
    """Another environment of a project. Its ring is not opened if a directory has its backups."""

    environment: str
    backup_name: str
    opened: tuple[Ring, RingState] | None = None


class SourceOptions(Struct, frozen=True, kw_only=True):
    """The values of `--from-env`, `--from` and `--from-service`, or a project's counterpart."""

    environment: str | None = None
    directory: Path | None = None
    service: str | None = None
    project: OtherProject | None = None

    @property
    def is_given(self) -> bool:
        return self != SourceOptions()


class Wish(Struct, frozen=True, kw_only=True):
    """What is to be restored on which member. An infinite `at` is the latest moment."""

    service: str
    host: str
    backup_id: str = ""
    at: float | None = None
    allows_differences: bool = False


def source_options[F: Callable[..., object]](command: F) -> F:
    """Add the parameters `from_env`, `from_directory` and `from_service` to a command."""
    command = click.option(
        "--from-service",
        metavar="SERVICE",
        help="Restore the backups of another service, such as one that has been removed.",
    )(command)
    command = click.option(
        "--from",
        "from_directory",
        type=click.Path(path_type=Path, file_okay=False, exists=True),
        metavar="DIR",
        help="Restore from a directory created by `stead backup --copy-to`.",
    )(command)
    return click.option(
        "--from-env",
        metavar="NAME",
        help="Restore the data of another environment, and keep this one's settings and secrets.",
    )(command)


def choose_receiving_service(state: RingState, service: str | None) -> str:
    """Return the service that gets another's data. It need not have data or backups yet."""
    declaration = state.fleet.declaration
    names = [
        name
        for name in sorted(declaration.services)
        if not declaration.data.get(name, DeclaredData()).is_disposable
    ]
    if service is None:
        with_data = [item.service for item in state.fleet.data if item.has_data]
        if len(candidates := with_data or names) == 1:
            return candidates[0]
        cause = f"needs one of the services: {', '.join(names)}"
        raise UsageError("this command", cause, next="add --service SERVICE")
    if service not in names:
        cause = "is not in this environment, or has disposable-data"
        raise NotFoundError(f"service {service}", cause, next=f"name one of {', '.join(names)}")
    return service


def select_other_environment(name: str) -> Selector:
    other = Selector.parse(name)
    if other.names_file:
        return other
    return routing.get_selector()._replace(environment=other.environment)


def read_other_environment(state: RingState, name: str) -> FleetFile:
    has_both = routing.get_selector().is_explicit and name
    fleet = read_fleet(select_other_environment(name)) if has_both else None
    if fleet is None or (fleet.name or LOCAL_RING) == state.fleet.ring:
        raise UsageError(
            "--from-env",
            "requires --env with another environment, whose data is replaced",
            next="name both, as in: stead restore --env staging --from-env production",
        )
    return fleet


@contextmanager
def open_source(
    ring: Ring, state: RingState, wish: Wish, options: SourceOptions
) -> Iterator[BackupSource | None]:
    """Yield the `source` of a restore, or None for the host's own backups of the service.

    A host that would ignore the source is refused here, because it has then been asked to list or
    to receive it. Anything that was sent to the host is deleted after the block.
    """
    with ExitStack() as cleanup:
        yield _Sources(ring, state, wish, options, cleanup).open()


class _Sources:
    """The sources for one wish. `cleanup` ends the connections and transfers that they need."""

    def __init__(
        self, ring: Ring, state: RingState, wish: Wish, options: SourceOptions, cleanup: ExitStack
    ) -> None:
        self._ring, self._state, self._wish = ring, state, wish
        self._options, self._cleanup = options, cleanup
        self._host = RestoringHost(ring, wish.host, cleanup)

    def open(self) -> BackupSource | None:
        options = self._options
        other = None
        if options.environment is not None:
            other = read_other_environment(self._state, options.environment)
        if options.directory is not None:
            return self._open_directory(options.directory, other)
        if other is not None:
            return self._open_environment(other)
        if options.project is not None and options.project.opened is not None:
            store = self._choose_in_ring(*options.project.opened)
            return self._deliver(store, f"environment {options.project.environment}", is_copy=True)
        if options.service in (None, self._wish.service):
            return self._open_earlier()
        names = self._list_names(self._state)
        search = self._search(self._ring, self._state, names)
        return self._deliver(self._choose(search), f"service {options.service}", is_copy=True)

    def _list_names(self, state: RingState) -> list[FormerName]:
        """Return the names in a source's fleet, which may be before or after a rename."""
        if self._options.service is not None:
            return list_names(state, validate_service_name(self._options.service))
        service, services = self._wish.service, state.fleet.declaration.services
        own_names = list_names(self._state, service)
        present = [item.name for item in own_names if item.name in services and not item.until]
        present += [
            name
            for name in services
            if any(item.name == service and not item.until for item in list_names(state, name))
        ]
        if present:
            return list_names(state, present[0])
        return [FormerName(item.name) for item in own_names if not item.until]

    def _list_names_in_file(self, fleet: FleetFile) -> list[str]:
        """Return the names in an environment of which only the file is known."""
        names = [item.name for item in self._list_names(RingState.build_empty(fleet.name))]
        sources = {name: entry.data.source or "" for name, entry in fleet.services.items()}
        # A name that is still in the file belongs to another service.
        renames = {name: source for name, source in sources.items() if source not in sources}
        names += [name for name, source in renames.items() if source in names]
        names += [source for name, source in renames.items() if source and name in names]
        return list(dict.fromkeys(names))

    def _choose(self, search: Search) -> Store:
        """Return the best store, unless one that cannot be read may be better."""
        wish, catalogs = self._wish, [store.catalog for store in search.stores]
        index = choose_catalog(catalogs, wish.backup_id, wish.at)
        if search.errors and (index is None or not self._is_exact(catalogs[index])):
            raise search.errors[0]
        if index is None:  # The host explains what the newest store has instead.
            index = choose_catalog(catalogs, "", None)
        if index is None:
            name = self._options.service or wish.service
            raise NotFoundError(name, "has no backup there", next="stead backup --list")
        return search.stores[index]

    def _is_exact(self, catalog: Catalog) -> bool:
        """Return whether no other store can have better data for the wish."""
        wish = self._wish
        if wish.backup_id:
            return choose_catalog([catalog], wish.backup_id, None) is not None
        return any(since <= (wish.at or inf) <= until for since, until in catalog.log_ranges)

    def _search(self, ring: Ring, state: RingState, names: Sequence[FormerName]) -> Search:
        name, reader = names[0].name, choose_reader(state)
        status, unreachable = get_status(state, name), []
        if name in state.fleet.declaration.services:
            if has_separate_data(state, name) and not self._wish.backup_id:
                advice = "pass the ID of one host's backup"
                raise ConflictError(name, "has other data on each host", next=advice)
            if list_reachable_hosts(state, name):
                reader = choose_host(state, name)
            unreachable = list_unreachable_stores(state, name)
        search = StoreFinder(ring, state, reader).find(names)
        if status.saved_by in search.unreachable:
            unreachable = sorted({*unreachable, *state.name_members([status.saved_by])})
        if unreachable:  # The backups that can be read may be the outdated ones of a former host.
            search.errors.insert(0, build_unreachable_error(name, unreachable))
        if self._has_current_backup(search.stores, status.generation):
            errors = [error for error in search.errors if not isinstance(error, UsageError)]
            return replace(search, errors=errors)  # Only earlier backups need the operator's key.
        return search

    def _has_current_backup(self, stores: Sequence[Store], generation: int) -> bool:
        """Return whether the wish is for a moment at which the present data had a backup."""
        rows = (row for store in stores for row in store.catalog.backups)
        at = inf if self._wish.at is None else self._wish.at
        has_backup = any(row.generation == generation and row.at <= at for row in rows)
        return has_backup and not self._wish.backup_id

    # --- The service's own history

    def _open_earlier(self) -> BackupSource | None:
        ring, state, wish = self._ring, self._state, self._wish
        wants_newest = not wish.backup_id and wish.at in (None, inf)
        status, names = get_status(state, wish.service), list_names(state, wish.service)
        since = names[0].since  # The host would also consider a namesake's backups before that.
        has_rivals = wants_newest and self._has_other_writers(status)
        if wants_newest and not (since or has_rivals):
            return None
        if has_separate_data(state, wish.service) and not wish.backup_id:
            return None
        has_past = (
            len(names) > 1
            or find_former_backups(state.fleet.declaration) is not None
            or bool(list_earlier_directories(state, wish.service))
        )
        if not (has_past or (is_on_hosts(status.place) and len(state.members) > 1)):
            return None
        catalogs = fetch_catalogs(ring, state, wish.service, first_host=wish.host)
        source = BackupSource(service=wish.service, place=status.place, since=since)
        stores = [
            Store(ring=ring, host=host, source=source, catalog=catalog)
            for host, catalog in catalogs.items()
        ]
        has_newest = wants_newest and not has_rivals and bool(stores[0].catalog.backups)
        if has_newest or self._is_exact(stores[0].catalog):
            return None
        search = StoreFinder(ring, state, wish.host).find(names, own_hosts=catalogs)
        stores += search.stores
        errors = search.errors
        if has_rivals:
            errors = self._list_doubts(status, replace(search, stores=stores))
        elif self._has_current_backup(stores, status.generation):
            errors = []  # A former name or host has only earlier generations.
        if not (errors or since) and all(store.catalog == Catalog() for store in stores):
            return None
        store = self._choose(Search(stores=stores, errors=errors))
        fits = choose_catalog([store.catalog], wish.backup_id, wish.at) is not None
        is_named = bool(wish.backup_id) and wish.at is None
        if (store.host, store.source) == (wish.host, source) and (fits or is_named or not since):
            return None
        return self._deliver(store, f"service {store.source.service}", is_copy=False)

    def _has_other_writers(self, status: DataStatus) -> bool:
        """Return whether another host may have newer backups than the restoring host can read."""
        if not (status.place and is_on_hosts(status.place)):
            return False
        writers = find_writers(self._state, status.service, status.place)
        others = {*writers, *list_copy_hosts(self._state, status.service)}
        return bool(others - {self._wish.host})

    def _list_doubts(self, status: DataStatus, search: Search) -> list[SteadError]:
        """Return why the newest backup may not be in the stores that have been read."""
        last_stores = [store for store in search.stores if store.host == status.saved_by]
        if self._has_current_backup(last_stores, status.generation):
            return []
        if not search.unreachable:
            return search.errors
        hosts = self._state.name_members(search.unreachable)
        return [build_unreachable_error(status.service, hosts), *search.errors]

    # --- Another environment

    def _open_environment(self, fleet: FleetFile) -> BackupSource:
        try:
            store = self._choose_in_environment(fleet)
        except SteadError as error:  # Its advice concerns the source, not the selected environment.
            selector = select_other_environment(self._options.environment or "")
            error.next = selector.rewrite_hints(error.next)
            raise
        return self._deliver(store, f"environment {fleet.environment}", is_copy=True)

    def _choose_in_environment(self, fleet: FleetFile) -> Store:
        try:
            ring = self._cleanup.enter_context(routing.open_ring(fleet))
            state = ring.fetch_state()
        except (UnavailableError, ConflictError, NotFoundError, DeniedError) as error:
            return self._choose(self._search_location(fleet, error))
        return self._choose_in_ring(ring, state)

    def _choose_in_ring(self, ring: Ring, state: RingState) -> Store:
        search = self._search(ring, state, self._list_names(state))
        store = self._choose(search)
        return self._find_shortcut(store, state) or store

    def _find_shortcut(self, store: Store, state: RingState) -> Store | None:
        """Return the same store as the restoring host sees it, if both fleets use one location."""
        place, own_place = store.source.place, self._state.fleet.declaration.backups.place
        if place != state.fleet.declaration.backups.place or not own_place:
            return None
        if format_location(place) != format_location(own_place):
            return None
        if not (key := find_fleet_key(store.ring, state)):
            return None
        key = backup_keys.choose_service_key(state.backup_name, key, store.source.service)
        wish = self._wish
        with suppress(SteadError):  # Its credentials may be limited to its own backups.
            if is_on_hosts(place):  # The same path may be on another disk.
                repository_id = self._host.identify(store.source)
                if not repository_id or repository_id != store.repository_id:
                    return None
            own = self._host.read(store.source, [key])
            if choose_catalog([own.catalog, store.catalog], wish.backup_id, wish.at) == 0:
                return own
        return None

    def _search_location(self, fleet: FleetFile, error: SteadError) -> Search:
        """Read the location of an environment whose hosts cannot be reached.

        Only a backup's ID, or the names that the last backup records, tell whose data it has.
        """
        place = fleet.backups.place
        keys = backup_keys.list_available_keys(fleet.name)
        if not place or not keys:
            advice = backup_keys.advise_key(fleet.name) if place else "add --from DIR for a copy"
            error.next = f"{error.next}; or {advice}" if error.next else advice
            raise error
        names = self._list_names_in_file(fleet)
        stores = self._read_location(fleet, map(FormerName, names), keys)
        if not stores:
            raise error
        if self._wish.backup_id or all(store.catalog == Catalog() for store in stores):
            return Search(stores=stores)
        present_names = fleet.services.keys() & omit_other_services(fleet, names)
        proof = next((store for store in stores if store.source.service in present_names), None)
        if proof is not None and is_record_current(fleet, proof):
            stores = self._read_location(fleet, proof.names, keys)
            if not has_later_backup(stores, proof):
                return Search(stores=stores)
        raise self._build_refusal(fleet, stores, error)

    def _read_location(
        self, fleet: FleetFile, names: Iterable[FormerName], keys: Sequence[str]
    ) -> list[Store]:
        place = fleet.backups.place
        stores, access = [], read_operator_access(place)
        for name in names:
            source = BackupSource(
                service=name.name, place=place, access=access, since=name.since, until=name.until
            )
            if is_on_hosts(place) and not self._host.identify(source):
                continue  # A host that lacks the backups does not get their key.
            derived = [backup_keys.choose_service_key(fleet.name, key, name.name) for key in keys]
            stores.append(self._host.read(source, derived, reads_names=not self._wish.backup_id))
        return stores

    def _build_refusal(
        self, fleet: FleetFile, stores: Sequence[Store], error: SteadError
    ) -> ConflictError:
        """Name the backups, because the command that lists them needs the unreachable hosts."""
        wish, options = self._wish, self._options
        words = ["restore", "--from-env", options.environment or "", "--service", wish.service]
        if options.service is not None:
            words += ["--from-service", options.service]
        # With its own selector, this command does not get that of the source.
        command = routing.get_selector().rewrite_hints(f"stead {shlex.join(words)}")
        choices, rows = [], []
        for store in filter(lambda store: store.catalog.backups, stores):
            name, backups = (
                store.source.service,
                sorted(store.catalog.backups, key=attrgetter("at")),
            )
            rows += [{"service": name, "id": row.id, "at": row.at} for row in backups]
            earlier = [row for row in backups if row.at <= (wish.at or inf)]
            row = earlier[-1] if earlier else backups[0]
            choices.append(f"for {name} as of {describe_moment(row.at)}: {command} {row.id}")
        return ConflictError(
            fleet.backups.place,
            f"does not prove which backups have the data of {options.service or wish.service}, and "
            f"the hosts that know it cannot be asked: {error}",
            next="; ".join(["pass a backup's ID", *choices, "add --at TIME to see earlier IDs"]),
            backups=rows,
        )

    # --- Data that may have to pass through this machine

    def _open_directory(self, directory: Path, other: FleetFile | None) -> BackupSource:
        fleet, names = self._state.backup_name, self._list_names(self._state)
        if self._options.project is not None:
            fleet = self._options.project.backup_name
        if other is not None:  # Its services were renamed at other times.
            fleet = other.name or LOCAL_RING
            candidates = self._list_names_in_file(other)
            if not self._wish.backup_id:
                candidates = omit_other_services(other, candidates)
            names = list(map(FormerName, candidates))
        with translate_os_errors(directory):
            former = self._find_former_copies(directory, names) if other is None else []
            copies = [copy for copy in find_copies(directory, fleet, names) if copy not in former]
            for copy in copies:
                require_origin(copy, fleet, names)
            copies += former
            copy = choose_copy(copies, self._wish, directory)
        keys = copy.list_keys(find_fleet_key(self._ring, self._state))
        source = BackupSource(
            service=copy.origin.service,
            since=copy.name.since,
            until=copy.name.until,
            transfer=self._host.receive_repository(copy.path),
            is_copy=other is not None or self._options.service is not None,
            label=f"a copy of {copy.origin.fleet}",
        )
        return self._host.read(source, keys).source

    def _find_former_copies(self, directory: Path, names: Sequence[FormerName]) -> list[LocalCopy]:
        """Return the copies that were made of the project which this fleet has taken over."""
        projects = [
            name_backups("", name) for name in self._state.fleet.declaration.former_projects
        ]
        return [
            copy
            for project in projects
            for copy in find_copies(directory, project, names)
            if copy.origin.fleet == project and copy.origin.service in (name.name for name in names)
        ]

    def _deliver(self, store: Store, label: str, *, is_copy: bool) -> BackupSource:
        wish, source = self._wish, replace(store.source, label=label, is_copy=is_copy)
        if store.ring is self._ring and store.host == wish.host:
            return source
        stage = Stage(
            service=source.service,
            backup_id=wish.backup_id,
            at=wish.at,
            allows_differences=wish.allows_differences,
        )
        return self._host.receive_extract(replace(store, source=source), stage)


def build_unreachable_error(service: str, hosts: Sequence[str]) -> UnavailableError:
    return UnavailableError(
        f"the newest backups of {service}",
        f"may be on {', '.join(hosts)}, which cannot be reached",
        next="start that host, or pass a backup's ID",
    )


def omit_other_services(fleet: FleetFile, names: Sequence[str]) -> list[str]:
    """Return a service's names, of which only the first that the file has can be its own."""
    other_services = [name for name in names if name in fleet.services][1:]
    return [name for name in names if name not in other_services]


def choose_copy(copies: Sequence[LocalCopy], wish: Wish, directory: Path) -> LocalCopy:
    if not copies:
        raise NotFoundError(
            str(directory),
            f"has no backups of {wish.service}",
            next="specify the directory that you passed to `stead backup --copy-to`; for the "
            "copy of another environment, add --from-env",
        )
    if sum("@" in copy.path.name for copy in copies) > 1 and not wish.backup_id:
        advice = f"pass a backup's ID, or one host's copy, as in --from {copies[-1].path}"
        raise ConflictError(str(directory), "has the backups of several hosts", next=advice)
    index = choose_catalog([copy.read_catalog() for copy in copies], wish.backup_id, wish.at)
    return copies[index or 0]
