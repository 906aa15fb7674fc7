"""Build the changes that a new revision of the fleet carries.

A *change* has a *step*, a rollout, for each group that an edit affects. It *retains* the removed
services and origin keys until its steps have succeeded. A new change *takes over* an unfinished or
failed one whose groups it edits.

- The groups that the edit affects form one change, whose stages follow their binds.
- A group without hosts gets a change of its own. Its step may begin much later, and must not undo
  the other groups then.
- A removal belongs to the new change, and waits for its success. If a group of an earlier,
  unfinished change may still bind the removed service, the removal waits for that change too.
- The earlier changes that the new one does not take over continue as they are.

A *stage* is a set of steps that run together, after all earlier stages.

A *successor* is a service that needs the ports or the data of a removed one, as after a rename. A
change has later *rounds* if a group needs several rollouts in a row, as in a password rotation.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from supervisor.fleet.core.change import Change, GroupStep, RetainedService
from supervisor.fleet.core.declaration import Declaration, DeclaredSite, parse_spec
from supervisor.fleet.core.rollout_order import Direction, arrange_stages


class StepDraft(Struct, frozen=True, kw_only=True):
    """A step that has no stage yet."""

    step: GroupStep
    direction: Direction  # It decides the order relative to the groups that it binds.
    has_hosts: bool
    later_steps: tuple[GroupStep, ...] = ()  # One for each later round that the group is in.


class Removals(Struct, frozen=True):
    """The services that some hosts lose, and the origin keys and the CA that all of them lose."""

    services: dict[str, RetainedService] = {}
    keys: tuple[str, ...] = ()
    has_authority: bool = False


def find_removals(
    old: Declaration,
    new: Declaration,
    taken_over: Sequence[Change],
    successors: Mapping[str, Sequence[str]],
) -> Removals:
    """Return what an edit removes, and what the changes that it takes over have yet to remove.

    `successors` has the services that need the ports or the data of each one that hosts lose.
    """
    services = {
        name: _retain(old, name, successors.get(name, ()))
        for name in old.services
        if _loses_hosts(name, old, new)
    }
    keys = list(old.origin_keys)
    for change in taken_over:
        keys += change.retained_keys
        for name, retained in change.retained_services.items():
            is_restored = name not in old.services and _has_roles(new, name, retained.roles)
            if not is_restored:
                inherited = _follow_successors(name, retained, new, successors)
                services[name] = _unite(services.get(name, inherited), inherited)
    is_inherited = any(change.retains_authority for change in taken_over)
    is_replaced = is_inherited or new.staged_authority != old.staged_authority
    return Removals(
        {name: services[name] for name in sorted(services)},
        tuple(key for key in dict.fromkeys(keys) if key not in new.origin_keys),
        has_authority=is_replaced and new.staged_authority is not None,
    )


def _retain(old: Declaration, name: str, successors: Sequence[str]) -> RetainedService:
    service = old.services[name]
    hosts = (host for host in old.hosts.values() if set(host.roles).intersection(service.roles))
    member_ids = tuple(sorted(host.member_id for host in hosts)) if successors else ()
    domains = old.sites.get(name, DeclaredSite()).domains
    return RetainedService(service.spec, service.roles, tuple(successors), member_ids, domains)


def _follow_successors(
    name: str, retained: RetainedService, new: Declaration, successors: Mapping[str, Sequence[str]]
) -> RetainedService:
    """Return a retained service whose successors may have been replaced in their turn."""
    names = {*retained.successors, *successors.get(name, ())}
    for successor in retained.successors:
        names.update(successors.get(successor, ()))
    return replace(retained, successors=tuple(sorted(names.intersection(new.services) - {name})))


def _unite(service: RetainedService, other: RetainedService) -> RetainedService:
    return replace(
        service,
        roles=tuple(sorted({*service.roles, *other.roles})),
        successors=tuple(sorted({*service.successors, *other.successors})),
        hosts=tuple(sorted({*service.hosts, *other.hosts})),
    )


def _has_roles(declaration: Declaration, name: str, roles: Collection[str]) -> bool:
    return name in declaration.services and set(roles).issubset(declaration.services[name].roles)


def _loses_hosts(name: str, old: Declaration, new: Declaration) -> bool:
    """Return whether an edit removes a service, one of its roles, or one of its hosts."""
    roles = set(old.services[name].roles)
    if not _has_roles(new, name, roles):
        return True
    new_roles = set(new.services[name].roles)
    staying = {host.member_id for host in new.hosts.values() if new_roles.intersection(host.roles)}
    return any(
        host.member_id not in staying
        for host in old.hosts.values()
        if host.member_id and not roles.isdisjoint(host.roles)
    )


def build_changes(
    *,
    change_id: str,
    revision: int,
    drafts: Sequence[StepDraft],
    removals: Removals,
    continuing: Sequence[Change],
    has_staged_authority: bool,
    binds: Mapping[str, frozenset[str]],
) -> tuple[Change, ...]:
    """Return all changes of a revision. `binds` has what each group binds, before or after."""
    changes = [_add_bound_removals(change, removals, binds) for change in continuing]
    if not has_staged_authority:
        changes = [replace(change, retains_authority=False) for change in changes]
    with_hosts = [draft for draft in drafts if draft.has_hosts]
    if with_hosts:
        stages = arrange_stages({draft.step.group: draft.direction for draft in with_hosts}, binds)
        steps, *later_rounds = _arrange_rounds(with_hosts, stages)
        changes.append(
            Change(
                id=change_id,
                revision=revision,
                steps=steps,
                retained_services=removals.services,
                retained_keys=removals.keys,
                retains_authority=removals.has_authority,
                later_rounds=tuple(later_rounds),
            )
        )
    changes += [
        Change(id=draft.step.id, revision=revision, steps=(draft.step,))
        for draft in drafts
        if not draft.has_hosts
    ]
    return tuple(changes)


def _arrange_rounds(
    drafts: Sequence[StepDraft], stages: Mapping[str, int]
) -> list[tuple[GroupStep, ...]]:
    """Return the steps of each round. A group has the same stage in all of them."""
    rounds: dict[int, list[GroupStep]] = {}
    for draft in sorted(drafts, key=lambda draft: (stages[draft.step.group], draft.step.group)):
        for number, step in enumerate((draft.step, *draft.later_steps)):
            rounds.setdefault(number, []).append(replace(step, stage=stages[step.group]))
    return [tuple(steps) for steps in rounds.values()]


def _add_bound_removals(
    change: Change, removals: Removals, binds: Mapping[str, frozenset[str]]
) -> Change:
    """Make an earlier change retain the removed services that its groups still bind."""
    bound = {group for step in change.steps for group in binds.get(step.group, ())}
    # Only the new change decides whether a successor stays.
    kept = {name: replace(service, successors=()) for name, service in removals.services.items()}
    needed = {
        name: _unite(service, change.retained_services.get(name, service))
        for name, service in kept.items()
        if str(parse_spec(service.spec).service_group) in bound
    }
    return replace(change, retained_services=change.retained_services | needed)
