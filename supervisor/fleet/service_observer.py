"""Compare one service of this host with the fleet's declaration, and return the result as flags.

core/service_states.py turns the flags into an action. The first row that applies decides:

    The service is        Flags                                 The host
    still unloading       is_unloading                          waits
    withdrawn             is_still_needed                       keeps it, and otherwise unloads it
    assigned, not loaded  is_due                                loads it, and otherwise waits
    assigned and loaded   not was_managed or not is_untouched   adopts it if has_expected_spec
                          is_outdated_before_start              gives it the group's good state
                          is_stray                              unloads it
                          is_behind                             waits for it to catch up
                          not has_expected_spec                 reports a failure
                          is_stopped/started_by_hand            only reports that
                          is_starting                           watches its start
    loaded, not assigned  not was_managed                       ignores it
                          not is_removed or not is_untouched    keeps it, and tells the operator
                          must_give_way                         unloads it at once
                          is_retained or lacks_successor        keeps it for now
                          otherwise                             unloads it

- A service is *assigned* if the host has one of its roles, and *managed* if the host has loaded or
  adopted it for the declaration. It is *untouched* if no operator has changed its settings since.
- A group's configuration has numbered versions, each of which includes a spec. A rollout *pins* a
  service to one. The group's *good* state is the release and version that a new member gets.
- An edit of the fleet file reaches each group through a *step*, a rollout that has its *turn* once
  the groups that must change first have done so. A removed service is *retained* until all steps
  have succeeded, unless it must *give way* to a successor, which a failure *withdraws* again (see
  service_replacements.py).

`view.content` is the published revision, and `view.states` looks up the groups' states and specs.
`service.records.current` has a service's `pin` and its `choice` of a release on this host.
"""

from __future__ import annotations

from collections.abc import Collection

from supervisor.cluster.rollout.core.fleet_mark import StepState
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.fleet import service_replacements
from supervisor.fleet.core import service_ownership
from supervisor.fleet.core.change import StepAction
from supervisor.fleet.core.declaration import parse_spec
from supervisor.fleet.core.group_comparison import is_same_spec
from supervisor.fleet.core.service_ownership import Managed
from supervisor.fleet.core.service_states import Observation
from supervisor.fleet.core.status_types import Convergence
from supervisor.fleet.fleet_view import FleetView
from supervisor.model.groups.turns import RolloutRole
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec
from supervisor.ring.permits import lacks_permit


def observe_service(
    view: FleetView, name: str, managed: Managed | None, assigned: Collection[str]
) -> Observation:
    """Observe a service. Raise FormatError if its spec file is unreadable.

    `managed` is what this host remembers about the service, or None if it does not manage it.
    """
    host, is_assigned = view.host, name in assigned
    spec, is_withdrawn = host.specs.get(name), is_assigned and name in view.list_withdrawn()
    if spec is None:  # The service is not loaded.
        return Observation(
            is_assigned=is_assigned,
            is_unloading=name in host.services,
            is_due=is_assigned and is_due(view, name),
            is_withdrawn=is_withdrawn,
            was_managed=managed is not None,
            is_retained=managed is not None and name in view.list_retained(),
        )
    is_untouched = managed is not None and service_ownership.is_untouched(managed, spec)
    if is_withdrawn and is_untouched:
        return Observation(
            is_assigned=True,
            is_loaded=True,
            was_managed=True,
            is_untouched=True,
            is_withdrawn=True,
            is_still_needed=service_replacements.is_still_needed(view, name, assigned),
            must_give_way=service_replacements.must_give_way(view, name, assigned),
        )
    if not is_assigned:
        # Only a revision that builds on one that assigned the service here removes it on purpose.
        # An older or concurrent revision merely does not know about it.
        is_removed = managed is not None and service_ownership.may_unload(managed, view.content)
        return Observation(
            is_loaded=True,
            was_managed=managed is not None,
            is_untouched=is_untouched,
            is_retained=name in view.list_retained(),
            is_removed=is_removed,
            must_give_way=service_replacements.must_give_way(view, name, assigned),
            lacks_successor=managed is not None and _lacks_successor(view, spec),
        )
    return _observe_assigned(view, spec, managed, is_untouched=is_untouched)


