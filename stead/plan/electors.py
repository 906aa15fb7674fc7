"""Choose the electors that a fleet file declares, and plan their changes.

The electors are the hosts that vote on a group's leader. This module only plans: the declaration
records the choice, and the hosts then change the electorate (see
supervisor/fleet/electors.py).

- The electors are the listed hosts of a service's `electors` roles, once all of them are in the
  ring. If no such host is listed, they are an odd number of the instances of those AWS roles.
- A service on two hosts gets a third voter, unless the file names its electors (third_voter.py).
- If the electors cannot be chosen yet, a note says why, and the earlier choice stays declared.
  The group then has no leader or lacks a listed host, so a command that waits fails.
- `electors = []` declares none, which leaves the electorate as it is.
- The declaration records the version of the electorate that it overwrites. A manual change after
  that version holds until the file is applied again.

An *instance* is an EC2 instance that has proved its role with the role's shared key.

The *declaration* is the file as the ring stores it. `previous` are the electors in the published
one, `declared` those in the next one, and `current` those that vote now.
"""

from __future__ import annotations

from collections.abc import Collection

from msgspec import Struct

from stead.files.fleet_file import FleetFile
from stead.plan.lines import PlanLine
from stead.plan.placement import list_pinned, place_services
from stead.plan.ring_state import RingState
from stead.plan.third_voter import choose_third_voter, runs_on_two_instances
from steadlib.errors import ConflictError, LimitError
from steadlib.limits import LEASE_ELECTORS_MAX
from supervisor.fleet.core.declaration import Declaration, DeclaredElectors
from supervisor.fleet.core.elector_rules import (
    INSTANCE_ELECTORS,
    choose_reachable_instances,
    differs,
)
from supervisor.model.messages.config_view import KeyChange
from supervisor.model.spec.spec import Topology


class ElectorPlan(Struct, frozen=True):
    """The electors to declare by group, the lines that this amounts to, and notes for the user.

    `drift` has the differences from the file that the declared electors do not resolve.
    """

    electors: dict[str, DeclaredElectors]
    lines: list[PlanLine]
    notes: list[str]
    drift: list[str]


class Choice(Struct, frozen=True):
    """The electors of one group. There are no `members` if they cannot be chosen yet."""

    members: frozenset[str] = frozenset()
    are_instances: bool = False
    third_voter: str = ""
    notes: tuple[str, ...] = ()
    drift: tuple[str, ...] = ()


def plan_electors(fleet: FleetFile, declaration: Declaration, state: RingState) -> ElectorPlan:
    """Compare the file's electors with the ring's. `declaration` identifies the file's hosts."""
    plan = ElectorPlan({}, [], [], [])
    for name, service in sorted(fleet.services.items()):
        group = str(service.spec.service_group)
        previous = state.fleet.declaration.electors.get(group)
        if service.spec.topology is not Topology.LEADER:
            require_leader_to_stay(name, group, declaration, state)
        if not service.electors:
            if previous is not None:
                reason = "the file no longer declares them, so they stay as they are"
                if service.spec.topology is not Topology.LEADER:
                    reason = "the service no longer has a leader"
                plan.lines.append(PlanLine("change", f"electors of {group}", reason))
            continue
        choice = choose_electors(fleet, name, declaration, state)
        plan.notes.extend(choice.notes)
        plan.drift.extend(choice.drift)
        electors = state.get_group(group).electors
        if lacks_majority(electors, state) and not is_electorate_unused(group, state):
            plan.notes.append(
                f"{group} cannot elect a leader, because most of its electors are unreachable; "
                f"next: if they are lost, run stead lease recover {group}"
            )
        if not choice.members:
            if previous is not None:
                plan.electors[group] = previous
            continue
        declared = DeclaredElectors(
            roles=service.electors,
            members=tuple(sorted(choice.members)),
            are_instances=choice.are_instances,
            base_version=state.get_group(group).electorate_version,
            is_base_unused=is_electorate_unused(group, state),
            third_voter=choice.third_voter,
        )
        plan.electors[group] = declared
        if line := plan_change(group, previous, declared, state):
            plan.lines.append(line)
    return plan


def lacks_majority(electors: Collection[str], state: RingState) -> bool:
    return bool(electors) and 2 * sum(map(state.is_reachable, electors)) <= len(electors)


def is_electorate_unused(group: str, state: RingState) -> bool:
    """Return whether a group has kept an electorate from the time when it had a leader."""
    running = state.fleet.declaration.find_service(group)
    if running is None or state.fleet.open_changes or not state.get_group(group).electors:
        return False
    return running.parse().topology is not Topology.LEADER


def require_leader_to_stay(name: str, group: str, new: Declaration, state: RingState) -> None:
    """Refuse to end replication and to remove the leader at once, which leaves only standbys."""
    facts, running = state.get_group(group), state.fleet.declaration.find_service(group)
    has_data = any(item.service == name and item.has_data for item in state.fleet.data)
    if running is None or running.parse().topology is not Topology.LEADER or not has_data:
        return
    hosts = place_services(new, state)[name]
    keeps_standby = any(map(state.is_reachable, hosts.intersection(facts.members)))
    # Either the leader leaves the service, or there is none and a standby would remain.
    if facts.leader not in hosts and (facts.leader or keeps_standby):
        raise ConflictError(
            f"service {name}",
            "would lose its topology while none of its hosts leads, and stay a standby",
            next="change only its hosts first, and remove the topology once one of them leads",
        )


