"""Refuse a rename that does not say what becomes of the data, or that cannot move it.

A removed service seems to be renamed if a new one has its package. The new one's `source` is the
former name whose data it takes, from `data-from`.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import Struct

from stead.plan.declaration import choose_sources
from stead.plan.implied.inputs import Inputs
from stead.plan.placement import place_services
from stead.plan.shared_data import choose_share, find_declared_share
from steadlib.errors import ConflictError
from supervisor.fleet.core.data_start_rules import HOST_BOUND_PACKAGES
from supervisor.model.spec.spec import Topology


def find_rename_errors(inputs: Inputs) -> Iterator[ConflictError]:
    fleet, state, old = inputs.fleet, inputs.state, inputs.state.fleet.declaration
    sources, new_names = (
        choose_sources(fleet, state),
        sorted(fleet.services.keys() - old.services.keys()),
    )
    with_data = {status.service for status in state.fleet.data if status.has_data}
    for name in sorted(with_data - fleet.services.keys() - set(sources.values())):
        family = old.services[name].parse().ident.family
        successors = (
            item for item in new_names if fleet.services[item].spec.ident.family == family
        )
        if (new_name := next(successors, None)) is None:
            continue
        entry = fleet.services[new_name].data
        if entry.source is None and not entry.is_disposable:
            yield ConflictError(
                inputs.locate(new_name),
                f"looks like a new name for {name}, which has data; nothing was published",
                next=_advise(inputs, name, new_name),
            )
    for name in new_names:
        source = sources[name]
        if source in old.services and source not in fleet.services:
            if _list_obstacles(inputs, source, name):
                yield ConflictError(
                    inputs.locate(name),
                    f"cannot take the data of {source}, because a rename moves data only on one "
                    "host, without a leader or shared-data",
                    next=_advise(inputs, source, name),
                )
        elif fleet.services[name].data.source and _has_share(inputs, source, name):
            yield ConflictError(
                inputs.locate(name),
                f"cannot take the data of {source} while either has shared-data",
                next="remove data-from",
            )


class Obstacles(Struct, frozen=True, kw_only=True):
    """The edits without which a rename cannot move the data.

    `before` must be applied under the former name. `postponed` names the settings that the new name
    can get only after it has the data.
    """

    before: list[str]
    postponed: list[str]

    def __bool__(self) -> bool:
        return bool(self.before or self.postponed)


def _list_obstacles(inputs: Inputs, source: str, name: str) -> Obstacles:
    before, postponed = [], []
    is_shared = find_declared_share(inputs.state, source) is not None
    if _count_former_hosts(inputs, source) > 1:
        effect = "" if is_shared else " (only that host's data moves)"
        before.append(f"give {source} a role with one of its hosts{effect}")
    if is_shared:
        before.append(f"remove shared-data from {source}")
    if len(inputs.hosts[name]) > 1:
        postponed.append("the other hosts")
    if choose_share(inputs.fleet, name):
        postponed.append("shared-data")
    if inputs.fleet.services[name].spec.topology is Topology.LEADER:
        postponed.append('topology = "leader"')
    return Obstacles(before=before, postponed=postponed)


def _advise(inputs: Inputs, source: str, name: str) -> str:
    """Return the ways to go on that work for this service."""
    take, start_empty = f'data-from = "{source}"', 'to start empty, set data-from = ""'
    obstacles = _list_obstacles(inputs, source, name)
    if not obstacles:
        return f"to move the data, add {take}; {start_empty}"
    if _is_replicated(inputs, source):
        return f"keep the name {source}, because replicated data cannot move; {start_empty}"
    steps = [" and ".join(obstacles.before)] if obstacles.before else []
    rename = f"rename {source} to {name} with {take}"
    if obstacles.postponed:
        steps.append(f"{rename}, but without {' or '.join(obstacles.postponed)}")
        steps.append(f"add {' and '.join(obstacles.postponed)}")
    else:
        steps.append(rename)
    numbered = ", ".join(f"({number}) {step}" for number, step in enumerate(steps, start=1))
    return f"to move the data, apply these edits one at a time: {numbered}; {start_empty}"


def _is_replicated(inputs: Inputs, source: str) -> bool:
    """Return whether a removed service is a cluster, which one host alone may not keep running."""
    spec = inputs.state.fleet.declaration.services[source].parse()
    is_cluster = spec.topology is Topology.LEADER or spec.ident.name in HOST_BOUND_PACKAGES
    return is_cluster and _count_former_hosts(inputs, source) > 1


def _has_share(inputs: Inputs, source: str, name: str) -> bool:
    return bool(find_declared_share(inputs.state, source) or choose_share(inputs.fleet, name))


def _count_former_hosts(inputs: Inputs, source: str) -> int:
    return len(place_services(inputs.state.fleet.declaration, inputs.state)[source])
