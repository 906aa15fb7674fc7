"""Find the keys of a group's configuration that a fleet file has put there.

If the next file has no `[config]` table for the group, these keys are removed. Keys in `[keep]`,
and keys that were only ever set by hand, are left alone.

For example, the file has set `port`, and an operator has added `debug` by hand. Deleting the table
removes `port` and leaves `debug`. A key is given as its path, such as `("db", "port")`.

A group does not always run the declared version: its change may be unfinished, or rolled back. It
then still has the keys of earlier files, which the stored versions show.

A group's *scope* lists the keys that the file owns: those of its secrets, and the *implied* ones
that Stead derives, such as routes. Its `kept` keys are those in `[keep]`.
"""

from __future__ import annotations

from collections.abc import Iterable

from hart.config.secret_reference import references
from supervisor.fleet.core.group_comparison import GroupRecord, read_table, without_keys
from supervisor.model.groups.config import ConfigDocument
from supervisor.model.groups.config_diff import values_equal
from supervisor.model.groups.config_form import flatten_leaves

KeyPath = tuple[str, ...]


def list_declared_keys(record: GroupRecord, *, is_behind: bool) -> list[KeyPath]:
    """Return the file's keys in a declared group. `is_behind` says that it has an older state."""
    scope, current = record.scope, record.current_config
    present = _read_values(current, scope.kept)
    declared = _read_values(record.declared_config, scope.kept)
    # The keys of secrets and the implied ones are the file's, with or without a table.
    paths = {
        tuple(map(str, path))
        for path in references(read_table(current.text))
        if ".".join(map(str, path)) in scope.secret_keys
    }
    paths.update(scope.implied_keys)
    if has_table(record):
        paths |= present.keys() & declared.keys()
        if is_behind:
            paths.update(list_table_keys(current, record.earlier_configs))
    elif is_behind and record.declared_config is not None:
        # Without a table, the declared version lacks an earlier key only if the file removed it.
        earlier = {path for item in record.earlier_configs for path in _read_values(item)}
        paths |= (present.keys() & earlier) - declared.keys()
    return sorted(paths & present.keys())


def has_table(record: GroupRecord) -> bool:
    """Return whether the declared file is known to have a table for the group."""
    scope = record.scope
    # An older Stead has configured a group only for a table or for a secret.
    return not scope.secret_keys if scope.has_table is None else scope.has_table


def list_table_keys(current: ConfigDocument, stored: Iterable[ConfigDocument]) -> list[KeyPath]:
    """Return the keys of `current` that still have a value that a file has stated or implied."""
    tables = [_read_file_values(item) for item in stored if item.is_declared]
    return sorted(
        path
        for path, value in _read_values(current).items()
        if any(path in table and values_equal(table[path], value) for table in tables)
    )


def _read_file_values(document: ConfigDocument) -> dict[KeyPath, object]:
    """Return the values that a file has put into a version: all of them if it had a table."""
    values, secret_paths = _read_values(document), references(read_table(document.text))
    if document.is_from_table:
        return values
    owned = {*secret_paths, *document.implied_keys}
    return {path: value for path, value in values.items() if path in owned}


def _read_values(
    document: ConfigDocument | None, kept: tuple[KeyPath, ...] = ()
) -> dict[KeyPath, object]:
    table = read_table(document.text) if document is not None else {}
    return flatten_leaves(without_keys(table, kept))
