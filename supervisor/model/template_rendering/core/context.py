"""Build a service's template context, with Habitat's `sys`, `pkg`, `cfg`, `svc` and `bind`.

The data comes from the census, which lists the members of every service group. `svc` describes the
service's own group, and `bind` describes the groups that it depends on. A view is the dictionary
that represents a member or a group in templates.
- A peer's `cfg` contains only its exports. Secret values appear only in the service's own `cfg`.
- `members` lists the serving members. `svc.members` always includes the local member, because
  otherwise becoming ready would change the rendered files and restart the service. Some files get
  other lists (see membership.py).
- `all_members` lists every loaded member, including those on dead or departed hosts. The flags
  `alive`, `suspect`, `confirmed` and `departed` give each host's state.
- If a bound group loses all of its serving members, `bind.NAME.members` becomes empty at once.
  `bind.NAME.first` keeps its last value, so a service that uses a single address keeps it.
- The leader is the member that holds the group's lease. `svc.leader_term` is the lease token, which
  only increases (see docs/reference/leader-election.md).
- `svc.leader` is null while there is no leader. If a former leader's templates require the leader's
  values, they get empty ones (see `without_leader`).
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Collection, Mapping, Sequence
from itertools import compress, count
from operator import is_not, itemgetter
from typing import Any, NotRequired, TypedDict

from hart.config.layers import get_path, merge
from hart.config.secret_reference import without_references
from hart.image.host_names import RELAY_PORT_KEY
from hart.metafiles import Metadata
from hart.runtime.database_url import URL_BIND, URL_PATH, format_url, is_password
from hart.runtime.package_view import PackageView, build_ident_context, build_pkg_context
from hart.template.absent_bind import AbsentBind
from hart.template.engine import Template
from steadlib.fields import shallow_dict
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import Census, GroupMember, Sys, get_member_id
from supervisor.model.spec.spec import ServiceGroup

# The keys of `svc` that contain data about other members.
PEER_KEYS = ("members", "all_members", "first", "leader")
# Habitat's election flags. Stead uses leases instead, so these are always false.
NO_ELECTION = {
    f"{prefix}election_is_{state}": False
    for prefix in ("", "update_")
    for state in ("running", "no_quorum", "finished")
}


class TemplateData(TypedDict):
    """The top-level names that templates can use."""

    sys: dict[str, object]
    pkg: Mapping[str, object]
    cfg: dict[str, object]
    svc: dict[str, Any]  # Habitat defines these keys.
    bind: dict[str, object]
    routes: NotRequired[list[Mapping[str, object]]]


def build_template_context(
    package_view: PackageView,
    cfg: Mapping[str, object],
    census: Census,
    me: GroupMember,
    binds: Mapping[str, Sequence[GroupMember]],
) -> TemplateData:
    """Build the template context for a service.

    `binds` holds the usable members of each satisfied bind. Other binds are false in strict
    templates and undefined in Habitat-style templates.
    """
    return {
        "sys": shallow_dict(me.sys),
        "pkg": build_pkg_context(package_view),
        "cfg": dict(cfg),
        "svc": build_svc_view(census, me),
        "bind": build_absent_binds(package_view.metadata)
        | {name: build_bind_view(members, census) for name, members in binds.items() if members},
    }


def with_database_url(context: TemplateData) -> TemplateData:
    """Complete DATABASE_URL with the address of the bind `database_url`."""
    view, password = context["bind"].get(URL_BIND), get_path(context["cfg"], URL_PATH)
    if not isinstance(password, str) or not is_password(password):
        return context
    url = ""  # A relaxed bind may have no member yet.
    if isinstance(view, dict):
        server = view["leader"] or view["first"]
        is_local = server["member_id"] == context["sys"]["member_id"]
        ip = "127.0.0.1" if is_local else server["sys"]["ip"]
        url = format_url(password, ip, server["cfg"]["port"])
    table, variable = URL_PATH
    return {**context, "cfg": merge(context["cfg"], {table: {variable: url}})}


def with_relay_ports(context: TemplateData, ports: Mapping[str, int]) -> TemplateData:
    """Return the context with the port of the relay in each satisfied bind that has one."""
    views = dict(context["bind"])
    for name, port in ports.items():
        if (view := views.get(name)) and isinstance(view, dict):
            views[name] = {**view, RELAY_PORT_KEY: port}
    return {**context, "bind": views}


def align_local_servers(
    bind_views: Mapping[str, Any], names: Collection[str], own_sys: Mapping[str, object]
) -> dict[str, Any]:
    """Give the service's own `sys.ip` to the server of each named bind, if that runs on this host.

    A generated connection reaches a server with the same address through loopback, where alone it
    may listen. The addresses differ while only one of the two services is in the private network.
    """
    aligned = dict(bind_views)
    for name in names:
        for role in ("first", "leader"):
            server = aligned[name][role]
            if server is not None and server["member_id"] == own_sys["member_id"]:
                local_server = server | {"sys": server["sys"] | {"ip": own_sys["ip"]}}
                aligned[name] = aligned[name] | {role: local_server}
    return aligned


def reads_peers(template: Template) -> bool:
    """Return whether a template may depend on other members of the service's group."""
    return any(template.may_read("svc", key) for key in PEER_KEYS)


