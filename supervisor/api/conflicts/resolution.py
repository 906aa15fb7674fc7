"""Combine the two sides of a conflict, or put the displaced side into effect.

A conflict is a write that lost to a concurrent one (see gossip/concurrency/conflicts.py).
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from hart.toml import dumps
from steadlib.errors import ConflictError, SteadError
from supervisor.api.commands.configuration.config import apply_change
from supervisor.api.commands.configuration.config_change import ConfigEdit, read_table_or_empty
from supervisor.api.conflicts.core import config_merge
from supervisor.api.conflicts.core.ancestry import find_branch
from supervisor.api.conflicts.core.rollouts import is_request_met, is_reverting
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback, ignore
from supervisor.cluster.rollout.core import document
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.gossip.concurrency.conflicts import Conflict, Stage
from supervisor.gossip.concurrency.lineage import parse_version
from supervisor.gossip.keys.identity import verify_record
from supervisor.gossip.messages import Record
from supervisor.gossip.record_types import classify_key
from supervisor.model.groups.config import parse_record
from supervisor.model.messages.config import ApplyConfig
from supervisor.model.secrets import sealed
from supervisor.model.secrets.removed_readers import get_removed_readers
from supervisor.model.spec.spec import ServiceGroup

# The fields that say who made a change, when and why, and not what it was.
DESCRIPTIVE_FIELDS: Final = frozenset({"by", "at", "why", "checkout"})
# The documents that can be replaced with a displaced version. The others record a process.
REPLACEABLE_TYPES: Final = frozenset({"config", "file", "secret", "freeze"})
REPLACEABLE_KEYS: Final = frozenset({"ring/freeze", "ring/join-rules"})


def get_type_name(conflict: Conflict) -> str:
    place = classify_key(conflict.key)
    return place.record_type.name if place is not None else ""


def can_apply(conflict: Conflict) -> bool:
    """Return whether `apply_displaced` supports the conflict."""
    has_content = conflict.body is not None or conflict.is_deletion
    return has_content and (
        get_type_name(conflict) in REPLACEABLE_TYPES or conflict.key in REPLACEABLE_KEYS
    )


def find_config_fork(host: Host, conflict: Conflict) -> config_merge.Fork | None:
    history = host.records.history(conflict.key)
    if get_type_name(conflict) != "config" or not history:
        return None
    return config_merge.find_fork(ServiceGroup.parse(conflict.group), conflict.displaced, history)


async def mark_resolved(host: Host, conflict: Conflict) -> None:
    record = host.records.get(conflict.record_key)
    if record is not None and record.version.major == Stage.OPEN:
        await host.ring.put(record.key, conflict.encode_resolution(), expect=Stage.OPEN)


async def combine(host: Host, conflict: Conflict) -> bool:
    """Put both sides into effect if they do not contradict each other, and return whether they are.

    Raise SteadError if the combination is invalid or cannot be written.
    """
    current = host.records.get(conflict.key)
    if current is None or conflict.field or (conflict.body is None and not conflict.is_deletion):
        return False
    if conflict.is_deletion or current.body is None:
        return conflict.is_deletion and current.body is None
    match get_type_name(conflict):
        case "config":
            return await _combine_configs(host, conflict)
        case "change":
            return _is_rollout_request_met(host, conflict)
        case "secret":
            return await _combine_readers(host, conflict, current)
        case _:
            return _get_content(conflict.displaced) == _get_content(current)


async def apply_displaced(host: Host, conflict: Conflict, by: str, say: ProgressCallback) -> None:
    """Put the displaced side into effect. For a configuration, only the keys that it changed."""
    if not can_apply(conflict):
        raise ConflictError(
            f"the displaced change to {conflict.key}",
            "cannot be applied from the conflict",
            next=(
                "run the original command again; then stead ring resolve "
                f"{conflict.id[:8]} --keep current"
            ),
        )
    if get_type_name(conflict) != "config":
        await host.ring.put(conflict.key, conflict.body, expect=None, requested=True)
        host.sync.notify_services_soon()
        return
    group = ServiceGroup.parse(conflict.group)
    if (fork := find_config_fork(host, conflict)) is not None:
        table = config_merge.apply_changes(_read_active_config(host, group), fork.displaced)
    else:
        table = parse_record(conflict.displaced).parse_table(group)
    await _apply_config(host, conflict, table, by, say)


async def discard_displaced(host: Host, conflict: Conflict, by: str, say: ProgressCallback) -> None:
    """Apply the current side's values if a rollout has left the contested ones in effect."""
    if (fork := find_config_fork(host, conflict)) is None or not fork.contested_keys:
        return
    active = _read_active_config(host, ServiceGroup.parse(conflict.group))
    contested = {path: fork.displaced[path] for path in fork.contested_keys}
    if not config_merge.find_changes(active, config_merge.apply_changes(active, contested)):
        table = config_merge.apply_changes(active, fork.current)
        await _apply_config(host, conflict, table, by, say)


