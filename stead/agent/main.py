"""The `stead agent` loop, which serves one command until the connection closes."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping
from functools import cache

from stead.agent.channel import Channel
from stead.agent.dispatch import Handler, index_handlers, respond
from stead.agent.lock import take_lock
from stead.hosts.operations import Lock, Unlock
from stead.hosts.protocol import (
    ABILITIES,
    LOCK_PATH,
    PROTOCOL_VERSION,
    Call,
    Hello,
    Response,
)
lazy from stead.agent import (
    addresses,
    builds_and_transfers,
    data_files,
    database_import,
    database_servers,
    depot,
    group_settings,
    held_packages,
    included_packages,
    keys,
    logs,
    project_records,
    read_only,
    received_images,
    request_forwarding,
    supervisor_setup,
    teardown,
    webhook_trial,
)

Operations = tuple[Handler, ...]
_held_locks: dict[str, int] = {}  # The descriptors, by path.


def iter_operations() -> Iterator[Operations]:
    """Yield the handlers by module. A module is imported only once the caller has come that far."""
    yield OPERATIONS
    yield builds_and_transfers.OPERATIONS  # A build needs no more.
    yield request_forwarding.OPERATIONS
    yield supervisor_setup.OPERATIONS
    yield held_packages.OPERATIONS
    yield group_settings.OPERATIONS
    yield data_files.OPERATIONS  # An ordinary deployment needs no more.
    yield keys.OPERATIONS
    yield logs.OPERATIONS
    yield addresses.OPERATIONS
    yield included_packages.OPERATIONS
    yield received_images.OPERATIONS
    yield depot.OPERATIONS
    yield database_servers.OPERATIONS
    yield database_import.OPERATIONS
    yield teardown.OPERATIONS
    yield webhook_trial.OPERATIONS
    yield project_records.OPERATIONS


@cache
def load_handlers(operations: Operations) -> Mapping[str, Handler]:
    return index_handlers(operations)


def dispatch(call: Call, channel: Channel, *, is_read_only: bool = False) -> Response:
    modules: Iterable[Operations] = [read_only.OPERATIONS] if is_read_only else iter_operations()
    tables = (table for table in map(load_handlers, modules) if call.operation in table)
    return respond(call, next(tables, {}), channel)


def acquire_lock(request: Lock, channel: Channel) -> None:
    """Lock the host or a build directory until this process exits, or releases the host."""
    _held_locks[request.path] = take_lock(request.path, request.holder, channel.say)


def release_lock(_: Unlock) -> None:
    if LOCK_PATH in _held_locks:
        os.close(_held_locks.pop(LOCK_PATH))


def serve(channel: Channel, host_id: str, *, is_read_only: bool = False) -> None:
    channel.send(Hello(protocol=PROTOCOL_VERSION, id=host_id, abilities=list(ABILITIES)))
    while True:
        channel.send(dispatch(channel.receive(), channel, is_read_only=is_read_only))


OPERATIONS = (
    acquire_lock,
    release_lock,
)
