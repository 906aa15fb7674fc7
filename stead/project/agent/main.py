"""The `stead agent` loop, which serves one project command until the connection closes."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path

from stead.agent.channel import Channel
from stead.agent.dispatch import Handler, index_handlers, respond
from stead.agent.lock import take_lock
from stead.hosts.operations import Lock, ReadFile, ReadSnapshot, Unlock
from stead.hosts.protocol import (
    ABILITIES,
    JOURNAL_FILE,
    LOCK_PATH,
    PROTOCOL_VERSION,
    Call,
    Hello,
    Response,
)
from steadlib.errors import UnavailableError
from steadlib.messages import from_plain
from supervisor.base.control.client import error_from_wire
from supervisor.model.storage.project_paths import PROJECTS_DIR
lazy from stead.agent import (
    builds_and_transfers,
    data_files,
    depot,
    included_packages,
    read_only,
    received_images,
    request_forwarding,
    supervisor_setup,
    webhook_trial,
)
lazy from stead.project.agent import (
    addresses,
    claims,
    cleanup,
    database_passwords,
    fleet_hosts,
    group_state,
    images,
    keys,
    probes,
    projects,
    secret_store,
    services,
)
lazy from stead.project.agent.archiver import survey
lazy from stead.project.agent.backup_and_restore import backups, cutover, sources, staging
lazy from stead.project.agent.database_access import importing, servers, usage

Operations = tuple[Handler, ...]
_held_locks: dict[str, int] = {}  # The descriptors, by path.


def iter_operations() -> Iterator[Operations]:
    """Yield the handlers by module. A module is imported only once the caller has come that far."""
    yield OPERATIONS
    yield builds_and_transfers.OPERATIONS  # A build needs no more.
    yield request_forwarding.OPERATIONS
    yield projects.OPERATIONS
    yield supervisor_setup.OPERATIONS
    yield claims.OPERATIONS
    yield data_files.OPERATIONS
    yield probes.OPERATIONS  # An ordinary deployment needs no more.
    yield backups.OPERATIONS
    yield survey.OPERATIONS
    yield images.OPERATIONS
    yield keys.OPERATIONS
    yield secret_store.OPERATIONS
    yield database_passwords.OPERATIONS
    yield services.OPERATIONS
    yield addresses.OPERATIONS
    yield group_state.OPERATIONS
    yield cleanup.OPERATIONS
    yield servers.OPERATIONS
    yield importing.OPERATIONS
    yield usage.OPERATIONS
    yield included_packages.OPERATIONS
    yield received_images.OPERATIONS
    yield sources.OPERATIONS
    yield staging.OPERATIONS
    yield cutover.OPERATIONS
    yield depot.OPERATIONS
    yield fleet_hosts.OPERATIONS
    yield webhook_trial.OPERATIONS


@cache
def load_handlers(operations: Operations) -> Mapping[str, Handler]:
    return index_handlers(operations)


def dispatch(call: Call, channel: Channel, *, is_read_only: bool = False) -> Response:
    modules: Iterable[Operations] = [read_only.OPERATIONS] if is_read_only else iter_operations()
    tables = (table for table in map(load_handlers, modules) if call.operation in table)
    return respond(call, next(tables, {}), channel)


def read_snapshot(request: ReadSnapshot, channel: Channel) -> list[Response | None]:
    replies: list[Response | None] = [None] * len(request.queries)
    for index, query in enumerate(request.queries):
        if query.operation == ReadFile.wire_name():
            with suppress(OSError):
                path = Path(from_plain(query.fields, ReadFile, thing="query").path)
                replies[index] = Response(chunk=path.read_bytes(), result=None)
        elif (response := dispatch(query, channel)).error is None:
            replies[index] = response
        elif isinstance(error_from_wire(response.error), UnavailableError):
            break  # Each further query would wait for a supervisor that hangs.
    return replies


def acquire_lock(request: Lock, channel: Channel) -> None:
    """Lock the host or a build directory until this process exits, or releases the host."""
    _held_locks[request.path] = take_lock(request.path, request.holder, channel.say)
    if request.path == LOCK_PATH and any(Path(PROJECTS_DIR).glob(f"*/{JOURNAL_FILE}")):
        cutover.settle_abandoned(channel.say)


def release_lock(_: Unlock) -> None:
    if LOCK_PATH in _held_locks:
        os.close(_held_locks.pop(LOCK_PATH))


def serve(channel: Channel, host_id: str, *, is_read_only: bool = False) -> None:
    channel.send(Hello(protocol=PROTOCOL_VERSION, id=host_id, abilities=list(ABILITIES)))
    while True:
        channel.send(dispatch(channel.receive(), channel, is_read_only=is_read_only))


OPERATIONS = (acquire_lock, release_lock, read_snapshot)
