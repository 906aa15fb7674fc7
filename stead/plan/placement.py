"""Place a fleet file's services on its hosts, and plan the changes to both.

The *declaration* is the file as the ring stores it. `state.fleet.declaration` is the published one
(`old`), and declaring.py builds the next one (`new`). Each `plan_*` function compares the two, and
yields the lines that `stead apply` shows. A host has three names:

    key         its line in [hosts], such as `root@web1` or `web1`
    name        the hostname that it reports to the ring
    member ID   its permanent identity, to which the declaration *pins* the key

A host runs a service if it has one of the service's roles. It gets roles from [hosts], or *claims*
them itself with `--role` or an EC2 tag.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from hart.keys.format import parse_key
from stead.files.fleet_file import FleetFile, ServiceEntry
from stead.files.reboot_keys import list_reboot_settings
from stead.plan.lines import PlanLine
from stead.plan.protection import choose_protection
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError, SteadError
from steadlib.listing import summarize_names
from supervisor.fleet.core.apply_outcome import Finding, list_findings, suggest_member
from supervisor.fleet.core.declaration import (
    Declaration,
    DeclaredData,
    DeclaredHost,
    DeclaredSite,
    Protection,
    is_same_package,
)
from supervisor.fleet.core.depot_access import DEPOT_ROLE
from supervisor.model.host_file.host_plan import diff_fields
from supervisor.model.spec.spec import ServiceSpec

STOP_REASON: Final = "it will be unloaded unless it was changed by hand; its data and logs are kept"


class OwnStack(Struct, frozen=True, kw_only=True):
    """What the stacks of `stead apply` on AWS provide for backups."""

    backup_key: str  # A dry run does not get it.
    uses_instance_roles: bool  # Whether the hosts need no credentials for the backup location.


class HostSetup(Struct, frozen=True, kw_only=True):
    """What has been learned about the hosts over SSH."""

    member_ids: Mapping[str, str] = {}  # By the hosts' keys in the file.
    hostnames: Mapping[str, str] = {}  # Likewise, the names that they have or will have.
    depot_url: str = ""
    depot_authority: str = ""
    depot_host: str = ""  # The host that runs the depot, if the file does not choose one.
    lines: tuple[PlanLine, ...] = ()  # These have been shown, and run unless this is a dry run.
    failures: tuple[SteadError, ...] = ()  # The errors of the hosts that could not be set up.
    stack: OwnStack | None = None
    balancer_url: str = ""  # That of the load balancer in this stack.
    drift: tuple[str, ...] = ()  # What a dry run has found wrong with this stack's resources.


class Layout(Struct, frozen=True, kw_only=True):
    """Where a file's services run. This is known before the packages are built or read."""

    hosts: dict[str, DeclaredHost]  # By their keys in the file.
    services: Mapping[str, ServiceEntry]
    depot_url: str
    depot_authority: str
    depot_host: str
    balancer_url: str
    protection: Protection


def list_namesakes(key: str, state: RingState) -> list[str]:
    """Return the members that a key of [hosts] may mean, preferring reachable ones."""
    if key in state.members:
        return [key]
    matches = [member_id for member_id, host in state.members.items() if host.name == key]
    return list(filter(state.is_reachable, matches)) or matches


def identify_host(key: str, state: RingState) -> str:
    """Return the member ID for a key of [hosts], or "" if the host has never been seen."""
    pinned = state.fleet.declaration.hosts.get(key, DeclaredHost(())).member_id
    candidates = list_namesakes(key, state)
    if pinned in candidates or not candidates:
        return pinned
    if len(candidates) > 1:
        raise ConflictError(
            f"[hosts] {key}",
            f"is the name of several members: {', '.join(candidates)}",
            next="list the host by its member ID",
        )
    return candidates[0]


def build_layout(fleet: FleetFile, state: RingState, setup: HostSetup) -> Layout:
    """Identify a file's hosts and its depot. Raise ConflictError if it lists a host twice."""
    hosts = {
        key: DeclaredHost(roles, setup.member_ids.get(key) or identify_host(key, state))
        for key, roles in sorted(fleet.hosts.items())
    }
    keys_by_member: dict[str, str] = {}
    for key, host in hosts.items():
        if host.member_id and keys_by_member.setdefault(host.member_id, key) != key:
            raise ConflictError(
                f"{fleet.source} [hosts]",
                f"{keys_by_member[host.member_id]} and {key} are the same host",
                next="list it once, with all of its roles",
            )
    previous = state.fleet.declaration
    url = fleet.depot_url or setup.depot_url
    depot_host = setup.depot_host
    # Without an SSH setup, the depot that Stead runs stays where the last revision has it.
    if not url and (fleet.list_hosts([DEPOT_ROLE]) or previous.depot_host in fleet.hosts):
        url, depot_host = previous.depot_url, previous.depot_host
    known_authority = previous.depot_authority if url == previous.depot_url else ""
    return Layout(
        hosts=hosts,
        services=fleet.services,
        depot_url=url,
        depot_authority=setup.depot_authority or known_authority,
        depot_host=depot_host,
        balancer_url=setup.balancer_url,
        protection=choose_protection(fleet, state),
    )


