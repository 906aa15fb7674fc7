"""Plan a project's settings in the reverse proxy, whose configuration all owners share.

A rollout of the proxy returns its whole configuration after a failure, so a project's change has no
step for it. The command merges the project's own keys into that configuration instead:

- A restriction is added before the revision. The hosts enforce it at once, and also take it from
  the declaration (supervisor/fleet/site_restrictions.py). The command thus waits for no proxy, and
  leaves the key to a later apply while the fleet file is changing the configuration.
- A restriction is removed or widened only after the change has succeeded, because a release that
  is rolled back may depend on it. The redirect to a new canonical domain waits for that too.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from hart.config.layers import get_path, merge
from stead.files.completed_fleet import CompletedFleet
from stead.files.inherited_addresses import KeyPath
from stead.plan.configuration import nest, read_config
from stead.plan.lines import PlanLine
from stead.plan.plan_steps import ChangeProxySettings
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.proxy_sharing import list_declared_restrictions
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.site_access import NETWORKS_KEY, PASSWORD_KEY, RESTRICTIONS, is_stricter

CANONICAL_KEY: Final = "canonical-domain"
UNSET_RULES: Final[Mapping[str, object]] = {CANONICAL_KEY: "", NETWORKS_KEY: [], PASSWORD_KEY: ""}
TITLES: Final = {**RESTRICTIONS, CANONICAL_KEY: "canonical domain"}


def plan_proxy_settings(
    fleet: CompletedFleet, state: RingState
) -> tuple[list[ChangeProxySettings], list[ChangeProxySettings]]:
    """Return the steps before the revision, and those after its success."""
    if fleet.owner == FLEET_FILE:
        return [], []
    config = read_config(state.get_group(PROXY_GROUP))
    first: dict[KeyPath, object] = {}
    last: dict[KeyPath, object] = {}
    wanted = _list_wanted_values(fleet)
    for path, value in wanted.items():
        stored = get_path(config, path)
        if (value or None) == (stored or None):
            continue
        if path[-1] == CANONICAL_KEY and stored and stored not in fleet.domains:
            first[path] = ""  # The change takes that domain away.
        if _may_precede(path, stored, value):
            first[path] = value
        elif first.get(path) != value:
            last[path] = value
    kept = _list_unstored_restrictions(fleet, state, config)
    # After its success, the change removes them like those that were stored all along.
    last |= {path: wanted[path] for path in kept if path in wanted}
    is_declared = not kept and all(path[-1] in RESTRICTIONS for path in first)
    if last or not is_declared:
        require_settled_proxy(state)
    elif state.fleet.is_proxy_changing:
        return [], []
    return _build_steps(first | kept, waits=not is_declared), _build_steps(last)


def _list_unstored_restrictions(
    fleet: CompletedFleet, state: RingState, config: Mapping[str, object]
) -> dict[KeyPath, object]:
    """Return the restrictions that the file gives up, and that only the ring's declaration has."""
    kept: dict[KeyPath, object] = {}
    for restriction in list_declared_restrictions(state.fleet.declaration):
        path = ("sites", restriction.service, restriction.key)
        is_unstored = is_stricter(restriction, get_path(config, path))
        if is_unstored and is_stricter(restriction, fleet.proxy_settings.get(path)):
            kept[path] = restriction.value
    return kept


def require_settled_proxy(state: RingState) -> None:
    """Refuse to change a project's rules while the fleet file could still overwrite them."""
    if state.fleet.is_proxy_changing:
        cause = "is being changed by the fleet file, whose rollback would undo this site's rules"
        raise ConflictError("the reverse proxy", cause, next="repeat the command afterwards")


def _list_wanted_values(fleet: CompletedFleet) -> dict[KeyPath, object]:
    sites = (name for name, service in fleet.services.items() if service.site.domains)
    unset: dict[KeyPath, object] = {
        ("sites", name, key): value for name in sites for key, value in UNSET_RULES.items()
    }
    return {**unset, **fleet.proxy_settings}


def _may_precede(path: KeyPath, stored: object, value: object) -> bool:
    if path[0] != "sites":
        return True
    if path[-1] == NETWORKS_KEY and isinstance(stored, list) and isinstance(value, list) and stored:
        return bool(value) and set(value).issubset(stored)
    return bool(value) and path[-1] != CANONICAL_KEY


def _build_steps(
    values: Mapping[KeyPath, object], *, waits: bool = True
) -> list[ChangeProxySettings]:
    if not values:
        return []
    lines = tuple(_describe(path, value) for path, value in values.items())
    table = merge(*(nest(path, value) for path, value in values.items()))
    return [ChangeProxySettings(lines=lines, table=table, waits=waits)]


def _describe(path: KeyPath, value: object) -> PlanLine:
    if path[0] != "sites":
        return PlanLine("change", path[0], "it applies to all sites of the reverse proxy")
    _, name, key = path
    subject = f"the {TITLES[key]} of {name}"
    if value:
        return PlanLine("change", subject, "the file has another")
    return PlanLine("remove", subject, "the file has none", is_removal=key in RESTRICTIONS)
