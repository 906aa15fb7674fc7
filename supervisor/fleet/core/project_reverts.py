"""Record how to undo a change of a project's variables, and rebuild an earlier state from that.

The ring stores fewer versions of a configuration than the history has states. Each state therefore
has the *former values* of the keys that it has changed. A secret appears only as its reference.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec import Struct

from hart.config.layers import merge
from hart.config.secret_reference import references
from hart.toml import dumps, loads
from supervisor.model.groups.config_diff import values_equal
from supervisor.model.groups.config_form import flatten_leaves

FORMER_VALUES_MAX: Final = 1024  # In characters. The history is a part of the declaration.

Table = Mapping[str, Any]


class FormerValues(Struct, frozen=True, omit_defaults=True):
    text: str = ""  # The values that the change has replaced or removed, as TOML.
    added: tuple[tuple[str, ...], ...] = ()  # The paths of the keys that it has added.

    def parse(self) -> dict[str, Any]:
        return loads(self.text, thing="the project's history")

    def list_secrets(self) -> set[str]:
        """Return the secrets that the values refer to, each as GROUP/NAME."""
        return {reference.name for reference in references(self.parse()).values()}


def record_former_values(before: Table, after: Table) -> FormerValues | None:
    """Return what undoes a change, or None if that is too large."""
    old, new = flatten_leaves(before), flatten_leaves(after)
    replaced = {
        path: value for path, value in old.items() if not values_equal(value, new.get(path))
    }
    added = tuple(sorted(new.keys() - old.keys()))
    text = dumps(unflatten(replaced)) if replaced else ""
    size = len(text) + sum(len(name) for path in added for name in path)
    return FormerValues(text, added) if size <= FORMER_VALUES_MAX else None


def undo(table: Table, changes: Sequence[FormerValues]) -> dict[str, Any]:
    """Return a configuration as it was before the changes, of which the oldest is the first."""
    values = flatten_leaves(table)
    for change in reversed(changes):
        values = {path: value for path, value in values.items() if path not in change.added}
        values |= flatten_leaves(change.parse())
    return unflatten(values)


def unflatten(values: Mapping[tuple[str, ...], object]) -> dict[str, Any]:
    return merge({}, *(_nest(path, value) for path, value in values.items()))


def _nest(path: tuple[str, ...], value: object) -> dict[str, object]:
    return {path[0]: _nest(path[1:], value) if path[1:] else value}