def list_pinned(
    declaration: Declaration | Layout, roles: Collection[str] | None = None
) -> set[str]:
    """Return the IDs of the listed hosts, or of those with any of the roles."""
    return {
        host.member_id
        for host in declaration.hosts.values()
        if host.member_id and (roles is None or set(host.roles).intersection(roles))
    }


def assign_roles(declaration: Declaration | Layout, state: RingState) -> dict[str, set[str]]:
    """Return each host's roles, by its member ID or else by its key in the file."""
    roles = {member_id: set(host.claimed_roles) for member_id, host in state.members.items()}
    for key, host in declaration.hosts.items():
        roles.setdefault(host.member_id or key, set()).update(host.roles)
    return roles


def place_services(declaration: Declaration | Layout, state: RingState) -> dict[str, set[str]]:
    """Return the hosts of each service, named as in `assign_roles`."""
    roles = assign_roles(declaration, state)
    return {
        name: {host for host, held in roles.items() if held.intersection(service.roles)}
        for name, service in declaration.services.items()
    }


def name_hosts(hosts: set[str], declaration: Declaration, state: RingState) -> tuple[str, ...]:
    """Return names to show. A host that has not joined yet has only its key."""
    unidentified = hosts & declaration.hosts.keys() - state.members.keys()
    return (*state.name_members(hosts - unidentified), *sorted(unidentified))


def plan_settings(old: Declaration, new: Declaration) -> Iterator[PlanLine]:
    """Yield the lines for [fleet], for new signing keys and for the [role] tables."""

    def list_settings(declaration: Declaration) -> dict[str, object]:
        keys = [parse_key(text) for text in declaration.origin_keys]
        keys = [key for key in keys if str(key.key) not in declaration.deployers]
        return {
            "depot": declaration.depot_url or None,
            "origin_keys": [f"{key.key} {key.fingerprint}" for key in keys] or None,
            "users": list(declaration.users) or None,
            "isolate": declaration.protection.isolate or None,
            "private-network": declaration.protection.private_network or None,
            "certificates": declaration.certificates or None,
            "check-from-outside": None if declaration.checks_from_outside else False,
            **list_reboot_settings(declaration.reboots),
        }

    if changes := tuple(diff_fields(list_settings(old), list_settings(new))):
        reason, untrusted = "its settings differ", list_untrusted_origins(old, new)
        if untrusted:
            reason += f"; hosts can no longer install packages of {summarize_names(untrusted)}"
        line = PlanLine("change", "fleet", reason, changes=changes, is_removal=bool(untrusted))
        is_first = old == Declaration()
        yield replace(line, is_new=True, shown_reason="") if is_first else line
    elif old.depot_authority != new.depot_authority:
        yield PlanLine("change", "fleet", "the depot's certificate differs")
    if old.services and old.defaults_version < new.defaults_version:
        yield PlanLine(
            "change", "defaults", "the fleet gets the current ones, such as backups on its hosts"
        )
    for name in sorted(new.deployers.keys() - old.deployers.keys()):
        yield PlanLine("add", f"key {name}", f"it signs the builds of {new.deployers[name]}")
    for role in sorted({*old.roles, *new.roles}):
        if role not in new.roles:
            yield PlanLine("remove", f"role {role}", "is not in the file", is_removal=True)
        elif role not in old.roles:
            yield PlanLine("add", f"role {role}", "is new")
        elif changes := tuple(diff_fields(old.roles[role], new.roles[role])):
            yield PlanLine("change", f"role {role}", "its settings differ", changes=changes)


def list_untrusted_origins(old: Declaration, new: Declaration) -> list[str]:
    """Return the origins of declared services that lose their last declared key."""
    before, after = ({parse_key(text).key.name for text in item.origin_keys} for item in (old, new))
    used = {service.parse().ident.origin for service in new.services.values()}
    return sorted(used & before - after)