def _observe_assigned(
    view: FleetView, spec: ServiceSpec, managed: Managed | None, *, is_untouched: bool
) -> Observation:
    """Observe a service that is loaded and assigned, by comparing three specs.

    `spec` is what the host has loaded, with any changes by an operator. `managed.spec` is the text
    that the fleet last gave the host. `expected` is the text that the host should have now.
    """
    expected = find_expected_spec(view, spec)
    if managed is None and expected is not None:
        spec = build_adopted_spec(view, spec, expected)
    # This comparison ignores whether the service is up or down, which has its own flags.
    has_expected_spec = expected is not None and service_ownership.has_settings(
        spec, parse_spec(expected)
    )
    should_run = parse_spec(managed.spec).should_run if managed is not None else spec.should_run
    # Both of these texts come from the file, so a change between up and down counts too.
    has_old_spec = managed is not None and not is_same_spec(managed.spec, expected)
    # No rollout switches a service that has never started, so the host has to update it itself.
    is_outdated = _has_never_started(view, spec) and (has_old_spec or _has_other_pin(view, spec))
    has_missed_rollout = _has_missed_rollout(view, spec)
    is_spec_unknown = expected is None  # The host must also wait until it knows what to run.
    return Observation(
        is_assigned=True,
        is_loaded=True,
        was_managed=managed is not None,
        is_untouched=is_untouched,
        has_expected_spec=has_expected_spec,
        is_outdated_before_start=is_outdated,
        is_stray=has_missed_rollout and _is_stray(view, spec),
        is_behind=has_missed_rollout or is_spec_unknown,
        is_starting=managed is not None and managed.is_starting,
        is_stopped_by_hand=should_run and not spec.should_run,
        is_started_by_hand=spec.should_run and not should_run,
    )


def build_adopted_spec(view: FleetView, spec: ServiceSpec, expected: str) -> ServiceSpec:
    service = view.host.services.get(spec.name)
    release = service.release if service is not None else None
    return service_ownership.prepare_adoption(spec, parse_spec(expected), release)


def find_expected_spec(view: FleetView, spec: ServiceSpec) -> str | None:
    """Return the spec of a service's pinned version, or else its group's good spec, or None."""
    service = view.host.services.get(spec.name)
    record = service.records.current if service is not None else None
    if record is not None and record.pin is not None and not _has_never_started(view, spec):
        pinned = RolloutTarget(release=None, config=record.pin, config_hash=record.pin_hash)
        if (expected := view.states.find_spec(spec.service_group, pinned)) is not None:
            return expected
    good = view.states.find_good_service(spec.name)
    return good.spec if good is not None else None


def _has_never_started(view: FleetView, spec: ServiceSpec) -> bool:
    """Return whether a service has not chosen a release yet, and no rollout is open for it."""
    service = view.host.services.get(spec.name)
    is_in_rollout = view.host.rollout_driver.get_role(spec.service_group) is not RolloutRole.NONE
    return service is not None and service.records.current.choice is None and not is_in_rollout


def _has_other_pin(view: FleetView, spec: ServiceSpec) -> bool:
    """Return whether a service is pinned to another version than its group's good one."""
    pin = view.host.services[spec.name].records.current.pin
    good = view.states.find_good_service(spec.name)
    return pin is not None and good is not None and good.state.config not in (None, pin)