def build_svc_view(census: Census, me: GroupMember) -> dict[str, object]:
    views, serving = get_group_views(census, me.group)
    own_index = bisect_left(census.members(me.group), me.sys.member_id, key=get_member_id)
    # Replace the local member's entry, or insert one if the census does not have it yet.
    if census.index_of(me.group, me.sys.member_id) is not None:
        views[own_index] = get_member_view(me, census)
        serving[own_index] = True
    else:
        views.insert(own_index, get_member_view(me, census))
        serving.insert(own_index, True)
    members = [*compress(views, serving)]
    leader_id, _ = census.leaders.get(str(me.group), (None, None))
    is_leader = leader_id == me.sys.member_id
    leader = get_member_view(me, census) if is_leader else get_leader_view(census, me.group)
    return {
        "service": me.group.service,
        "group": me.group.group,
        "org": None,
        **NO_ELECTION,
        "me": get_member_view(me, census),
        "members": members,
        "all_members": add_inactive(views, census, me),
        "leader": leader,
        "leader_term": census.lease_token(me.group) or 0,
        "first": members[0],
        "update_leader": None,
    }


def build_absent_binds(metadata: Metadata) -> dict[str, object]:
    """Return a falsy placeholder for each declared bind, which only strict templates need."""
    if not metadata.strict_templates:
        return {}
    return {name: AbsentBind() for name in (*metadata.binds, *metadata.binds_optional)}


class NoLeader(dict[str, object]):
    """A falsy placeholder for a missing leader, with the usual keys and empty values."""

    def __bool__(self) -> bool:
        return False


def without_leader(context: TemplateData) -> TemplateData:
    """Return the context with a placeholder as `svc.leader`.

    This is for templates that read the leader's values without checking that there is a leader.
    """
    return {
        **context,
        "svc": {**context["svc"], "leader": NoLeader(clear_values(context["svc"]["me"]))},
    }


def without_members(context: TemplateData) -> TemplateData:
    """Return the context as it would be if there were no other hosts."""
    svc = context["svc"]
    single_host_values = {
        "members": [svc["me"]],
        "all_members": [svc["me"]],
        "first": svc["me"],
        "leader": None,
        "leader_term": 0,
    }
    return {**context, "svc": {**svc, **single_host_values}, "bind": {}}


def clear_values(value: Any) -> Any:
    """Return a copy with the same keys and empty values."""
    if isinstance(value, Mapping):
        return {key: clear_values(item) for key, item in value.items()}
    if isinstance(value, str):
        return ""
    if isinstance(value, bool):
        return False
    return None


def list_members_with_self(census: Census, me: GroupMember) -> list[GroupMember]:
    """Return the peers together with the local member, sorted by member ID."""
    members = [*census.members(me.group)]
    if (index := census.index_of(me.group, me.sys.member_id)) is not None:
        del members[index]
    insort(members, me, key=get_member_id)
    return members


def build_bind_view(bound: Sequence[GroupMember], census: Census) -> dict[str, object]:
    """Build the template data for a bind.

    `bound` holds the members that were last seen serving or restarting. Only those that are serving
    appear in `members`.
    """
    group = bound[0].group
    serving = {member.sys.member_id for member in census.serving_members(group)}
    members = [member for member in bound if member.sys.member_id in serving]
    return {
        "first": get_member_view((members or bound)[0], census),
        "leader": get_leader_view(census, group),
        "members": get_member_views(members, census),
        "all_members": add_inactive(get_group_views(census, group)[0], census, bound[0]),
    }


