"""Yield the plan's lines for the hosts that a fleet file adds, removes, replaces or changes.

A *declaration* is a fleet file as the ring stores it. `old` is the published one, and `new` the one
that this apply would publish. It maps each *key* in [hosts], such as `root@web1`, to roles and to a
*member ID*, the host's permanent identity. The ID is empty until the host has joined the ring.

A line needs the user's confirmation if it takes something away (`is_removal`) or gives access
(`is_grant`). Its `reason` goes into the JSON output, and the text has the shorter `shown_reason`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from stead.files.fleet_file import FleetFile
from stead.plan.host_setup import HostSetup
from stead.plan.lines import PlanLine
from stead.plan.placement import (
    assign_roles,
    list_pinned,
)
from stead.plan.ring_state import RingState
from supervisor.fleet.core.apply_outcome import Finding, list_findings, suggest_member
from supervisor.fleet.core.declaration import (
    Declaration,
    DeclaredHost,
)
from supervisor.model.host_file.host_plan import diff_fields


def plan_hosts(
    fleet: FleetFile, new: Declaration, state: RingState, setup: HostSetup
) -> Iterator[PlanLine]:
    """Yield the lines that add, remove and replace hosts, and change their roles."""
    old = state.fleet.declaration
    # The hosts of these roles can decrypt a secret.
    reader_roles = {role for key in fleet.secret_keys for role in key.roles}
    for group, roles in new.reader_roles.items():
        if state.get_group(group).secrets:
            reader_roles.update(roles)
    # A host gets secrets if it has a reading role, and in a *locked* ring, where changes need an
    # operator's signature, every host gets permits to run services. Any member can report any
    # hostname, so the user must confirm a host unless SSH has identified it, or its key is its ID.
    privileged_ids = list_pinned(new, None if state.facts.is_locked else reader_roles)
    unverified_ids = privileged_ids - {*new.hosts, *setup.member_ids.values()}
    for key in sorted({*old.hosts, *new.hosts}):
        before, after = old.hosts.get(key), new.hosts.get(key)
        lines: list[PlanLine] = []
        if after is None:
            reason = "is not in the file; this step deletes no data"
            lines.append(PlanLine("remove", f"host {key}", reason, is_removal=True))
        elif before is None or (after.member_id and not before.member_id):
            lines.append(_plan_new_host(key, after, is_grant=after.member_id in unverified_ids))
        elif before.member_id != after.member_id:
            is_grant = after.member_id in unverified_ids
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


def list_host_findings(declaration: Declaration, state: RingState) -> list[Finding]:
    """Return the file's hosts that are not known to run what the ring already declares.

    A *finding* is one such difference, for example a host that is unreachable or has not joined.
    """
    roles, is_first = assign_roles(declaration, state), not state.fleet.revision
    published_roles = assign_roles(state.fleet.declaration, state)
    hosts = [
        replace(
            host,
            roles=sorted(roles[member_id]),
            # A host is current if it follows the latest revision. Before the first revision, no
            # host can be behind, and neither can a host that only now gets its roles.
            is_current=host.is_current or is_first or not published_roles[member_id],
        )
        for member_id, host in state.members.items()
        if roles[member_id] or (host.services and host.is_reachable)
    ]
    # A member without roles has nothing to run, so its state is no finding.
    needed = {
        key: host
        for key, host in declaration.hosts.items()
        if host.roles or host.member_id not in state.members
    }
    return list_findings(replace(declaration, hosts=needed), hosts)
