"""Bring a project's backups to the host that is going to have its data.

Each host has its own directory, if that is the backup location. A *store* is a service's
repository in that directory on one host, such as the former data host or the copy host. The
*combined* backups, which Stead 0.5.0 has made of all services, are one more repository. The copy
host of that version has them in the default location, whatever the project's directory is.

With a remote location, only the copy host's archive of PostgreSQL's log is brought.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from itertools import product
from pathlib import Path

from msgspec.structs import replace

from stead.apply import backup_keys
from stead.apply.ring import Ring
from stead.cli.fleet.backup import merge_catalogs
from stead.cli.fleet.backup_copies import LocalCopy, download
from stead.cli.fleet.backup_stores import Store, choose_catalog, list_copy_hosts
from stead.cli.fleet.restoring_host import RestoringHost
from stead.cli.project.backup_choice import Choice
from stead.files.backup_and_data_settings import format_location
from stead.files.fleet_file import FleetFile
from stead.plan.placement import list_pinned
from stead.plan.ring_state import RingState
from steadlib.cli.console import say
from steadlib.errors import DeniedError
from steadlib.files import translate_os_errors
from supervisor.backups.log_catalog import LOG_SUFFIX
from supervisor.fleet.data.source_messages import AdoptTransfer, ExportRepository
from supervisor.model.backups.backup_location import DEFAULT_LOCATION
from supervisor.model.backups.moments import LATEST
from supervisor.model.backups.source_paths import (
    TRANSFERRED_REPOSITORY,
    is_on_hosts,
    locate_copies,
    name_combined_repository,
)
from supervisor.model.backups.tasks import BackupSource, Catalog


def _find_log_end(catalog: Catalog) -> float:
    return max((until for _, until in catalog.log_ranges), default=0.0)


class BackupGathering:
    """The stores on a project's former and new hosts. `cleanup` deletes unfinished transfers."""

    def __init__(
        self,
        ring: Ring,
        state: RingState,
        fleet: FleetFile,
        new_hosts: Sequence[str],
        cleanup: ExitStack,
    ) -> None:
        self._ring, self._state, self._cleanup = ring, state, cleanup
        self._place, self._backup_name = fleet.backups.place, fleet.backup_name
        hosts = list_pinned(state.fleet.declaration).union(new_hosts)
        self._hosts = sorted(filter(state.is_reachable, hosts)) if is_on_hosts(self._place) else []
        self._stores: dict[str, list[Store]] = {}
        self._is_undeclared = not state.fleet.declaration.backups.place
        self._combined_source = BackupSource(
            service=name_combined_repository(self._backup_name), place=format_location(self._place)
        )

    def _open(self, host: str) -> RestoringHost:
        return RestoringHost(self._ring, host, self._cleanup)

    def _find_combined(self) -> list[Store]:
        stores, keys = [], backup_keys.list_available_keys(self._backup_name)
        places = [self._combined_source.place, *([DEFAULT_LOCATION] if self._is_undeclared else [])]
        for place, host in product(dict.fromkeys(places), self._hosts):
            source = replace(self._combined_source, place=place)
            if keys and self._open(host).identify(source):
                with suppress(DeniedError):  # They are those of a namesake.
                    stores.append(self._open(host).read(source, keys))
        return stores

    def _find_stores(self, service: str) -> list[Store]:
        """Return a service's stores. Their catalogs include its part of the combined backups."""
        if service not in self._stores:
            source = BackupSource(service=service, place=self._place)
            keys = backup_keys.list_available_keys(self._backup_name)
            stores = [
                host.read(source, keys)
                for host in map(self._open, self._hosts)
                if keys and (host.identify(source) or host.identify(self._combined_source))
            ]
            self._stores[service] = [store for store in stores if store.catalog != Catalog()]
        return self._stores[service]

    def read_catalog(self, service: str) -> Catalog:
        return merge_catalogs([store.catalog for store in self._find_stores(service)])

    def bring(self, service: str, host: str, choice: Choice) -> None:
        """Give a host the store that is best for a choice, unless it has that one."""
        stores = sorted(self._find_stores(service), key=lambda store: store.host != host)
        catalogs = [store.catalog for store in stores]
        index = choose_catalog(catalogs, choice.backup_id, choice.at)
        if index is None:  # The host explains what the newest store has instead.
            index = choose_catalog(catalogs, "", LATEST)
        if index is not None and stores[index].host != host:
            has_log = bool(catalogs[index].log_ranges)
            self._transfer(stores[index], host, self._place, with_log=has_log)

    def bring_copied_log(self, service: str, host: str, key: str) -> None:
        """Give a host the log that a copy host has received, which has the last commits."""
        source = BackupSource(service=service, place=locate_copies(self._place))
        for copy_host in set(list_copy_hosts(self._state, service)) - {host}:
            with suppress(DeniedError):  # It is that of a namesake.
                store = self._open(copy_host).read(source, [key])
                if store.catalog.log_ranges:
                    self._transfer(store, host, source.place, with_log=True)

    def bring_combined(self, hosts: Iterable[str]) -> None:
        """Give these hosts the combined backups that they lack."""
        stores, place = self._find_combined(), self._combined_source.place
        for host in sorted(set(hosts).intersection(self._hosts)):
            own = (store for store in stores if (store.host, store.source.place) == (host, place))
            catalog = next((store.catalog for store in own), Catalog())
            known_ids, log_end = {row.id for row in catalog.backups}, _find_log_end(catalog)
            for store in stores:
                backup_ids = {row.id for row in store.catalog.backups}
                end = _find_log_end(store.catalog)
                # The last commits in that log matter only until the project has its own backups.
                needs_log = end > log_end and (self._is_undeclared or not log_end)
                if needs_log or not backup_ids <= known_ids:
                    self._transfer(store, host, place, with_log=needs_log)
                    known_ids |= backup_ids
                    log_end = end if needs_log else log_end

    def _transfer(self, store: Store, host: str, place: str, *, with_log: bool) -> None:
        """Add a store to the repository that a host has at a place."""
        source, (former,) = store.source, self._state.name_members([store.host])
        say(f"copying the backups of {source.service} from {former} through this machine")
        with tempfile.TemporaryDirectory(prefix="stead-") as name, translate_os_errors(Path(name)):
            directory = Path(name)
            request = ExportRepository(service=source.service, source=source)
            download(self._ring, store.host, request, directory / TRANSFERRED_REPOSITORY)
            if with_log:
                request = ExportRepository(service=source.service, source=source, is_log=True)
                target = directory / (TRANSFERRED_REPOSITORY + LOG_SUFFIX)
                download(self._ring, store.host, request, target)
            transfer = self._open(host).receive_directory(directory)
        self._adopt(replace(source, place=place), host, transfer)

    def upload(self, copy: LocalCopy, host: str) -> None:
        """Give a host the backups in a local copy, unless it has them all."""
        service, keys = copy.origin.service, copy.list_keys()
        own = (store for store in self._find_stores(service) if store.host == host)
        present = {row.id for store in own for row in store.catalog.backups}
        if present and present.issuperset(row.id for row in copy.read_catalog().backups):
            return
        receiver = self._open(host)
        transfer = receiver.receive_repository(copy.path)
        store = receiver.read(BackupSource(service=service, transfer=transfer), keys)
        target = replace(store.source, place=self._place)
        if copy.is_combined:
            target = replace(self._combined_source, key=store.source.key)
        self._adopt(target, host, transfer)

    def _adopt(self, target: BackupSource, host: str, transfer: str) -> None:
        request = AdoptTransfer(
            transfer=transfer, service=target.service, place=target.place, key=target.key
        )
        self._ring.send_to(host, request)
        self._stores.clear()
