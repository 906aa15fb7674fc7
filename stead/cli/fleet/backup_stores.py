"""Find the repositories that have a service's backups, and choose the one for a restore.

Backups are stored under the name that the service had, and perhaps on the host that it had. A
*store* is one such repository as one host sees it. A service's *own* stores are those that its
present hosts have under its present name.

Only a store's *writers* are asked for it: the hosts that, by the ring's records, have written such
backups to their own disk or to a directory.

A host has the key only for its own services. For any other store at `backup-to`, the command
derives the key of that one service from the fleet's backup key.

A fleet that has taken over a project also has that project's stores, with the project's key. A
project has those in the directories that it has used before its present `backup-to`.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from math import inf

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from stead.apply import backup_keys
from stead.apply.ring import Ring
from stead.hosts.backup_access import read_bucket_credentials
from stead.plan import placement
from stead.plan.former_backups import find_former_backups
from stead.plan.host_backups import find_writers, list_earlier_directories
from stead.plan.ring_state import RingState
from stead.targets.ssh.client import SshClient
from steadlib.cli.console import say
from steadlib.errors import DeniedError, ErrorCode, SteadError, UnavailableError, UsageError
from supervisor.backups.newest_backup import SHORT_ID_LENGTH
from supervisor.base import clock
from supervisor.base.control.messages import Request
from supervisor.fleet.core.declaration import DeclaredData, FormerName
from supervisor.fleet.data.messages import ListServiceBackups
from supervisor.fleet.data.source_messages import ListSource, SourceContents
from supervisor.model.backups.backup_location import BackupPlace
from supervisor.model.backups.backup_state import HOST_PLACE, is_in_future
from supervisor.model.backups.source_paths import is_on_hosts
from supervisor.model.backups.tasks import Access, BackupSource, Catalog


class Store(Struct, frozen=True, kw_only=True):
    ring: Ring
    host: str  # A member ID.
    source: BackupSource
    catalog: Catalog
    repository_id: str = ""  # Only a directory has one.
    names: tuple[FormerName, ...] = ()  # Those in its last backup, if they were asked for.
    fleet_services: tuple[str, ...] = ()  # The services at the time of that backup.


class Search(Struct, frozen=True, kw_only=True):
    """The stores that have been read, and why others cannot be."""

    stores: list[Store] = field(default_factory=list)
    errors: list[SteadError] = field(default_factory=list)
    unreachable: set[str] = field(default_factory=set)  # The writers that could not be asked.


def choose_catalog(catalogs: Sequence[Catalog], backup_id: str, at: float | None) -> int | None:
    """Return the index of the first catalog that is best for a restore, or None if none fits.

    An infinite `at` is the latest moment, and without it or an ID, the newest backup is meant.
    """
    ranks = [_rank(catalog, backup_id, at) for catalog in catalogs]
    best = max(filter(None, ranks), default=None)
    return None if best is None else ranks.index(best)


def _rank(catalog: Catalog, backup_id: str, at: float | None) -> tuple[float, float] | None:
    rows = catalog.backups
    if backup_id:
        has_backup = any(row.id.startswith(backup_id[:SHORT_ID_LENGTH]) for row in rows)
        return (0, 0) if has_backup else None
    if at is not None and at != inf:
        if any(since <= at <= until for since, until in catalog.log_ranges):
            return 1, 0
        dumps = (row for row in rows if catalog.log_ranges or not row.needs_log)
        return max(((0, row.at) for row in dumps if row.at <= at), default=None)
    times = estimate_times(catalog)
    newest = max(((row.generation, times[row.id]) for row in rows), default=None)
    if catalog.log_ranges and (at == inf or newest is None):
        generation, saved_at = newest or (0, 0)
        return generation, max(saved_at, catalog.log_ranges[-1][1])
    return newest


def estimate_times(catalog: Catalog) -> dict[str, float]:
    """Return each backup's time by its ID. One that is dated in the future gets the previous one's.

    A catalog is in the order in which its backups were made, whatever the host's clock has said.
    """
    times, previous_s, now_s = {}, 0.0, clock.wall()
    for row in catalog.backups:
        if not is_in_future(row.at, now_s):
            previous_s = row.at
        times[row.id] = previous_s
    return times


def list_names(state: RingState, service: str) -> list[FormerName]:
    """Return the names under which a service's data may have backups, the present one first."""
    data = state.fleet.declaration.data.get(service, DeclaredData())
    return [FormerName(service, since=data.named_at), *data.list_former_names()]