def add_inactive(
    views: list[dict[str, object]], census: Census, example: GroupMember
) -> list[dict[str, object]]:
    """Return a group's views together with those of its inactive members.

    Their configurations have not been validated. A member that lacks an export of `example` is
    omitted, because it could keep the files of all others from rendering.
    """
    inactive = [
        member
        for member in census.inactive.get(str(example.group), ())
        if member.exports.keys() >= example.exports.keys()
    ]
    if not inactive:
        return views
    by_id = {view["member_id"]: view for view in (*get_member_views(inactive, census), *views)}
    return sorted(by_id.values(), key=itemgetter("member_id"))


def get_leader_view(census: Census, group: ServiceGroup) -> dict[str, object] | None:
    leader = census.leader(group)
    return get_member_view(leader, census) if leader is not None else None


def get_member_view(member: GroupMember, census: Census) -> dict[str, object]:
    return get_member_views([member], census)[0]


def get_group_views(
    census: Census, group: ServiceGroup
) -> tuple[list[dict[str, object]], list[bool]]:
    """Return new lists of each member's template data and of whether it is serving.

    Only the members that have changed since the last call are recomputed.
    """
    members = census.members(group)
    lease = census.leaders.get(str(group))
    # The cache holds each group's views together with the members and lease that they reflect.
    cached_members, cached_lease, views, serving = census.template_data_cache.get(
        str(group), ((), None, [], [])
    )
    if len(cached_members) != len(members) or cached_lease != lease:
        views = get_member_views(members, census)
        serving = [member.serving and member.is_reachable for member in members]
    elif cached_members is not members:
        # Copy the lists, because an earlier census may share them.
        views, serving = [*views], [*serving]
        # Find the indexes at which the member objects differ, without a slow Python loop.
        for index in compress(count(), map(is_not, cached_members, members, strict=False)):
            member = members[index]
            views[index] = get_member_view(member, census)
            serving[index] = member.serving and member.is_reachable
    census.template_data_cache[str(group)] = members, lease, views, serving
    return [*views], [*serving]


def get_member_views(members: Sequence[GroupMember], census: Census) -> list[dict[str, object]]:
    """Return the template data for members of one group.

    The data is cached on each member, because a large group is rendered again on every change.
    Callers must not modify it.
    """
    lease = census.leaders.get(str(members[0].group)) if members else None
    views: list[dict[str, object]] = []
    for member in members:
        # A lease is the pair of the leader's member ID and its token.
        is_leader = None if lease is None else lease[0] == member.sys.member_id
        view = member.template_data_cache.get(is_leader)
        if view is None:
            view = member.template_data_cache[is_leader] = _build_member_view(
                member, is_leader=is_leader
            )
        views.append(view)
    return views


def _build_member_view(member: GroupMember, *, is_leader: bool | None) -> dict[str, object]:
    """Build the template data for a member. `is_leader` is None if there is no leader.

    The data must not include values that change during normal operation, since they would change
    the rendered files.
    """
    return {
        "member_id": member.sys.member_id,
        "pkg": build_ident_context(member.pkg),
        "package": str(member.pkg),
        "pkg_incarnation": member.incarnation,
        "service": member.group.service,
        "group": member.group.group,
        "org": None,
        "persistent": member.sys.permanent,
        "leader": is_leader is True,
        "follower": is_leader is False,
        "update_leader": False,
        "update_follower": False,
        **NO_ELECTION,
        "alive": member.host_health is MemberHealth.ALIVE,
        "suspect": member.host_health is MemberHealth.SUSPECT,
        "confirmed": member.host_health is MemberHealth.DEAD,
        "departed": member.host_health is MemberHealth.DEPARTED,
        "removed": member.is_removed,
        "lacks_data": member.lacks_data,
        "cfg": dict(member.exports),
        "sys": build_sys_view(member.sys),
    }


def build_sys_view(sys: Sys) -> dict[str, object]:
    return {
        key: value
        for key, value in shallow_dict(sys).items()
        if key not in ("version", "member_id", "permanent")
    }


def collect_exports(metadata: Metadata, cfg: Mapping[str, object]) -> dict[str, object]:
    """Return a service's exported values, keyed by export name.

    Exports without a value are omitted. So are references to secrets, because exports are published
    to all hosts.
    """
    exported = {}
    for name, dotted_key in metadata.exports.items():
        value: Any = cfg
        for part in dotted_key.split("."):
            value = value.get(part) if isinstance(value, Mapping) else None
        if (value := without_references(value)) is not None:
            exported[name] = value
    return exported
