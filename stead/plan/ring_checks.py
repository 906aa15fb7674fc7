"""Refuse a fleet file for the wrong ring, with broken binds, or with conflicting services.

A *verdict* is a host's report on one group of the file, such as the ports that its package would
use. The declaration in `state` is the ring's present one, and `declaration` is the new one.

A *declaration* is the file as the ring stores it, and `place_services` returns the hosts on which
it puts each service. A *draft* is a group's spec and configuration, which a host is asked to check.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations

from hart.bundle import find_cycle
from stead.files.fleet_file import FleetFile
from stead.plan.placement import assign_roles, name_hosts, place_services
from stead.plan.port_conflicts import (
    find_port_conflicts,
)
from stead.plan.ring_state import RingState
from steadlib.errors import ConfigError, ConflictError, FormatError, InputError, LimitError
from steadlib.limits import SERVICES_MAX
from steadlib.spelling import did_you_mean
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.planning_messages import GroupDraft, GroupVerdict
from supervisor.model.spec.spec import BindingMode


def check_scope(fleet: FleetFile, state: RingState) -> None:
    """Reject the wrong ring and an empty file, for which no other check makes sense."""
    if fleet.name and fleet.name != state.fleet.ring:
        raise ConflictError(
            f"{fleet.source} [fleet]",
            f"is for the ring {fleet.name!r}, but this ring is {state.fleet.ring!r}",
            next="connect to the other ring, or correct the name",
        )
    if state.fleet.declaration.services and not fleet.services:
        raise FormatError(
            fleet.source,
            "has no services, so it may have been truncated",
            next='to stop the last service, keep its table with desired_state = "down"',
        )


def list_future_groups(fleet: FleetFile, state: RingState) -> set[str]:
    """Return the groups that have a service once the file is applied."""
    managed = place_services(state.fleet.declaration, state)
    # A group outside the file remains only if it has a member that the fleet does not manage.
    return {str(spec.service_group) for spec in fleet.desired.services.values()} | {
        name
        for name, group in state.facts.groups.items()
        if set(group.members) - managed.get(name.partition(".")[0], set())
    }


def find_reference_errors(fleet: FleetFile, state: RingState) -> Iterator[InputError]:
    """Yield an error for each group that nothing runs, and for a cycle of binds."""
    specs = {str(spec.service_group): spec for spec in fleet.desired.services.values()}
    running = {name for name, group in state.facts.groups.items() if group.members}
    groups, cycling = list_future_groups(fleet, state), set[str]()
    # A strict bind delays the first start, unless its group already runs.
    waits = {
        name: [bind.group for bind in spec.binds if bind.group not in running]
        for name, spec in specs.items()
        if spec.binding_mode is BindingMode.STRICT
    }
    for name, spec in specs.items():
        place = f"{fleet.source} [service.{spec.name}]"
        for bind in spec.binds:
            if bind.group not in groups:
                yield ConfigError(
                    place,
                    f"no host would run the group of {bind}{did_you_mean(bind.group, groups)}",
                    next="correct the bind, or add that service to the file",
                )
        if name not in cycling and (cycle := find_cycle(waits, name)):
            cycling.update(cycle)
            yield ConfigError(
                place,
                f"its binds form a cycle, so it would never start: {' → '.join(cycle)}",
                next='set binding_mode = "relaxed" in one of these services',
            )
    yield from _find_stray_tables(fleet, state, groups)


def _find_stray_tables(
    fleet: FleetFile, state: RingState, groups: set[str]
) -> Iterator[InputError]:
    """Yield an error for each table of an unknown group, or of one that its service is leaving.

    `groups` are those that will have members once the file is applied.
    """
    # These are the groups in which the services are now. Those not in `groups` are being left.
    vacated = {state.get_declared_group(name) for name in fleet.services}
    tables = {f'config."{group}"': str(group) for group in fleet.desired.config}
    for name, secret in fleet.secrets.items():
        tables |= {
            f"secret.{name}": key.group for key in secret.keys if key.group in vacated - groups
        }
    for table, group in tables.items():
        if group not in groups and (group in vacated or group not in state.facts.groups):
            yield ConfigError(
                f"{fleet.source} [{table}]",
                f"no service would be in the group {group}{did_you_mean(group, groups)}",
                next="correct the group, or add its service to the file",
            )


def list_host_kinds(
    fleet: FleetFile, declaration: Declaration, state: RingState
) -> Iterator[tuple[str, str, list[str]]]:
    """Yield the ID, the description and the services of one host for each set of roles.

    Hosts with equal roles run equal services, so one of them stands for all. A [role] table counts
    even without a host, and then has the ID "".
    """
    kinds = {frozenset([role]): ("", f"hosts with the role {role}") for role in fleet.roles}
    for host, held in assign_roles(declaration, state).items():
        kinds[frozenset(held)] = (host, name_hosts({host}, declaration, state)[0])
    for roles, (host, label) in kinds.items():
        names = [name for name, entry in fleet.services.items() if roles.intersection(entry.roles)]
        yield host, label, names


def find_host_conflicts(
    fleet: FleetFile,
    declaration: Declaration,
    state: RingState,
    verdicts: Mapping[str, GroupVerdict],
) -> Iterator[InputError]:
    """Yield an error for services that cannot run together on one host."""
    specs = fleet.desired.services
    listeners = {
        name: verdicts[str(spec.service_group)]
        for name, spec in specs.items()
        if spec.should_run and not spec.is_job and str(spec.service_group) in verdicts
    }
    for host, label, names in list_host_kinds(fleet, declaration, state):
        if len(names) > SERVICES_MAX:
            yield LimitError(fleet.source, f"puts more than {SERVICES_MAX} services on {label}")
        running = {name for name, group in state.facts.groups.items() if host in group.members}
        present = {*names, *(group.partition(".")[0] for group in running)}
        for name in names:
            for missing in sorted(set(specs[name].requires_ready) - present):
                yield ConfigError(
                    f"{fleet.source} [service.{name}]",
                    f"requires {missing}, which does not run on {label}",
                    next="give both services the same roles, or use a bind",
                )
        for first, second in combinations(sorted(listeners.keys() & names), 2):
            if shared := find_port_conflicts(listeners[first], listeners[second]):
                yield ConfigError(
                    f"{fleet.source} [service.{second}]",
                    f"would use port {min(shared)} on {label}, as {first} does",
                    next=f'set another port in [config."{specs[second].service_group}"], or '
                    "change the roles",
                )


def find_invalid_groups(
    fleet: FleetFile, drafts: Mapping[str, GroupDraft], verdicts: Mapping[str, GroupVerdict]
) -> Iterator[ConfigError]:
    """Yield an error for each invalid group, which names its tables."""
    for group, draft in drafts.items():
        if group in verdicts and (error := verdicts[group].error):
            tables = [f"[service.{group.partition('.')[0]}]"] if draft.spec else []
            if draft.config or not draft.spec:
                tables.append(f'[config."{group}"]')
            place = f"{fleet.source} {' with '.join(tables)}"
            remedy = "correct the file and apply it again"
            if missing_binds := verdicts[group].missing_binds:
                remedy = _suggest_binds(fleet, group.partition(".")[0], missing_binds)
            invalid = ConfigError(place, error, next=remedy)
            if missing_keys := verdicts[group].missing_keys:
                invalid.data["missing_keys"] = missing_keys
            yield invalid


def _suggest_binds(fleet: FleetFile, service: str, missing_binds: Sequence[str]) -> str:
    """Show a service's complete `binds` line. A bind is assumed to mean the service of its name."""
    present = [str(bind) for bind in fleet.services[service].spec.binds]
    groups = {name: str(entry.spec.service_group) for name, entry in fleet.services.items()}
    added = [f"{name}:{groups.get(name, 'SERVICE.GROUP')}" for name in missing_binds]
    line = f"binds = {json.dumps(present + added)}"
    return f"set {line} in [service.{service}]"
