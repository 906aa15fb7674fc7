"""Complete a request to publish a fleet file that comes from the command line of Stead 0.4.0.

That client stores each group's configuration itself, and its declaration names the versions. It
chooses no releases, and knows neither declared electors nor *scopes*, which say which configuration
keys the file owns. The host therefore chooses the releases, and takes the rest from the previous
declaration.

The client cannot sign a *step*, the rollout with which the hosts apply an edit to one group. A
locked ring therefore refuses its request if a group needs one.
"""

from __future__ import annotations

from msgspec.structs import replace

from steadlib.errors import DeniedError
from supervisor.features.fleet.core.declaration import ConfigScope, Declaration
from supervisor.features.fleet.core.first_format import with_unknown_scopes
from supervisor.features.fleet.core.releases import GroupState, list_candidates
from supervisor.features.fleet.fleet_view import FleetView
from supervisor.features.fleet.group_edits import WantedGroup
from supervisor.model.groups.config import ConfigId
from supervisor.model.spec.spec import ServiceGroup


def complete_declaration(sent: Declaration, before: Declaration) -> Declaration:
    """Add the parts of the previous declaration that the client could not read."""
    scopes = with_unknown_scopes(sent).config_scopes
    return replace(
        sent,
        config_scopes={name: before.config_scopes.get(name, scopes[name]) for name in scopes},
        electors={name: item for name, item in before.electors.items() if sent.find_service(name)},
    )


def read_groups(view: FleetView, declaration: Declaration) -> dict[str, WantedGroup]:
    """Return each group with the configuration that the client has stored for it."""
    groups = {}
    for name in declaration.list_groups():
        service, version = declaration.find_service(name), declaration.config_versions.get(name)
        named_config = version and view.host.group_configs.find(
            ServiceGroup.parse(name), ConfigId(version)
        )
        groups[name] = WantedGroup(
            name=name,
            spec=service.spec if service is not None else None,
            config=(named_config or view.read_record(name).current_config).values_text,
            scope=declaration.config_scopes.get(name, ConfigScope()),
        )
    return groups


def list_reconfigured(view: FleetView, declaration: Declaration) -> list[str]:
    """Return the groups with a new version. They get a step, so that the wait sees a failure."""
    if view.host.records.is_locked:
        return []
    before = view.declaration.config_versions
    return [name for name, item in declaration.config_versions.items() if before.get(name) != item]


def choose_release(view: FleetView, wanted: WantedGroup) -> str | None:
    """Return the release to roll out, or None to leave that to the group's hosts."""
    if wanted.spec is None:
        return None
    state = GroupState(release=None, spec=wanted.spec, config=wanted.config)
    history = view.states.read_history(wanted.group)
    release = list_candidates(state, history, does_newest_need_edit=False)[0]
    return str(release) if release.is_full or history[-1].release is not None else None


def build_denial() -> DeniedError:
    return DeniedError(
        "this version of the stead command",
        "cannot sign the rollouts with which a locked ring changes its services",
        next="upgrade Stead on this machine, and apply the file again",
    )
