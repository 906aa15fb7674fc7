"""Merge two concurrent versions of a group's configuration, key by key."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec import Struct

from steadlib.errors import InputError
from supervisor.api.conflicts.core.ancestry import find_branch
from supervisor.gossip.concurrency.lineage import parse_version
from supervisor.gossip.messages import Record
from supervisor.model.groups.config import parse_record
from supervisor.model.groups.config_diff import values_equal
from supervisor.model.groups.config_form import flatten_leaves
from supervisor.model.spec.spec import ServiceGroup

KeyPath = tuple[str, ...]
Table = Mapping[str, Any]
Changes = dict[KeyPath, Any]
REMOVED: Final = None  # The value of a removed key in `Changes`. TOML has no null.


class Fork(Struct, frozen=True, kw_only=True):
    """The changes on both sides since their common ancestor.

    `versions` holds the version numbers that either side has used since then.
    """

    displaced: Changes
    current: Changes
    versions: frozenset[int]
    has_current_request: bool  # False if only hosts have written on the current side.

    @property
    def contested_keys(self) -> list[KeyPath]:
        """The keys that the two sides have changed in different ways."""
        if not self.has_current_request:
            return []
        return sorted(
            path
            for path, value in self.displaced.items()
            if any(
                _contradict(path, value, other_path, other_value)
                for other_path, other_value in self.current.items()
            )
        )


def find_fork(group: ServiceGroup, displaced: Record, history: Sequence[Record]) -> Fork | None:
    """Compare a displaced version with the newest one in `history`.

    Return None if a version is unreadable or the common ancestor is no longer stored.
    """
    if (branch := find_branch(displaced, history)) is None:
        return None
    current, lost = parse_version(history[0]), parse_version(displaced)
    forked_at = branch.ancestor.version.major if branch.ancestor is not None else 0
    # It takes two versions to make a change and to undo it.
    later = (
        parse_record(item) for item in history if item.body and item.version.major > forked_at + 1
    )
    try:
        base, displaced_table, current_table = (
            parse_record(record).parse_table(group) if record and record.body else {}
            for record in (branch.ancestor, displaced, current.record)
        )
        was_undone = any(
            not document.reverted_version and not find_changes(base, document.parse_table(group))
            for document in later
        )
    except InputError:
        return None
    displaced_changes = find_changes(base, displaced_table)
    current_changes = find_changes(base, current_table)
    if was_undone:  # An operator has asked for the old values, so they count as changes too.
        values = flatten_leaves(current_table)
        current_changes = {
            key: values.get(key, REMOVED) for key in displaced_changes
        } | current_changes
    return Fork(
        displaced=displaced_changes,
        current=current_changes,
        versions=frozenset(
            record.version.major
            for record in (displaced, *history)
            if record.version.major > forked_at
        ),
        has_current_request=current.known_lineage is None
        or not lost.lineage.covers(current.lineage),
    )


def find_changes(before: Table, after: Table) -> Changes:
    old, new = flatten_leaves(before), flatten_leaves(after)
    removed = dict.fromkeys(old.keys() - new.keys(), REMOVED)
    return removed | {
        path: value for path, value in new.items() if not values_equal(old.get(path), value)
    }


def apply_changes(table: Table, *all_changes: Changes) -> dict[str, Any]:
    """Return a table with changes applied in order."""
    values = flatten_leaves(table)
    for changes in all_changes:
        for path, value in changes.items():
            if value is REMOVED:
                values.pop(path, None)
                continue
            for other in [other for other in values if other != path and _overlap(path, other)]:
                del values[other]
            values[path] = value
    result: dict[str, Any] = {}
    for (*parents, name), value in values.items():
        nested = result
        for parent in parents:
            nested = nested.setdefault(parent, {})
        nested[name] = value
    return result


def _contradict(path: KeyPath, value: Any, other_path: KeyPath, other_value: Any) -> bool:
    if path == other_path:
        return not values_equal(value, other_value)
    return _overlap(path, other_path) and value is not REMOVED and other_value is not REMOVED


def _overlap(path: KeyPath, other: KeyPath) -> bool:
    return path[: len(other)] == other[: len(path)]
