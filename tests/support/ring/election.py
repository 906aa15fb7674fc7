"""Helpers for testing leader election among real supervisors.

The electors are the hosts that vote for the leader of the group `web.default`.
"""

from __future__ import annotations

from collections.abc import Sequence

from tests.support.supervisor.real_supervisor import (
    RECONFIGURE,
    RealSupervisor,
    config_template,
    install_package,
)

GROUP = "web.default"
FILES = {
    "config/service.json": config_template(', "leads": {{toJson svc.me.leader}}'),
    "hooks/reconfigure": RECONFIGURE,
}


def elect_leader(hosts: Sequence[RealSupervisor], electors: Sequence[RealSupervisor]) -> None:
    """Run the service on all hosts, set the electors, and make the first elector the leader."""
    for host in hosts:
        install_package(host.root, "t/web/1/20260101000000", files=FILES)
    first = electors[0]
    first.send_command(
        "lease electorate", group=GROUP, hosts=[get_member_id(host) for host in electors]
    )
    first.load("t/web", wait_s=0, topology="leader")
    first.until("the first elector is the leader", lambda: is_leader(first, first))
    for host in hosts:
        if host is not first:
            host.load("t/web", wait_s=0, topology="leader")
    first.until(
        "all services are ready",
        lambda: all(host.service_status("web")["state"] == "ready" for host in hosts),
    )


def get_member_id(host: RealSupervisor) -> str:
    member_id: str = host.send_command("sup status")["member_id"]
    return member_id


def is_leader(host: RealSupervisor, seen_by: RealSupervisor) -> bool | None:
    """Return whether `seen_by` considers `host` the leader, or None if there is no leader."""
    leader = seen_by.send_command("lease status", group=GROUP)["leader"]
    return get_member_id(host)[:8] in leader if leader else None


def get_fencing_token(seen_by: RealSupervisor) -> int | None:
    """Return the fencing token of the current lease."""
    fencing_token: int | None = seen_by.send_command("lease status", group=GROUP)["token"]
    return fencing_token


def are_electors(hosts: Sequence[RealSupervisor], seen_by: RealSupervisor) -> bool:
    """Return whether exactly these hosts are the electors."""
    names = [row["host"] for row in seen_by.send_command("lease status", group=GROUP)["electors"]]
    return len(names) == len(hosts) and all(
        any(get_member_id(host)[:8] in name for name in names) for host in hosts
    )
