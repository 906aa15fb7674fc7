"""Take a project's variables and secrets, and its servers' settings, from their backups.

The keys that Stead derives from `stead.toml` are left out, because the deployment sets them again.
A generated secret of the application, such as SECRET_KEY, may have encrypted the restored data. If
the project has got another value since, the saved one therefore returns as a variable.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final

from hart.config.secret_reference import RING, references
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_url import URL_PATH
from hart.toml import loads
from stead.apply.ring import Ring
from stead.cli.project.variable_store import VariableStore
from stead.files import variables
from stead.files.project_directory import ProjectDirectory
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from supervisor.fleet.core.group_comparison import without_keys
from supervisor.fleet.core.project_variables import list_changed_keys, name_key
from supervisor.model.backups.tasks import SavedGroup
from supervisor.model.secrets.versions import split_name

SAVED_CONFIG: Final = "the configuration in the backup"


def stage_saved_variables(
    checkout: ProjectDirectory, ring: Ring, state: RingState, saved: SavedGroup
) -> dict[str, Any]:
    """Store a declared project's saved secrets, and return the variables that refer to them."""
    group, store = checkout.project.group, VariableStore(checkout, ring, state)
    present = without_keys(store.read_config(), state.get_group(group).file_keys)
    plain, secrets = read_saved_variables(saved, str(group), present)
    generated = read_generated_secrets(saved)
    unchanged = store.find_unchanged(generated)
    changed = {key: value for key, value in generated.items() if key not in unchanged}
    return store.stage(plain, changed | secrets)


def read_generated_secrets(saved: SavedGroup) -> dict[str, str]:
    """Return the application's own generated secrets by dotted key, without its logins."""
    names = variables.map_keys_to_secret_names(loads(saved.config, thing=SAVED_CONFIG))
    paths = (path for path in saved.file_keys if path[0] not in BACKING_SERVICES)
    keys = {".".join(path) for path in paths if path != URL_PATH}
    values = {key: _find_value(saved, names[key]) for key in sorted(keys & names.keys())}
    return {key: value for key, value in values.items() if value is not None}


def _find_value(saved: SavedGroup, name: str) -> str | None:
    return saved.secrets.get(name, saved.secrets.get(split_name(name)[0]))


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
        present = without_keys(store.read_config(), state.get_group(group).file_keys)
        table = store.stage(*read_saved_variables(settings, group, present))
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
    table = without_keys(loads(saved.config, thing=SAVED_CONFIG), derived)
    secrets = {}
    for keys, reference in references(table).items():
        owner, _, name = reference.name.partition("/")
        path = tuple(key for key in keys if isinstance(key, str))
        if reference.source != RING or owner != group or path != keys:
            continue
        if (value := _find_value(saved, name)) is None:
            cause = f"lacks the value of {name_key(path)}"
            raise ConflictError("the backup", cause, next="choose another one: stead backup --list")
        secrets[path] = value
    return without_keys(table, secrets), {".".join(path): value for path, value in secrets.items()}