def list_copy_hosts(state: RingState, service: str) -> list[str]:
    """Return the reachable hosts that keep their own copy of a service's backups."""
    statuses = (item for item in state.fleet.data if item.service == service)
    return [host for item in statuses for host, copy in item.copies.items() if not copy.is_shared]


def limit_catalog(catalog: Catalog, name: FormerName) -> Catalog:
    """Leave out what another service has saved under a name. A time of 0 is unknown."""
    return Catalog(
        backups=[row for row in catalog.backups if not row.at or name.includes(row.at)],
        log_ranges=[period for period in catalog.log_ranges if name.includes(period[0])],
        problem=catalog.problem,
    )


def find_fleet_key(ring: Ring, state: RingState) -> str:
    """Return the fleet's backup key, or "" if the operator does not have it here."""
    name, fingerprint = state.backup_name, state.fleet.declaration.backups.key_name
    if (key := backup_keys.find_key(name, fingerprint)) or not isinstance(ring.client, SshClient):
        return key
    return backup_keys.find_key(name, fingerprint, ring.client.find_stack_key())


def read_source(ring: Ring, host: str, source: BackupSource) -> SourceContents:
    return send_to_current_host(ring, host, ListSource(source=source))


def send_to_current_host[Reply](ring: Ring, host: str, request: Request[Reply]) -> Reply:
    """Send a request about a source, or refuse a host that knows only its own backups."""
    try:
        return ring.send_to(host, request)
    except SteadError as error:
        if error.error_code != ErrorCode.UNKNOWN_COMMAND:
            raise
        raise UnavailableError(
            f"host {host[:8]}",
            "has a version of Stead that reads only the backups of its own services",
            next="apply the file of its environment, which upgrades Stead",
            error_code=ErrorCode.VERSION_TOO_OLD,
        ) from None


