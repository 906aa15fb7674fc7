"""Yield the plan's lines for the services that hosts load and unload.

A *declaration* is a fleet file as the ring stores it. `old` is the published one, and `new` the one
that this apply would publish. `place_services` returns the member IDs of the hosts on which it puts
each service. A host that has not joined the ring yet has its key in [hosts] instead.

A line with `is_removal` needs the user's confirmation, even if it deletes nothing. With `undoes`,
it also names the user whose earlier change it overwrites.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from stead.plan.host_changes import plan_roles
from stead.plan.lines import PlanLine
from stead.plan.placement import (
    name_hosts,
    place_services,
)
from stead.plan.ring_state import RingState
from steadlib.listing import summarize_names
from supervisor.fleet.core.declaration import (
    Declaration,
    DeclaredData,
    DeclaredSite,
    is_same_package,
)
from supervisor.fleet.core.proxy_sharing import list_proxy_hosts
from supervisor.model.host_file.host_plan import diff_fields
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.spec.spec import ServiceSpec

STOP_REASON: Final = "it will be unloaded unless it was changed by hand; its data and logs are kept"


def find_last_authors(state: RingState) -> dict[str, str]:
    """Return who has last changed each service in the file."""
    history = sorted(state.fleet.history, key=lambda entry: entry.revision)
    return {name: entry.author for entry in history for name in entry.services}


def plan_services(
    new: Declaration,
    state: RingState,
    waiting_services: Mapping[str, Sequence[str]],
    *,
    is_taken_over: bool = False,
) -> Iterator[PlanLine]:
    """Yield the lines that load and unload services. group_changes.py plans their other changes.

    `waiting_services` has, for each service, those that can start only once it has stopped, because
    they need its ports or data. `is_taken_over` says that an earlier step adopts the services that
    already run, so that they need no line here.
    """
    old = state.fleet.declaration
    old_hosts, new_hosts = place_services(old, state), place_services(new, state)
    authors = find_last_authors(state)
    for name in sorted({*old.services, *new.services}):
        before, after = old_hosts.get(name, set()), new_hosts.get(name, set())
        author = authors.get(name, "")
        never_joined = old.hosts.keys() - state.members.keys()  # These are keys, not member IDs.
        leaving = before - after - never_joined
        if leaving or name not in new.services:
            reason = STOP_REASON
            new_name = find_new_name(name, old, new)
            # `source` is the key `data-from`, without which a renamed service starts empty.
            if new_name and new.data.get(new_name, DeclaredData()).source != name:
                reason += f", but are not copied to {new_name}"
            if name in waiting_services:
                names = summarize_names(waiting_services[name])
                reason += f"; on each host, it serves until {names} is about to start"
            hosts = state.name_members(leaving)
            # If only the hosts' roles have changed, nobody's edit of the service is overwritten.
            undoes = "" if new.services.get(name) == old.services[name] else author
            yield PlanLine("stop", name, reason, hosts, undoes=undoes, is_removal=True)
        if name not in new.services:
            continue
        spec = ServiceSpec.parse(new.services[name].spec, thing=name)
        # A new host may already run the service: from an earlier file if it reports on it, or else
        # because it was loaded by hand.
        loaded = (after - before).intersection(state.get_group(spec.service_group).members)
        if returning := {host for host in loaded if name in state.members[host].services}:
            yield PlanLine("keep", name, "it is in the file again", state.name_members(returning))
        adopted = loaded - returning
        if name == WEB_SERVER:  # The proxy of a project keeps running, which needs no line.
            adopted -= list_proxy_hosts(state.fleet.other_declarations)
        if adopted and not is_taken_over:
            reason = "was loaded by hand; it is left alone if its settings differ"
            yield PlanLine("adopt", name, reason, state.name_members(adopted))
        if starting := after - before - loaded:
            action = "start" if spec.should_run else "load"
            yield PlanLine(action, name, str(spec.ident), name_hosts(starting, new, state))
        if name in old.services:
            yield from plan_roles(name, old.services[name].roles, new.services[name].roles)
            yield from plan_checks(name, old, new)
        elif not after:
            yield PlanLine("add", name, "no host has one of its roles yet")


def plan_inherited_stops(
    new: Declaration, state: RingState, removals: Collection[str]
) -> Iterator[PlanLine]:
    """Yield the lines that unload the services which an earlier change was to remove.

    That change is unfinished or has failed, so neither declaration has the `removals` on these
    hosts, but they still run there.
    """
    old_hosts = place_services(state.fleet.declaration, state)
    new_hosts = place_services(new, state)
    for name in sorted(removals):
        reporting = {
            member_id for member_id, host in state.members.items() if name in host.services
        }
        if leaving := reporting - old_hosts.get(name, set()) - new_hosts.get(name, set()):
            yield PlanLine("stop", name, STOP_REASON, state.name_members(leaving), is_removal=True)


def plan_checks(name: str, old: Declaration, new: Declaration) -> Iterator[PlanLine]:
    before, after = (
        {"check-home-page": item.sites.get(name, DeclaredSite()).checks_home_page}
        for item in (old, new)
    )
    if changes := tuple(diff_fields(before, after)):
        yield PlanLine("change", name, "its checks differ", changes=changes)


def find_new_name(name: str, old: Declaration, new: Declaration) -> str:
    """Return the new service with the package of a removed one, which looks like a renaming."""
    spec = old.services[name].spec
    added = () if name in new.services else sorted(new.services.keys() - old.services.keys())
    return next((item for item in added if is_same_package(spec, new.services[item].spec)), "")
