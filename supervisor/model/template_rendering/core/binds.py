"""Resolve a service's binds to group members.

A bind is a named dependency on another service group, whose members become available to the
service's templates. A release uses only the binds that it declares.

If a bind has no serving member, a starting service waits in strict mode and omits the bind in
relaxed mode. If the members do not export what the package needs, the service is reported as
degraded, because waiting would not help.

A bind that is lost while the service is running keeps its last members, so that `bind.NAME.first`
still has an address. Its `members` list is empty (see context.py), and `svc status` shows the
service as degraded. When the bind recovers, the files are rendered with its new members.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from hart.metafiles import Metadata
from hart.runtime.database_url import URL_BIND
from steadlib.errors import ServiceError
from supervisor.model.groups.census import Census, GroupMember, explain_unsatisfied_bind
from supervisor.model.spec.spec import BindingMode, ServiceSpec, check_binds, select_binds


class NotFedError(ServiceError):
    """A bind has no serving member. The service itself has not failed."""


def get_visible_census(
    spec: ServiceSpec, census: Census, member_id: str, *, with_peers: bool = True
) -> tuple[object, ...]:
    """Return the part of the census that a service's templates can see on this host.

    The templates render the same files as long as this value is unchanged. `with_peers` says
    whether they read the other members of the service's own group.
    """
    group = str(spec.service_group)
    peers = census.visible_peers(group, member_id) if with_peers else ()
    leaders = None
    if census.leaders:
        groups = (group, *(bind.group for bind in spec.binds))
        leaders = [census.leaders.get(name) for name in groups]
    inactive: list[GroupMember] = []
    if census.inactive:
        inactive += [
            member for bind in spec.binds for member in census.inactive.get(bind.group, ())
        ]
        if with_peers:
            inactive += [
                peer for peer in census.inactive.get(group, ()) if peer.sys.member_id != member_id
            ]
    return (
        peers,
        leaders,
        *(member.template_state for member in inactive),
        *(census.visible_state(bind.group) for bind in spec.binds),
    )


def find_last_members(spec: ServiceSpec, census: Census) -> dict[str, tuple[GroupMember, ...]]:
    """Return the members of each bind that were serving when they were last heard from."""
    return {
        bind.name: tuple(member for member in census.members(bind.group) if member.serving)
        for bind in spec.binds
    }


def resolve_binds(
    spec: ServiceSpec,
    metadata: Metadata,
    census: Census,
    previous_members: Mapping[str, Sequence[GroupMember]],
    *,
    is_waiting_to_start: bool,
) -> tuple[dict[str, tuple[GroupMember, ...]], str]:
    """Return each bind's serving and restarting members, and why the service is degraded, if so.

    Raise NotFedError if a strict bind has neither a usable member nor previous members in
    `previous_members`. `is_waiting_to_start` is true if the service is waiting to start.
    """
    check_binds(spec, metadata.binds)
    required_exports = {URL_BIND: ("port",), **metadata.binds_optional, **metadata.binds}
    bound: dict[str, tuple[GroupMember, ...]] = {}
    problems = []
    for bind in select_binds(spec, required_exports).binds:
        reason = explain_unsatisfied_bind(census, bind, required_exports[bind.name])
        available = tuple(
            member
            for member in census.available_members(bind.group)
            if member.serving or member.exports.keys() >= set(required_exports[bind.name])
        )
        if reason is None:
            bound[bind.name] = available
            continue
        if previous_members.get(bind.name):
            bound[bind.name] = tuple(previous_members[bind.name])
            if not census.serving_members(bind.group):
                reason += (
                    f", so bind.{bind.name}.members is empty; "
                    f"bind.{bind.name}.first keeps its last value"
                )
            problems.append(reason)
        elif spec.binding_mode is BindingMode.STRICT:
            situation = "is waiting for" if is_waiting_to_start else "has lost"
            raise NotFedError(f"service {spec.name}", f"{situation} {reason}")
        elif census.serving_members(bind.group):
            # Only a new release or a different bind can supply the missing exports.
            problems.append(reason)
        elif available:
            bound[bind.name] = available  # Otherwise, their return would restart this service.
    return bound, "; ".join(problems)
