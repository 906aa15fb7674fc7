"""Build the member lists that a restart of one member does not change.

context.py lists the members that serve, which is what a load balancer needs. If a file whose change
restarts the service had those lists, every restart would cause further ones. Such files, and all
files of Habitat's packages, get these lists instead:

- `svc.members` has the loaded members on living hosts, whether or not they run.
- In Habitat's packages, so has `bind.NAME.members`. In Stead's, it has the members that serve or
  are restarting.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from supervisor.model.groups.census import Census, GroupMember
from supervisor.model.template_rendering.core.context import (
    TemplateData,
    get_member_view,
    get_member_views,
)
from supervisor.model.template_rendering.core.restart_or_reload import needs_restart


def select_membership_paths(
    paths: Collection[str], *, is_habitat_package: bool, has_workers: bool
) -> frozenset[str]:
    """Return which of a package's files are rendered with the lists of this module."""
    return frozenset(
        path
        for path in paths
        if is_habitat_package
        or needs_restart(path, paths)
        or (has_workers and path.startswith("config/"))  # Workers cannot be reloaded.
    )


def build_membership(
    context: TemplateData,
    census: Census,
    binds: Mapping[str, Sequence[GroupMember]],
    *,
    is_habitat_package: bool,
) -> dict[str, Any]:
    """Return the values that replace `svc` and `bind` in a context."""
    peers = _select_living(context["svc"]["all_members"])
    views: dict[str, Any] = dict(context["bind"])
    for name, bound in binds.items():
        if not bound:
            continue
        if is_habitat_package:
            members = _select_living(views[name]["all_members"])
        else:
            available = {
                member.sys.member_id for member in census.available_members(bound[0].group)
            }
            members = get_member_views(
                [member for member in bound if member.sys.member_id in available], census
            )
        views[name] = views[name] | {"members": members, "first": get_member_view(bound[0], census)}
    return {"svc": context["svc"] | {"members": peers, "first": peers[0]}, "bind": views}


def list_member_keys(membership: Mapping[str, Any]) -> set[tuple[str, str]]:
    """Return the bind name, which is empty for a peer, and the ID of each member in the lists."""
    views = {"": membership.get("svc"), **membership.get("bind", {})}
    return {
        (name, member["member_id"])
        for name, view in views.items()
        if view
        for member in (view["first"], *view["members"])
    }


def is_failover(before: Mapping[str, Any], after: Mapping[str, Any], *, uses_peers: bool) -> bool:
    """Return whether the new lists drop a member, or give a bind a first member."""
    old_keys, new_keys = list_member_keys(before), list_member_keys(after)
    if not dict(new_keys).keys() <= dict(old_keys).keys():
        return True
    return any(bind or uses_peers for bind, _ in old_keys - new_keys)


def _select_living(views: Sequence[dict[str, object]]) -> list[dict[str, object]]:
    return [view for view in views if view["alive"] or view["suspect"]]
