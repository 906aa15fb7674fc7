"""Sample states of service group members, for tests of incident detection."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from typing import Any

from hart.ident import Ident
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import Census, GroupMember, ServiceFailure, Sys, build_census
from supervisor.model.spec.spec import ServiceGroup

UNHEALTHY = {
    "state": "ready",
    "health": "unhealthy",
    "failure": ServiceFailure(
        reason="HTTP 500", since=1000, last_change="release 2", changed_at=900
    ),
}
HEALTHY = {"state": "ready", "health": "healthy", "serving": True}
STARTING = {"state": "starting", "health": "unknown"}
UNREACHABLE = {**HEALTHY, "host_health": MemberHealth.DEAD}
DRAINING = {"state": "draining", "health": "healthy"}


def census(*members: Mapping[str, Any]) -> Census:
    """Build a census (member list) of `web.default` with hosts h1, h2, ... in these states."""
    member = GroupMember(
        group=ServiceGroup.parse("web.default"),
        pkg=Ident.parse_full("me/web/2/20260101000000"),
        sys=Sys(version="", member_id="", ip="10.0.0.1", hostname=""),
    )
    return build_census(
        dataclasses.replace(
            member,
            **fields,
            sys=dataclasses.replace(member.sys, member_id=f"{number}", hostname=f"h{number}"),
        )
        for number, fields in enumerate(members, start=1)
    )
