"""Bring a project's backups to the host that is going to have its data.

This is only needed for a directory, of which each host has its own. A *store* is a service's
repository in that directory on one host, such as the former data host or the copy host.
"""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from msgspec.structs import replace

from stead.apply import backup_keys
from stead.apply.ring import Ring
from stead.cli.fleet.backup import merge_catalogs
from stead.cli.fleet.backup_copies import LocalCopy, download
from stead.cli.fleet.backup_stores import Store, choose_catalog
from stead.cli.fleet.restoring_host import RestoringHost
from stead.cli.project.backup_choice import Choice
from stead.files.backup_and_data_settings import format_location
from stead.files.fleet_file import FleetFile
from stead.plan.placement import list_pinned
from stead.plan.ring_state import RingState
from steadlib.cli.console import say
from steadlib.files import translate_os_errors
from supervisor.backups.log_catalog import LOG_SUFFIX
from supervisor.fleet.data.source_messages import AdoptTransfer, ExportRepository
from supervisor.model.backups.moments import LATEST
from supervisor.model.backups.source_paths import (
    TRANSFERRED_REPOSITORY,
    is_on_hosts,
    name_combined_repository,
)
from supervisor.model.backups.tasks import BackupSource, Catalog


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

    def _find_stores(self, service: str) -> list[Store]:
        if service not in self._stores:
            source = BackupSource(service=service, place=self._place)
            keys = backup_keys.list_available_keys(self._backup_name)
            hosts = (RestoringHost(self._ring, host, self._cleanup) for host in self._hosts)
            stores = [host.read(source, keys) for host in hosts if keys and host.identify(source)]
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
            self._transfer(stores[index], host)

    def _transfer(self, store: Store, host: str) -> None:
        source, (former,) = store.source, self._state.name_members([store.host])
        say(f"copying the backups of {source.service} from {former} through this machine")
        with tempfile.TemporaryDirectory(prefix="stead-") as name, translate_os_errors(Path(name)):
            directory = Path(name)
            request = ExportRepository(service=source.service, source=source)
            download(self._ring, store.host, request, directory / TRANSFERRED_REPOSITORY)
            if store.catalog.log_ranges:
                request = ExportRepository(service=source.service, source=source, is_log=True)
                target = directory / (TRANSFERRED_REPOSITORY + LOG_SUFFIX)
                download(self._ring, store.host, request, target)
            transfer = RestoringHost(self._ring, host, self._cleanup).receive_directory(directory)
        self._adopt(source, host, transfer)

    def upload(self, copy: LocalCopy, host: str) -> None:
        """Give a host the backups in a local copy, unless it has them all."""
        service, keys = copy.origin.service, copy.list_keys()
        own = (store for store in self._find_stores(service) if store.host == host)
        present = {row.id for store in own for row in store.catalog.backups}
        if present and present.issuperset(row.id for row in copy.read_catalog().backups):
            return
        receiver = RestoringHost(self._ring, host, self._cleanup)
        transfer = receiver.receive_repository(copy.path)
        store = receiver.read(BackupSource(service=service, transfer=transfer), keys)
        target = replace(store.source, place=self._place)
        if copy.is_combined:
            name = name_combined_repository(self._backup_name)
            target = replace(target, service=name, place=format_location(self._place))
        self._adopt(target, host, transfer)

    def _adopt(self, target: BackupSource, host: str, transfer: str) -> None:
        request = AdoptTransfer(
            transfer=transfer, service=target.service, place=target.place, key=target.key
        )
        self._ring.send_to(host, request)
        self._stores.pop(target.service, None)