def plan_hosts(
    fleet: FleetFile, new: Declaration, state: RingState, setup: HostSetup
) -> Iterator[PlanLine]:
    """Yield the lines that add, remove and replace hosts, and change their roles."""
    old = state.fleet.declaration
    reader_roles = {role for key in fleet.secret_keys for role in key.roles}
    for group, roles in new.reader_roles.items():
        if state.get_group(group).secrets:
            reader_roles.update(roles)
    # A host gets secrets if it has a reading role, and in a locked ring also permits to run
    # services. Any member can report any hostname, so the user must confirm a host that neither SSH
    # nor a member ID in the file has identified.
    trusted = list_pinned(new, None if state.facts.is_locked else reader_roles)
    trusted_by_name = trusted - {*new.hosts, *setup.member_ids.values()}
    for key in sorted({*old.hosts, *new.hosts}):
        before, after = old.hosts.get(key), new.hosts.get(key)
        lines: list[PlanLine] = []
        if after is None:
            reason = "is not in the file; this step deletes no data"
            lines.append(PlanLine("remove", f"host {key}", reason, is_removal=True))
        elif before is None or (after.member_id and not before.member_id):
            lines.append(_plan_new_host(key, after, is_grant=after.member_id in trusted_by_name))
        elif before.member_id != after.member_id:
            is_grant = after.member_id in trusted_by_name
            lines.append(_plan_replacement(key, before, after, must_verify=is_grant))
        if before is not None and after is not None:
            lines += plan_roles(f"host {key}", before.roles, after.roles)
        member = state.members.get((after or old.hosts[key]).member_id)
        name = member.label if member is not None else key
        yield from (replace(line, shown_subject=f"host {name}") for line in lines)


def _describe_identity(host: DeclaredHost) -> str:
    return f"member {host.member_id}" if host.member_id else "not in the ring yet"


def _plan_new_host(key: str, host: DeclaredHost, *, is_grant: bool) -> PlanLine:
    names = ", ".join(host.roles)
    reason = f"{_describe_identity(host)}; roles: {names or 'none'}"
    roles = f"for {names}" if names else "without roles"
    if is_grant:
        reason += "; verify this ID, because the host gets secrets or permits"
        shown = f"{roles}; verify its ID: {host.member_id}"
    elif host.member_id:  # This is the one place that links a login to the member's name.
        shown = f"{key}, {roles}" if "@" in key else roles
    else:
        shown = reason
    return PlanLine("add", f"host {key}", reason, is_grant=is_grant, shown_reason=shown)


def _plan_replacement(
    key: str, before: DeclaredHost, after: DeclaredHost, *, must_verify: bool
) -> PlanLine:
    reason = f"{_describe_identity(after)} takes the place of {before.member_id}"
    shown = "a new member takes the place of the former one"
    if must_verify:
        shown = f"a new member; verify its ID: {after.member_id}"
    return PlanLine("replace", f"host {key}", reason, is_removal=True, shown_reason=shown)


def suggest_members(new: Declaration, state: RingState) -> Iterator[str]:
    """Yield a warning for each unknown host that resembles a member of the ring."""
    for key, host in new.hosts.items():
        if not host.member_id and (name := suggest_member(key, new, state.fleet.hosts)):
            yield f"[hosts] has {key}, which is not in the ring; did you mean {name}?"


def plan_roles(subject: str, before: Collection[str], after: Collection[str]) -> Iterator[PlanLine]:
    if changes := tuple(diff_fields({"roles": sorted(before)}, {"roles": sorted(after)})):
        is_removal = not set(before).issubset(after)
        yield PlanLine(
            "change", subject, "its roles differ", changes=changes, is_removal=is_removal
        )


def find_last_authors(state: RingState) -> dict[str, str]:
    """Return who has last changed each service in the file."""
    history = sorted(state.fleet.history, key=lambda entry: entry.revision)
    return {name: entry.author for entry in history for name in entry.services}


def plan_services(
    new: Declaration,
    state: RingState,
    successors: Mapping[str, Sequence[str]],
    *,
    is_taken_over: bool = False,
) -> Iterator[PlanLine]:
    """Yield the lines that load and unload services. groups.py plans their other changes.

    `is_taken_over` says that the loaded services are adopted first, whatever their settings.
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
            successor = find_successor(name, old, new)
            if successor and new.data.get(successor, DeclaredData()).source != name:
                reason += f", but are not copied to {successor}"
            if name in successors:
                names = summarize_names(successors[name])
                reason += f"; on each host, it serves until {names} is about to start"
            hosts = state.name_members(leaving)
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
        if (adopted := loaded - returning) and not is_taken_over:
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
    """Yield the lines that unload the services which an earlier change was to remove."""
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


def find_successor(name: str, old: Declaration, new: Declaration) -> str:
    """Return the new service with the package of a removed one, which looks like a renaming."""
    spec = old.services[name].spec
    added = () if name in new.services else sorted(new.services.keys() - old.services.keys())
    return next((item for item in added if is_same_package(spec, new.services[item].spec)), "")


def list_host_findings(declaration: Declaration, state: RingState) -> list[Finding]:
    """Return the file's hosts that are not known to run what the ring already declares."""
    roles, is_first = assign_roles(declaration, state), not state.fleet.revision
    hosts = [
        replace(
            host,
            roles=sorted(roles[member_id]),
            is_current=host.is_current or is_first,
        )
        for member_id, host in state.members.items()
        if roles[member_id] or (host.services and host.is_reachable)
    ]
    needed = {
        key: host
        for key, host in declaration.hosts.items()
        if host.roles or host.member_id not in state.members
    }
    return list_findings(replace(declaration, hosts=needed), hosts)