def plan_change(
    group: str, previous: DeclaredElectors | None, declared: DeclaredElectors, state: RingState
) -> PlanLine | None:
    """Return the line that replaces the `previous` declaration, or None if nothing changes."""
    current = state.get_group(group).electors
    # If the voters already match the file, only an outdated declaration can need a line.
    if differs(declared, current):
        before, reason = current, "they differ from the file"
    elif previous is None:
        return None
    elif bool(previous.third_voter) != bool(declared.third_voter):
        before, reason = current, "a host votes with or without the service's roles from now on"
    elif not differs(declared, previous.members) or is_voter_replaced(previous, declared, state):
        return None
    elif previous.are_instances and declared.are_instances and previous.roles == declared.roles:
        return None  # The leader has replaced an instance, which changes nothing in the file.
    else:
        before, reason = list(previous.members), "the last revision declares other ones"
    # Removing an elector needs confirmation, but only once. If an earlier apply has declared the
    # same electors and its rollouts are still open, the hosts are merely waiting to remove it.
    # The user has not chosen a third voter, so it needs none if another host takes over its vote.
    leaving = set(current).difference(declared.members)
    if previous is not None and len(declared.members) >= len(previous.members):
        leaving.discard(previous.third_voter)
    removes_elector = bool(leaving)
    was_declared = previous is not None and not differs(declared, previous.members)
    was_confirmed = was_declared and bool(state.fleet.open_changes)
    names_before = list(state.name_members(before))
    names_after = list(state.name_members(declared.members))
    return PlanLine(
        "change",
        f"electors of {group}",
        reason,
        changes=(KeyChange("electors", names_before or None, names_after),),
        is_removal=removes_elector and not was_confirmed,
        is_new=not before,
        shown_reason=None if before else "",
    )


def is_voter_replaced(
    previous: DeclaredElectors, declared: DeclaredElectors, state: RingState
) -> bool:
    """Return whether the only difference is the successor of an instance that was third voter."""
    was_listed = previous.third_voter in list_pinned(state.fleet.declaration)
    others = set(previous.members) - {previous.third_voter}
    return not was_listed and others == set(declared.members) - {declared.third_voter}


def choose_electors(
    fleet: FleetFile, name: str, declaration: Declaration, state: RingState
) -> Choice:
    """Choose the electors of the service `name`, or raise LimitError if it has too many."""
    service = fleet.services[name]
    group = str(service.spec.service_group)
    listed = fleet.list_hosts(service.electors)
    if len(listed) > LEASE_ELECTORS_MAX:
        raise LimitError(
            f"{fleet.source} [service.{name}]",
            f"has {len(listed)} electors; the maximum is {LEASE_ELECTORS_MAX}",
            next="set electors to a role that three or five hosts have",
        )
    if listed:
        joined = list_pinned(declaration, service.electors) & state.members.keys()
        if len(joined) < len(listed):
            note = f"the electors of {group} are set once all of them are in the ring"
            return Choice(notes=(note,))
        voter = "" if service.states_electors else find_implied_voter(name, declaration, state)
        return Choice(frozenset(filter(None, (*joined, voter))), third_voter=voter)
    if state.list_role_keys(service.electors):
        voter = "" if service.states_electors else find_implied_voter(name, declaration, state)
        return choose_among_instances(group, state.list_instances(service.electors), voter, state)
    if state.get_group(group).electors:
        return Choice()  # The group has an electorate, so the user needs no advice.
    return Choice(notes=(f"{group} has no listed electors: stead lease electorate {group} HOST…",))


def find_implied_voter(name: str, declaration: Declaration, state: RingState) -> str:
    """Return the third voter that a service has if the file names no electors, or ""."""
    roles = declaration.services[name].roles
    if hosts := list_pinned(declaration, roles):
        has_two_hosts = len(hosts) == 2
    else:
        hosts = state.list_instances(roles)
        has_two_hosts = runs_on_two_instances(name, declaration, state)
    return choose_third_voter(name, hosts, declaration, state) if has_two_hosts else ""


def would_add_voter(name: str, declaration: Declaration, state: RingState) -> bool:
    """Return whether a file without `electors` would give a running service a further elector."""
    declared = declaration.electors.get(str(declaration.services[name].parse().service_group))
    if declared is not None and declared.third_voter:
        return False
    return bool(find_implied_voter(name, declaration, state))


def choose_among_instances(
    group: str, instances: set[str], third_voter: str, state: RingState
) -> Choice:
    current = set(state.get_group(group).electors)
    if third_voter:
        instances = instances | {third_voter}
    wanted = choose_instances(current, instances, state)
    if reason := explain_delay(current, wanted, state):
        return Choice(notes=(f"the electors of {group} are not set, because {reason}",))
    notes, drift = [], []
    if set(filter(state.is_reachable, wanted)) - instances:
        drift.append(
            f"{group} keeps electors without its roles, because too few instances can replace "
            "them; next: run three instances, and apply the file again"
        )
    if len(wanted) < INSTANCE_ELECTORS:
        notes.append(
            f"{group} cannot elect a leader again if it loses an elector; "
            "next: run three instances, and apply the file again"
        )
    return Choice(
        frozenset(wanted),
        are_instances=True,
        third_voter=third_voter if third_voter in wanted else "",
        notes=tuple(notes),
        drift=tuple(drift),
    )


def choose_instances(current: set[str], instances: set[str], state: RingState) -> set[str]:
    reachable = set(filter(state.is_reachable, instances))
    return set(choose_reachable_instances(current, instances, reachable))


def explain_delay(current: set[str], wanted: set[str], state: RingState) -> str:
    """Return why instances cannot become the electors now, or an empty string."""
    if not wanted:
        return "no instance of its roles is running; apply the file again when they are"
    if lacks_majority(current, state):
        return "no majority of the present ones is reachable"
    # The two sides of a partition would each choose their own first electorate.
    if not current and (reason := state.facts.missing_hosts_reason):
        return f"{reason}; apply the file again when all instances have joined"
    return ""