class StoreFinder:
    """Searches one fleet. The `reader` reads what every host can, such as a bucket.

    With `reads_old_hosts`, it also finds the own stores of hosts with Stead 0.5.0, which can list
    them but cannot pass them on. It asks all such hosts, because any may have had the service.
    """

    def __init__(
        self, ring: Ring, state: RingState, reader: str, *, reads_old_hosts: bool = False
    ) -> None:
        self._ring, self._state, self._reader = ring, state, reader
        self._reads_old_hosts = reads_old_hosts
        self._backups = state.fleet.declaration.backups
        self._search = Search()
        self._found: set[tuple[str, float]] = set()  # Each repository's ID, and its `until`.

    def find(self, names: Sequence[FormerName], own_hosts: Collection[str] = ()) -> Search:
        """Search for these names. The first has already been read on `own_hosts`."""
        place = self._backups.place
        for index, name in enumerate(names):
            skipped = () if index else own_hosts
            if name.name not in self._backups.services:
                self._ask_writers(_build_source(name, HOST_PLACE), skipped)
            is_declared = name.name in self._state.fleet.declaration.services
            if place and (name.name in self._backups.services or not is_declared or index):
                self._search_location(_build_source(name, place), skipped)
            self._search_earlier_directories(name)
            self._search_former_project(name)
        return self._search

    def _search_earlier_directories(self, name: FormerName) -> None:
        places = list_earlier_directories(self._state, name.name)
        if places and (key := find_fleet_key(self._ring, self._state)):
            for place in places:
                self._search_location(replace(_build_source(name, place), key=key), ())

    def _search_former_project(self, name: FormerName) -> None:
        former = find_former_backups(self._state.fleet.declaration)
        if former is None or name.name not in former.services:
            return
        if key := backup_keys.find_key(former.backup_name, former.key_name):
            self._search_location(replace(_build_source(name, former.place), key=key), ())
        else:  # They never expire, so an error would make every later listing fail.
            say(
                f"the project's earlier backups of {name.name} are left out, because this machine "
                f"lacks their key; {backup_keys.advise_project_key(former.backup_name)}"
            )

    def _search_location(self, source: BackupSource, skipped: Collection[str]) -> None:
        if not is_on_hosts(source.place):
            if self._reader not in skipped:
                needs_key = source.service not in self._backups.services
                self._read(self._reader, source, needs_key=needs_key)
            return
        writers = self._find_writers(source)
        # A repeated read tells whether the other writers share the reader's directory.
        if self._reader not in skipped or writers.keys() - set(skipped):
            self._read(self._reader, source)
        self._ask_writers(source, {self._reader, *skipped})
        asked = {self._reader, *skipped, *writers}
        for host in list_copy_hosts(self._state, source.service):
            if host not in asked:
                self._read(host, source)

    def _find_writers(self, source: BackupSource) -> dict[str, str]:
        writers = find_writers(self._state, source.service, source.place)
        if self._reads_old_hosts and source.place != HOST_PLACE:
            for host, member in sorted(self._state.members.items()):
                if member.may_run_oldest_version:
                    writers.setdefault(host, "")
        return writers

    def _ask_writers(self, source: BackupSource, skipped: Collection[str]) -> None:
        writers = self._find_writers(source)
        # An unreachable writer's directory may be shared with any of the others.
        for host in sorted(writers, key=lambda host: not self._state.is_reachable(host)):
            is_found = bool(writers[host]) and (writers[host], source.until) in self._found
            if host in skipped or is_found:
                continue
            if self._state.is_reachable(host):
                self._read(host, source)
            else:
                self._search.unreachable.add(host)

    def _list_source(self, host: str, source: BackupSource) -> SourceContents:
        try:
            return read_source(self._ring, host, source)
        except SteadError as error:
            is_own = source.service in self._backups.services and source.place != HOST_PLACE
            is_old = error.error_code == ErrorCode.VERSION_TOO_OLD
            if not (self._reads_old_hosts and is_old and is_own):
                raise
        try:
            catalog = self._ring.send_to(host, ListServiceBackups(service=source.service))
        except UnavailableError as error:  # It has the key only while it has the service.
            raise UnavailableError(
                f"further backups of {source.service}",
                f"may be on {self._state.members[host].label}, which has Stead 0.5.0 and cannot "
                f"list them: {error}",
                next="upgrade that host with stead apply",
                error_code=ErrorCode.VERSION_TOO_OLD,
            ) from None
        name = FormerName(source.service, since=source.since, until=source.until)
        catalog = limit_catalog(catalog, name)
        known_ids = {row.id for store in self._search.stores for row in store.catalog.backups}
        is_shared = any(row.id in known_ids for row in catalog.backups)
        return SourceContents() if is_shared else SourceContents(catalog=catalog)

    def _read(self, host: str, source: BackupSource, *, needs_key: bool = False) -> None:
        try:
            contents = SourceContents(needs_key=True)
            if not needs_key:
                contents = self._list_source(host, source)
            if contents.repository_id and (contents.repository_id, source.until) in self._found:
                return
            is_unread = bool(contents.repository_id) and contents.catalog == Catalog()
            if contents.needs_key or (is_unread and host == self._reader):
                source = replace(source, key=source.key or self._derive_key(source.service))
                source = self._add_access(source, host)
                contents = read_source(self._ring, host, source)
        except SteadError as error:
            # An earlier place may have the backups of a namesake, with another key.
            is_earlier = source.place not in (HOST_PLACE, self._backups.place)
            if not (is_earlier and isinstance(error, DeniedError)):
                self._search.errors.append(error)
            return
        if contents.catalog != Catalog():
            self._found.add((contents.repository_id, source.until))
            store = Store(
                ring=self._ring,
                host=host,
                source=source,
                catalog=contents.catalog,
                repository_id=contents.repository_id,
            )
            self._search.stores.append(store)

    def _add_access(self, source: BackupSource, host: str) -> BackupSource:
        """Lend this machine's access to a host that runs no service with backups there."""
        placed = placement.place_services(self._state.fleet.declaration, self._state)
        if any(host in placed.get(name, ()) for name in self._backups.services):
            return source
        return replace(source, access=read_operator_access(source.place))

    def _derive_key(self, service: str) -> str:
        fleet = self._state.backup_name
        if not (key := find_fleet_key(self._ring, self._state)):
            raise UsageError(
                f"the backup key of {fleet}",
                f"is needed for the earlier backups of {service}, but this machine lacks it",
                next=backup_keys.advise_key(fleet),
            )
        return backup_keys.choose_service_key(fleet, key, service)


def read_operator_access(place: str) -> str:
    """Return this machine's access to a bucket, or ""."""
    if is_on_hosts(place) or BackupPlace.parse(place).kind != "bucket":
        return ""
    credentials = read_bucket_credentials()
    return msgspec.json.encode(Access(credentials=credentials)).decode() if credentials else ""


def _build_source(name: FormerName, place: str) -> BackupSource:
    return BackupSource(service=name.name, place=place, since=name.since, until=name.until)


def choose_reader(state: RingState) -> str:
    """Return a reachable host that has the access to the fleet's location, or else any host."""
    services = state.fleet.declaration.backups.services
    hosts = (item.backup_host for item in state.fleet.data if item.service in services)
    return next(filter(state.is_reachable, hosts), state.facts.member_id)
