"""Decide which sites get their new release on all hosts at once.

With *overlap*, a host's old instance serves until the new one has warmed up and passed its traffic
check. If every host can do that, none becomes unavailable, so they need not take turns. A file that
states `max_unavailable` or `canary` keeps its batches.

Turns also catch a release that fails after its warm-up, so a fleet that has begun with them keeps
them. The first revision decides that, in `may_skip_turns`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final

from hart.ident import Ident
from hart.version import ident_key
from stead.files.completed_fleet import CompletedFleet
from stead.files.fleet_file import ServiceEntry
from stead.plan.ring_state import RingState
from supervisor.fleet.core.declaration import DeclaredSite, parse_spec
from supervisor.fleet.core.group_comparison import Standing, is_same_config
from supervisor.fleet.planning_messages import GroupVerdict
from supervisor.model.spec.spec import ServiceSpec, Topology
from supervisor.model.spec.update_policy import TrafficCheck

HOSTS_MAX: Final = 32  # The command asks each host, and a larger site can afford batches.


def list_candidates(
    fleet: CompletedFleet, state: RingState, verdicts: Mapping[str, GroupVerdict]
) -> list[str]:
    """Return the services that can be updated at once, if each of their hosts has room for that."""
    if not state.fleet.declaration.may_skip_turns:
        return []
    return [
        name
        for name, service in fleet.services.items()
        if service.site.domains and not service.states_batch_size and _is_guarded(service.spec)
        if _has_overlapping_release(fleet, state, name)
        if _changes_only_release(service, state, verdicts[str(service.spec.service_group)])
    ]


def may_set_at_once(state: RingState, name: str, keys: Iterable[str]) -> bool:
    """Return whether a project's hosts may all change these dotted keys of a service at once.

    Only environment variables qualify, because another key, such as the port, needs a full restart.
    """
    declaration = state.fleet.declaration
    spec, needs = declaration.services[name].parse(), declaration.needs.get(name)
    has_domains = bool(declaration.sites.get(name, DeclaredSite()).domains)
    can_overlap = declaration.may_skip_turns and needs is not None and needs.may_overlap
    is_eligible = has_domains and can_overlap and _is_guarded(spec) and _is_settled(spec, state)
    return is_eligible and all(key.startswith("env.") for key in keys)


def _is_guarded(spec: ServiceSpec) -> bool:
    """Return whether a bad release would be noticed while the old one still serves."""
    policy = spec.policy
    is_watched = policy.traffic_check is not TrafficCheck.OFF and spec.warm_up_s != 0
    is_gated = policy.approve or bool(policy.windows)
    needs_turns = spec.topology is Topology.LEADER or bool(spec.load_balancers) or is_gated
    return is_watched and not (policy.canary or needs_turns)


def _has_overlapping_release(fleet: CompletedFleet, state: RingState, name: str) -> bool:
    old, new = state.fleet.declaration.needs.get(name), fleet.needs.get(name)
    running = state.get_group(fleet.services[name].spec.service_group).release
    if old is None or new is None or old.release != running:
        return False
    is_newer = ident_key(Ident.parse(new.release)) > ident_key(Ident.parse(old.release))
    return is_newer and old.may_overlap and new.may_overlap and new.user == old.user


def _is_settled(spec: ServiceSpec, state: RingState) -> bool:
    """Return whether all members of a group of a suitable size serve what is declared."""
    facts = state.get_group(spec.service_group)
    is_serving = set(facts.members) <= state.list_reachable().intersection(facts.serving)
    return facts.standing is Standing.MATCHES and is_serving and 1 < len(facts.members) <= HOSTS_MAX


def _changes_only_release(service: ServiceEntry, state: RingState, verdict: GroupVerdict) -> bool:
    """Return whether a settled group keeps its settings, some of which need a full restart."""
    facts = state.get_group(service.spec.service_group)
    if facts.spec is None or not _is_settled(service.spec, state):
        return False
    keeps_spec = replace(parse_spec(facts.spec), ident=service.spec.ident) == service.spec
    return keeps_spec and is_same_config(facts.config or "", verdict.config)
