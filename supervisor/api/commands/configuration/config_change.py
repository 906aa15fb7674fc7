"""Build a group's next configuration document from the current one and a change.

The new values are merged into the document unless the request replaces it entirely. If no value
differs, the current document is kept. A caller without access to secrets cannot add or move a
secret reference, because the service could reveal the secret in its log. A new document inherits
the spec of the current one, which only a fleet file or a restore changes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from copy import deepcopy
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from hart.config.declared_types import convert_to_declared_types, map_variables_to_keys
from hart.config.default_types import convert_to_default_types
from hart.config.layers import key_path, merge
from hart.config.schema import Schema
from hart.config.secret_reference import new_references
from hart.toml import dumps, loads
from steadlib.errors import ConflictError, DeniedError, FormatError, InputError, NotFoundError
from supervisor.api.feature_hooks import HOOKS
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.text import flatten_table
from supervisor.model.groups.config import ConfigDocument, parse_document
from supervisor.model.groups.config_diff import values_equal
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.template_rendering.release import refuse_non_finite


class ConfigEdit(Struct, frozen=True, kw_only=True):
    """A requested change to a group's configuration.

    `version` is an explicit number for the new version. If `expected_version` is set, the change is
    applied only if that version is current.
    """

    group: ServiceGroup
    body: bytes  # The submitted values, as TOML.
    replaces_all: bool = False  # Whether to replace the document instead of merging.
    unset_keys: tuple[str, ...] = ()  # The dotted keys to remove.
    version: int | None = None
    expected_version: int | None = None
    by: str = ""  # The author.
    reason: str = ""  # The reason, for the history.
    restore_id: str = ""  # The rollout restore that makes this change, if any.
    restores_spec: bool = False  # Whether `body` is an earlier version, whose spec returns too.
    privileged: bool = False  # Whether the change may add references to secrets.
    schema: Schema | None = None  # The schema of the group's package, if known.
    default_config: str = ""  # The default.toml of the group's package, if known.
    # Whether the values came from command-line arguments, where environment variables may be given
    # without their table.
    is_from_command_line: bool = False


def compose_document(
    edit: ConfigEdit, current_document: ConfigDocument | None, current_version: int
) -> ConfigDocument:
    """Return the document to store, or the current document if nothing changes.

    Raise ConflictError if the current version is not the expected one or the requested version is
    not newer. Raise NotFoundError if a key to unset does not exist, and DeniedError if the change
    requires access to secrets.
    """
    group = edit.group
    if edit.expected_version is not None and edit.expected_version != current_version:
        raise build_conflict_error(group, current_version)
    if edit.version is not None and edit.version <= current_version:
        raise ConflictError(
            f"configuration {edit.version} of {group}",
            f"is not newer than the current version {current_version}",
            next=f"apply it as version {current_version + 1}, or omit the version",
            current=current_version,
        )
    version = edit.version if edit.version is not None else current_version + 1
    document = apply_edit(edit, current_document, version)
    refuse_non_finite(document.parse_table(group), str(group))
    if not edit.privileged:
        refuse_new_references(group, current_document, document)
    if document is current_document or edit.restores_spec:
        return document
    return document.with_spec_of(current_document)


def apply_edit(
    edit: ConfigEdit, current_document: ConfigDocument | None, version: int
) -> ConfigDocument:
    """Return the document that results from applying the change to `current_document`."""
    group = edit.group
    submitted = convert_types(edit, parse_document(group, version, edit.body))
    document = replace(
        submitted,
        author=edit.by,
        reason=edit.reason,
        restore_id=edit.restore_id,
        applied_at=clock.wall(),
    )
    if current_document is None and not edit.unset_keys:
        return document
    base = read_base_table(current_document, group, replaces_all=edit.replaces_all)
    new_table = submitted.parse_table(group)
    if not edit.replaces_all:
        new_table = remove_keys(merge(base, new_table), edit.unset_keys, group)
    if current_document is not None and edit.version is None:
        is_readable = not current_document.read_error
        keeps_spec = not edit.restores_spec or submitted.spec_hash == current_document.spec_hash
        if (
            is_readable
            and keeps_spec
            and dumps(new_table) == dumps(current_document.parse_table(group))
        ):
            return current_document
    if edit.replaces_all or (not base and not edit.unset_keys):
        return document  # Nothing was merged, so keep the text as it was submitted.
    return replace(document, text=parse_document(group, version, dumps(new_table).encode()).text)


def contains_edit(document: ConfigDocument | None, edit: ConfigEdit) -> bool:
    """Return whether a document has all values of a change and none of its unset keys."""
    if document is None or document.read_error:
        return False
    for key in edit.unset_keys:
        with suppress(NotFoundError):
            remove_keys(deepcopy(document.parse_table(edit.group)), (key,), edit.group)
            return False  # The key could be removed, so it is still set.
    # `apply_edit` returns the same object if the values are already present.
    values_only = replace(edit, unset_keys=(), version=None)
    return apply_edit(values_only, document, document.version + 1) is document


def convert_types(edit: ConfigEdit, document: ConfigDocument) -> ConfigDocument:
    """Convert the submitted values to the types that the schema or the defaults have."""
    if edit.schema is None and not edit.is_from_command_line:
        return document
    table = converted = document.parse_table(edit.group)
    if edit.schema is not None:
        converted = convert_to_declared_types(
            map_variables_to_keys(table, edit.schema) if edit.is_from_command_line else table,
            edit.schema,
            from_command_line=edit.is_from_command_line,
        )
    if edit.is_from_command_line:
        defaults = loads(edit.default_config, thing="default.toml")
        converted = convert_to_default_types(converted, defaults, edit.schema)
    return document if values_equal(converted, table) else replace(document, text=dumps(converted))


def find_hidden_keys(
    edit: ConfigEdit,
    current_document: ConfigDocument | None,
    redact: Callable[[Mapping[str, object]], Mapping[str, object]],
) -> list[str]:
    """Return the dotted keys with hidden values that the change sets or removes.

    Reporting whether such a key changed would let the caller confirm a guess at its value. `redact`
    returns a table as the caller is allowed to see it.
    """

    def find_hidden_in(table: Mapping[str, object]) -> set[str]:
        visible = flatten_table(redact(table))
        return {
            key
            for key, value in flatten_table(table).items()
            if not values_equal(visible.get(key), value)
        }

    submitted_document = convert_types(edit, parse_document(edit.group, 1, edit.body))
    submitted = submitted_document.parse_table(edit.group)
    base = read_table_or_empty(current_document, edit.group)
    remaining = (
        {}
        if edit.replaces_all
        else remove_keys(merge(base, submitted), edit.unset_keys, edit.group)
    )
    return sorted(
        find_hidden_in(submitted) | (find_hidden_in(base) - flatten_table(remaining).keys())
    )


def describe_empty_input(edit: ConfigEdit, current_document: ConfigDocument | None) -> str:
    """Describe the effect of input that has no keys, or return "" for any other input.

    Empty input can come from a failed command earlier in a shell pipeline.
    """
    if edit.unset_keys or parse_document(edit.group, 1, edit.body).parse_table(edit.group):
        return ""
    key_count = 0
    if current_document is not None and not current_document.read_error:
        key_count = len(flatten_table(current_document.parse_table(edit.group)))
    if not edit.replaces_all or current_document is None or not key_count:
        return "the input has no keys: nothing changes"
    undo = f"stead config revert {edit.group} {current_document.version}"
    return (
        f"the input has no keys: resetting {key_count} key(s) of {edit.group} to their defaults; "
        f"to undo: {undo}"
    )


def read_base_table(
    current_document: ConfigDocument | None, group: ServiceGroup, *, replaces_all: bool
) -> dict[str, object]:
    """Return the table into which the new values are merged."""
    if current_document is None or replaces_all:
        return {}
    try:
        return current_document.parse_table(group)
    except FormatError as error:
        raise FormatError(
            error.thing,
            f"{error.cause}; cannot merge changes into it",
            next="pass the complete configuration with --replace",
        ) from None


def remove_keys(
    table: dict[str, object], keys: tuple[str, ...], group: ServiceGroup
) -> dict[str, object]:
    """Remove dotted keys from a table in place, along with any tables left empty."""
    for key in keys:
        path = key_path(key)
        *parent_path, name = path
        tables = [table]  # The tables along the path, from the outermost to the innermost.
        for part in parent_path:
            nested = tables[-1].get(part)
            tables.append(nested if isinstance(nested, dict) else {})
        if name not in tables[-1]:
            raise NotFoundError(
                f"key {key}",
                f"is not in the configuration of {group}",
                next=f"stead config show {group} --why {key}",
            )
        del tables[-1][name]
        for parent, part, child in zip(
            reversed(tables[:-1]), reversed(path[:-1]), reversed(tables[1:]), strict=True
        ):
            if not child:
                del parent[part]
    return table


def build_conflict_error(group: ServiceGroup, current: object) -> ConflictError:
    return ConflictError(
        f"configuration of {group}",
        f"the current version is {current}",
        next=f"review the changes with `stead config diff {group}`, then apply again",
        current=current,
    )


def refuse_new_references(
    group: ServiceGroup,
    current_document: ConfigDocument | None,
    new_document: ConfigDocument | None,
) -> None:
    """Raise DeniedError if `new_document` adds a secret reference to `current_document`."""
    for key, reference in new_references(
        read_table_or_empty(current_document, group), read_table_or_empty(new_document, group)
    ).items():
        raise DeniedError(
            f"configuration of {group}",
            f"setting {key} to reference the secret {reference} requires the administer role",
            next="leave secret references unchanged, or ask an administrator",
            status=403,
        )


def check_earlier_config(host: Host, group: ServiceGroup, earlier: Mapping[str, Any]) -> None:
    """Raise an error if a group's return to a stored configuration would harm other groups."""
    present = read_table_or_empty(host.proposer.latest_config(group), group)
    for feature in HOOKS:
        feature.check_earlier_config(host, str(group), present, earlier)


def read_table_or_empty(document: ConfigDocument | None, group: ServiceGroup) -> dict[str, Any]:
    """Return a document's table, or an empty table if it is missing or unreadable."""
    try:
        return document.parse_table(group) if document is not None else {}
    except InputError:
        return {}
