"""Handle `stead ring conflicts` and `stead ring resolve`. The rules in commands/table.py apply."""

from __future__ import annotations

from typing import Final

from hart.toml import dumps
from steadlib.errors import NotFoundError
from supervisor.api.commands.configuration.config import format_author
from supervisor.api.commands.handlers import handler
from supervisor.api.conflicts import resolution
from supervisor.api.conflicts.core import config_merge
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.gossip.concurrency.conflicts import Conflict, list_open_conflicts
from supervisor.gossip.keys.identity import member_id
from supervisor.model.groups.config import parse_record
from supervisor.model.messages.ring import ConflictRow, ListConflicts, ResolveConflict
from supervisor.ring.status import describe_member

ID_PREFIX_MIN: Final = 4


@handler()
async def show(host: Host, request: ListConflicts, _: ProgressCallback) -> list[ConflictRow]:
    conflicts = list_open_conflicts(host.records)
    return [build_row(host, conflict, reveal=request.reveal) for conflict in conflicts]


@handler()
async def resolve(host: Host, request: ResolveConflict, say: ProgressCallback) -> ConflictRow:
    """Keep the current version of a document, or apply the change that it displaced."""
    matches = [
        conflict
        for conflict in list_open_conflicts(host.records)
        if len(request.id) >= ID_PREFIX_MIN and conflict.id.startswith(request.id.lower())
    ]
    if len(matches) != 1:
        raise NotFoundError(
            f"conflict {request.id[:40]}",
            "does not identify an open conflict",
            next="stead ring conflicts",
        )
    (conflict,) = matches
    row = build_row(host, conflict, reveal=False)
    author = format_author(host, request)
    if request.keep == "displaced":
        await resolution.apply_displaced(host, conflict, author, say)
    else:
        await resolution.discard_displaced(host, conflict, author, say)
    await resolution.mark_resolved(host, conflict)
    message = f"conflict {row.id} resolved by keeping the {request.keep} version"
    host.journal.write("ring", conflict.key, message, by=author)
    return row


def build_row(host: Host, conflict: Conflict, *, reveal: bool) -> ConflictRow:
    fork = resolution.find_config_fork(host, conflict)
    if fork is not None:
        keys = [".".join(path) for path in fork.contested_keys or fork.displaced]
    else:
        keys = [conflict.field] if conflict.field else []
    row = ConflictRow(
        id=conflict.id[:8],
        document=conflict.key,
        version=conflict.revision,
        host=describe_member(host.ring.members, member_id(conflict.author)),
        change="deletion" if conflict.is_deletion else "write",
        keys=keys,
        can_apply=resolution.can_apply(conflict),
    )
    if reveal and fork is not None:
        row.values = dumps(config_merge.apply_changes({}, fork.displaced))
    elif reveal and resolution.get_type_name(conflict) == "config":
        row.values = parse_record(conflict.displaced).text
    return row