async def _combine_configs(host: Host, conflict: Conflict) -> bool:
    group = ServiceGroup.parse(conflict.group)
    fork = find_config_fork(host, conflict)
    if fork is None or fork.contested_keys:
        return False
    stored = host.group_configs.list_stored(group)
    if any(entry.is_declared and entry.version in fork.versions for entry in stored):
        return False  # Such a version may only take effect together with its release and spec.
    needs_rollout = parse_record(conflict.displaced).uses_rollout
    if needs_rollout and not host.proposer.uses_rolling_strategy(group):
        return False  # Until a member is known, the untested result would apply to all at once.
    # Both sides use the same version numbers, so it is unknown which side's version failed.
    rollouts = host.rollouts.revisions(group)
    if any(is_reverting(entry) and entry.target.config in fork.versions for entry in rollouts):
        return False
    # A rollout of the displaced side may be the one that decides which version is active.
    table = config_merge.apply_changes(
        _read_active_config(host, group), fork.current, fork.displaced
    )
    await _apply_config(host, conflict, table, f"stead@{host.sys.hostname}", ignore)
    return True


def _read_active_config(host: Host, group: ServiceGroup) -> dict[str, object]:
    active = host.proposer.latest_config(group)
    return active.parse_table(group) if active is not None else {}


async def _apply_config(
    host: Host, conflict: Conflict, table: config_merge.Table, by: str, say: ProgressCallback
) -> None:
    group = ServiceGroup.parse(conflict.group)
    if not config_merge.find_changes(_read_active_config(host, group), table):
        return
    author = parse_record(conflict.displaced).author
    edit = ConfigEdit(
        group=group,
        body=dumps(table).encode(),
        replaces_all=True,
        expected_version=host.group_configs.current_version(group),
        by=by,
        reason=f"concurrent change by {author}",
        privileged=True,
    )
    await apply_change(host, edit, ApplyConfig(group=str(group), body=edit.body, wait_s=0), say)


def _is_rollout_request_met(host: Host, conflict: Conflict) -> bool:
    group = ServiceGroup.parse(conflict.group)
    displaced, _ = document.read_or_none(conflict.displaced, group)
    current = host.rollouts.get_rollout(group)
    branch = find_branch(conflict.displaced, host.records.history(conflict.key))
    first, _ = document.read_or_none(branch.first if branch is not None else None, group)
    if displaced is None or current is None or first is None:
        return False
    displaced = replace(displaced, base=first.base)

    def read_table(state: RolloutTarget) -> config_merge.Table:
        return read_table_or_empty(host.group_configs.find(group, state.config_id), group)

    has_config = False
    if host.group_configs.find(group, displaced.target.config_id) is not None:
        changes = config_merge.find_changes(
            read_table(displaced.base), read_table(displaced.target)
        )
        # A change that had succeeded must not be lost when the current rollout fails.
        has_succeeded = displaced.result is document.Result.DONE
        intended = read_table(current.desired if has_succeeded else current.target)
        has_config = not config_merge.find_changes(
            intended, config_merge.apply_changes(intended, changes)
        )
    return is_request_met(displaced, current, has_config=has_config)


async def _combine_readers(host: Host, conflict: Conflict, current: Record) -> bool:
    """Combine two versions of a secret that have the same value."""
    group, name = conflict.group, conflict.key.rpartition("/")[2]
    own_key = host.ring.identity.key
    kept, lost = (sealed.parse(body or b"") for body in (current.body, conflict.body))
    try:
        kept_value, lost_value = (sealed.unseal(s, group, name, own_key) for s in (kept, lost))
    except SteadError:
        return False
    # Anyone can write a conflict record, but only a reader may add readers.
    is_from_reader = conflict.author in kept.readers and verify_record(
        conflict.displaced, host.records.ring
    )
    if kept_value != lost_value or not is_from_reader:
        return False
    added = lost.readers.keys() - kept.readers.keys() - get_removed_readers(host.records, group)
    if added:
        secret = sealed.change_readers(kept, group, name, own_key, add=added)
        await host.ring.put(
            conflict.key, secret.encode_body(), expect=current.version.major, requested=True
        )
    return True


def _get_content(record: Record) -> object:
    fields = parse_version(record).fields or {}
    return {name: value for name, value in fields.items() if name not in DESCRIPTIVE_FIELDS}
