"""Make the hosts or instances of a service's `electors` roles the electorate of its group."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from time import sleep
from typing import Final

from stead.fleet.fleet_file import FleetFile
from stead.fleet.placement import list_pinned
from stead.fleet.ring import Ring, RingState
from stead.fleet.steps import Step
from steadlib.errors import ConflictError, LimitError
from steadlib.limits import LEASE_ELECTORS_MAX
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.model.messages.config_view import KeyChange
from supervisor.model.messages.lease import SetElectorate

# A change is refused until a majority knows the previous one, which takes a few gossip rounds.
RETRIES: Final = 30
RETRY_DELAY_S: Final = 1.0
INSTANCE_ELECTORS: Final = 3  # A fixed number does not change when the group scales.


def plan_electors(
    ring: Ring, fleet: FleetFile, declaration: Declaration, state: RingState, notes: list[str]
) -> Iterator[Step]:
    for name, service in fleet.services.items():
        group = str(service.spec.service_group)
        listed = fleet.list_hosts(service.electors)
        if len(listed) > LEASE_ELECTORS_MAX:
            raise LimitError(
                f"{fleet.source} [service.{name}]",
                f"has {len(listed)} electors; the maximum is {LEASE_ELECTORS_MAX}",
                next="set electors to a role that three or five hosts have",
            )
        current = set(state.get_group(group).electors)
        wanted = list_pinned(declaration, service.electors)
        if not listed and state.list_role_keys(service.electors):
            instances = state.list_instances(service.electors)
            wanted = choose_instances(current, instances, state)
            if reason := explain_delay(current, wanted, state):
                notes.append(f"the electors of {group} are not set, because {reason}")
                continue
            if set(filter(state.is_reachable, wanted)) - instances:
                notes.append(f"{group} keeps its electors until enough instances can replace them")
            if len(wanted) < INSTANCE_ELECTORS:
                notes.append(
                    f"{group} cannot elect a leader again if it loses an elector; "
                    "next: run three instances, and apply the file again"
                )
        if not listed and not wanted:
            if service.electors and not current:
                notes.append(
                    f"{group} has no listed electors: stead lease electorate {group} HOST…"
                )
        elif len(wanted & state.members.keys()) < len(listed):
            notes.append(f"the electors of {group} are set once all of them are in the ring")
        elif wanted != current:
            before, after = (list(state.name_members(ids)) for ids in (current, wanted))
            yield Step(
                "change",
                f"electors of {group}",
                "they differ from the file",
                changes=(KeyChange("electors", before or None, after),),
                is_removal=bool(current - wanted),
                run=partial(change_electors, ring, group, list_stages(current, wanted, state)),
            )


def choose_instances(current: set[str], instances: set[str], state: RingState) -> set[str]:
    """Return an odd number of instances. An unreachable elector stays until one can replace it."""
    candidates = set(filter(state.is_reachable, instances)) | (current & instances)
    ranked = sorted(
        candidates, key=lambda id_: (not state.is_reachable(id_), id_ not in current, id_)
    )[: max(INSTANCE_ELECTORS, len(current))]
    # A smaller electorate would not grow again when Auto Scaling replaces the missing instance.
    if len(ranked) < min(len(current), INSTANCE_ELECTORS):
        return current
    return set(ranked if len(ranked) % 2 else ranked[:-1])


def explain_delay(current: set[str], wanted: set[str], state: RingState) -> str:
    """Return why instances cannot become the electors now, or an empty string."""
    if not wanted:
        return "no instance of its roles is running; apply the file again when they are"
    if current and 2 * sum(map(state.is_reachable, current)) <= len(current):
        return "no majority of the present ones is reachable"
    # The two sides of a partition would each choose their own first electorate.
    if not current and (reason := state.facts.missing_hosts_reason):
        return f"{reason}; apply the file again when all instances have joined"
    return ""


def list_stages(current: set[str], wanted: set[str], state: RingState) -> list[list[str]]:
    """Return electorates that lead to `wanted` and differ by one member each.

    Lost electors leave first and reachable ones last, which keeps the majority safest.
    """
    if not current:
        return [sorted(wanted)]
    stages = []
    while current != wanted:
        joining = sorted(wanted - current)
        leaving = sorted(sorted(current - wanted), key=state.is_reachable)
        is_urgent = leaving and len(current) > 1 and not state.is_reachable(leaving[0])
        if is_urgent or not joining or len(current) == LEASE_ELECTORS_MAX:
            current = current - {leaving[0]}
        else:
            current = current | {joining[0]}
        stages.append(sorted(current))
    return stages


def change_electors(ring: Ring, group: str, stages: list[list[str]]) -> None:
    for members in stages:
        for retries_left in reversed(range(RETRIES)):
            try:
                ring.send(SetElectorate(group=group, hosts=members), shown=False)
                break
            except ConflictError:
                if not retries_left:
                    raise
                sleep(RETRY_DELAY_S)
