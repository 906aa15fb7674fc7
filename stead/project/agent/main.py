"""The `stead agent` loop, which serves one project command until the connection closes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Final

from stead.hosts.agent.channel import Channel
from stead.hosts.agent.dispatch import Handler, index_handlers, respond
from stead.hosts.agent.lock import take_lock
from stead.hosts.operations import Lock, ReadFile, ReadSnapshot
from stead.hosts.protocol import (
    ABILITIES,
    JOURNAL_FILE,
    LOCK_PATH,
    PROJECTS_DIR,
    PROTOCOL_VERSION,
    Call,
    Hello,
    Response,
)
from steadlib.errors import UnavailableError
from steadlib.messages import from_plain
from supervisor.base.control.client import error_from_wire

# The modules are imported in this order, and only until one handles the operation. A build needs
# the first line, and an ordinary deployment the first three.
MODULES: Final = (
    *("main", "stead.hosts.agent.commands"),
    *("stead.hosts.agent.control", "projects", "stead.hosts.agent.system"),
    *("claims", "data_files", "probes"),
    *("backup_and_restore.backups", "archiver.survey"),
    *("images", "keys", "secret_store", "services", "addresses", "group_state", "cleanup"),
    *("database_access.servers", "database_access.importing", "database_access.usage"),
    *("included_packages", "stead.hosts.agent.received_images"),
    *("backup_and_restore.sources", "backup_and_restore.staging", "backup_and_restore.cutover"),
    *("stead.fleet.ssh.depot_agent", "stead.fleet.ssh.host_agent"),
)
READ_ONLY_MODULES: Final = ("stead.fleet.ssh.read_only_agent",)


@cache
def load_handlers(module: str) -> Mapping[str, Handler]:
    path = module if module.startswith("stead.") else f"stead.project.agent.{module}"
    return index_handlers(import_module(path).OPERATIONS)


def dispatch(call: Call, channel: Channel, modules: Sequence[str] = MODULES) -> Response:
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
    """Lock the host or a build directory until this process exits."""
    take_lock(request.path, request.holder, channel.say)
    if request.path == LOCK_PATH and any(Path(PROJECTS_DIR).glob(f"*/{JOURNAL_FILE}")):
        from stead.project.agent.backup_and_restore import cutover  # This import is slow.

        cutover.settle_abandoned(channel.say)


def serve(channel: Channel, host_id: str, *, is_read_only: bool = False) -> None:
    channel.send(Hello(protocol=PROTOCOL_VERSION, id=host_id, abilities=list(ABILITIES)))
    modules: Sequence[str] = READ_ONLY_MODULES if is_read_only else MODULES
    while True:
        channel.send(dispatch(channel.receive(), channel, modules))


OPERATIONS = (acquire_lock, read_snapshot)
