"""Take a project's variables and secrets, and its servers' settings, from their backups.

The keys that Stead derives from `stead.toml` are left out, because the deployment sets them again.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from hart.config.secret_reference import RING, references
from hart.toml import loads
from stead.apply.ring import Ring
from stead.cli.project.variable_store import VariableStore
from stead.files.project_directory import ProjectDirectory
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from supervisor.fleet.core.group_comparison import without_keys
from supervisor.fleet.core.project_variables import list_changed_keys, name_key
from supervisor.model.backups.tasks import SavedGroup
from supervisor.model.secrets.versions import split_name


def stage_saved_variables(
    checkout: ProjectDirectory, ring: Ring, state: RingState, saved: SavedGroup
) -> dict[str, Any]:
    """Store a declared project's saved secrets, and return the variables that refer to them."""
    group, store = checkout.project.group, VariableStore(checkout, ring, state)
    present = without_keys(store.read_config(), state.get_group(group).file_keys)
    return store.stage(*read_saved_variables(saved, str(group), present))


def stage_server_settings(
    checkout: ProjectDirectory,
    ring: Ring,
    state: RingState,
    saved: Mapping[str, SavedGroup],
    hosts: Mapping[str, Collection[str]],
) -> dict[str, dict[str, Any]]:
    """Store the secrets that a user has set for the servers, and return their settings by group.

    `saved` and `hosts` are by service. An undeclared project gets the settings at once.
    """
    tables = {}
    for name, settings in saved.items():
        if not settings.config:  # The backup does not record them.
            continue
        group, store = (
            f"{name}.default",
            VariableStore(checkout, ring, state, hosts[name], server=name),
        )
        table = store.stage(*read_saved_variables(settings, group, {}))
        if state.fleet.declaration.services:
            tables[group] = table
        elif table:
            store.store_first(table)
    return tables


def read_saved_variables(
    saved: SavedGroup, group: str, present: Mapping[str, Any]
) -> tuple[dict[str, Any], dict[str, str]]:
    """Return the plain variables, and the secrets by dotted key.

    `present` has the variables of now. If a user has since set a key that Stead had generated, such
    as SECRET_KEY, its generated value returns as a variable.
    """
    present_names = list_changed_keys({}, present)
    derived = [path for path in saved.file_keys if name_key(path) not in present_names]
    table = without_keys(loads(saved.config, thing="the configuration in the backup"), derived)
    secrets = {}
    for keys, reference in references(table).items():
        owner, _, name = reference.name.partition("/")
        path = tuple(key for key in keys if isinstance(key, str))
        if reference.source != RING or owner != group or path != keys:
            continue
        value = saved.secrets.get(name, saved.secrets.get(split_name(name)[0]))
        if value is None:
            cause = f"lacks the value of {name_key(path)}"
            raise ConflictError("the backup", cause, next="choose another one: stead backup --list")
        secrets[path] = value
    return without_keys(table, secrets), {".".join(path): value for path, value in secrets.items()}
