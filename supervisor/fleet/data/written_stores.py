"""Remember where this host has written backups that other hosts may not see, and publish that.

Such backups are on its own disk or in a directory, and stay there after a failover, a move or a
rename. Commands use these records to decide which hosts they must ask for a service's backups.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.root import Root
from steadlib.errors import InputError, SteadError
from steadlib.files import read_optional
from steadlib.limits import KIB, RING_FACT_MAX
from supervisor.api.host import Host
from supervisor.fleet.core.data_reports import LocalData, WrittenStores
from supervisor.fleet.core.document import pack, unpack
from supervisor.fleet.data.records import DataRecords
from supervisor.model.backups.backup_state import HOST_PLACE, STATE_FILE, BackupState
from supervisor.model.backups.source_paths import is_on_hosts, locate_repository
from supervisor.model.backups.tasks import BackupSource, get_private_dir
from supervisor.model.groups.fact_view import read_host_fact

STORES_FACT: Final = "backup-stores"
CONFIG_MAX: Final = 4 * KIB  # restic's `config` file has about 150 bytes.


def read_repository_id(directory: str) -> str:
    """Return an ID that is the same on all hosts that share a repository, or "" if it is absent."""
    config = read_optional(Path(directory, "config"), limit=CONFIG_MAX)
    return hashlib.sha256(config).hexdigest() if config else ""


async def record_store(root: Root, records: DataRecords, service: str, place: str) -> None:
    """Record that this host writes a service's backups to a place."""
    if not is_on_hosts(place):
        return
    repository_id = ""
    if place != HOST_PLACE:
        directory = locate_repository(root, BackupSource(service=service, place=place))
        with suppress(OSError, SteadError):  # The worker reports an unreadable directory.
            repository_id = await asyncio.to_thread(read_repository_id, directory)
    stores = records.get(service).written_stores | {place: repository_id}
    records.save(service, written_stores=stores)


def find_earlier_stores(root: Root) -> WrittenStores:
    """Return the places in the backups' state files, because Stead 0.5.0 has recorded no others."""
    stores: WrittenStores = {}
    for path in sorted(get_private_dir(root, "").glob(f"*/{STATE_FILE}")):
        with suppress(OSError, ValueError, InputError):
            place = BackupState.from_wire(json.loads(path.read_bytes())).place
            if place and is_on_hosts(place):
                stores[path.parent.name] = {place: ""}
    return stores


def build_stores_facts(earlier: WrittenStores, local: Mapping[str, LocalData]) -> dict[str, bytes]:
    """Return this host's fact, unless it has written no such backups."""
    stores = dict(earlier)
    for name, data in local.items():
        if data.written_stores:
            stores[name] = earlier.get(name, {}) | data.written_stores
    if not stores:
        return {}
    body = pack(stores)
    return {STORES_FACT: body if len(body) <= RING_FACT_MAX else pack(None)}


def read_published_stores(host: Host) -> dict[str, WrittenStores | None]:
    """Return the stores by member ID. None stands for a list that is too long or unreadable."""
    stores: dict[str, WrittenStores | None] = {}
    for member in host.records.find_members_with_fact(STORES_FACT):
        fact = read_host_fact(host.records, member, STORES_FACT)
        if fact is not None and fact.body is not None:
            try:
                stores[member.hex()] = unpack(fact.body, dict[str, dict[str, str]])
            except InputError:
                stores[member.hex()] = None
    return stores