def is_due(view: FleetView, name: str) -> bool:
    """Return whether this host should load an assigned service now.

    It waits while a step is about to give the group another state to start in.
    """
    if (good := view.states.find_good_service(name)) is None:
        return False
    declared = view.declaration.services.get(name)
    group = declared.parse().service_group if declared is not None else good.group
    if group != good.group and _has_unfinished_step(view, group):
        return False  # The file has changed its `group`, and it would start in the former one.
    if not is_awaiting_step(view, group):
        return True
    # In a locked ring, a host may get its permit only after it has loaded the service.
    return lacks_permit(view.host.ring, str(group)) and _has_turn(view, group)


def is_awaiting_step(view: FleetView, group: ServiceGroup) -> bool:
    """Return whether a step is about to decide the state in which a group's first member starts."""
    if (found := view.find_step(str(group))) is None:
        return False
    _, progress = found
    if progress.state is not StepState.WAITING:
        return False
    # The members of a new group can become known before the rollout with which they have started.
    return progress.step.is_addition or (not view.list_members(group) and _has_turn(view, group))


def is_about_to_change(view: FleetView, group: ServiceGroup) -> bool:
    """Return whether a step is going to give a group another state."""
    found = view.find_step(str(group))
    if found is None:
        return False
    change, _ = found
    return not change.has_failed and _has_unfinished_step(view, group)


def _has_unfinished_step(view: FleetView, group: ServiceGroup) -> bool:
    _, progress = view.find_step(str(group)) or (None, None)
    return progress is not None and progress.state in (StepState.WAITING, StepState.RUNNING)


def _has_turn(view: FleetView, group: ServiceGroup) -> bool:
    """Return whether a group's step may begin now."""
    change, _ = view.find_step(str(group)) or (None, None)
    return change is not None and change.list_actions().get(str(group)) is StepAction.BEGIN


def _has_missed_rollout(view: FleetView, spec: ServiceSpec) -> bool:
    """Return whether the group's last rollout has ended without this host, as when it was off."""
    host = view.host
    good, service = view.states.find_good_service(spec.name), host.services.get(spec.name)
    rollout = host.rollouts.get_rollout(good.group) if good is not None else None
    if good is None or service is None or rollout is None or rollout.mark is None:
        return False  # Every step leaves a `mark` in its rollout, so none can have been missed.
    is_catch_up = rollout.target == rollout.base
    if is_catch_up and host.rollout_driver.get_role(good.group) is RolloutRole.SWITCHING:
        return True  # It has the new version, but its old instance may still be serving.
    groups = (good.group, spec.service_group)
    if any(host.rollout_driver.get_role(group) is not RolloutRole.NONE for group in groups):
        return False  # A rollout is still open.
    if spec.service_group != good.group:
        # The file has changed its group. It is ahead, not behind, if it is in the declared one.
        declared = view.declaration.services.get(spec.name)
        return declared is None or declared.parse().service_group != spec.service_group
    if service.records.current.choice is None:
        return False  # Its first start takes the group's state.
    running = host.rollout_driver.get_local_member(good.group).get_running_state()
    return not good.state.has_same_config(running)


def _is_stray(view: FleetView, spec: ServiceSpec) -> bool:
    """Return whether a service is in a group from which no step will take it.

    If the file has changed a service's `group`, its former one does not count.
    """
    if (declared := view.declaration.services.get(spec.name)) is None:
        return False
    group = declared.parse().service_group
    former = view.content.former_groups.get(str(group))
    former_group = parse_spec(former.former_spec).service_group if former is not None else None
    is_settled = not _has_unfinished_step(view, group)
    return is_settled and spec.service_group not in (group, former_group)


def _lacks_successor(view: FleetView, spec: ServiceSpec) -> bool:
    """Return whether other hosts are to take over a service, but none of them runs it yet."""
    if not spec.should_run or spec.is_job or not has_other_hosts(view, spec.name):
        return False
    return all(
        status.state is not Convergence.CONVERGED for status in view.list_statuses(spec.name)
    )


def has_other_hosts(view: FleetView, name: str) -> bool:
    """Return whether other hosts are to run a service that this host loses."""
    return bool(view.list_assigned(name)) or service_ownership.expects_hosts(name, view.content)
