"""A service in leader topology on several supervisors of one ring, for tests of who leads and who
elects.
"""

from __future__ import annotations

from collections.abc import Sequence

from tests.support.supervisor.real_supervisor import RECONFIGURE, Supervised, config, lay_package

GROUP = "web.default"
FILES = {
    "config/service.json": config(', "leads": {{toJson svc.me.leader}}'),
    "hooks/reconfigure": RECONFIGURE,
}


def elect(hosts: Sequence[Supervised], electors: Sequence[Supervised]) -> None:
    """All of these hosts run the service, these are the electors, and the first of them leads."""
    for host in hosts:
        lay_package(host.root, "t/web/1/20260101000000", files=FILES)
    first = electors[0]
    first.ask("lease electorate", group=GROUP, hosts=[member(host) for host in electors])
    first.load("t/web", wait_s=0, topology="leader")
    first.until("it leads", lambda: leads(first, first))
    for host in hosts:
        if host is not first:
            host.load("t/web", wait_s=0, topology="leader")
    first.until("all are ready", lambda: all(host.row("web")["state"] == "ready" for host in hosts))


def member(host: Supervised) -> str:
    found: str = host.ask("sup status")["member_id"]
    return found


def leads(host: Supervised, seen_by: Supervised) -> bool | None:
    """Whether a host leads the group; None: none does."""
    found = seen_by.ask("lease status", group=GROUP)["leader"]
    return member(host)[:8] in found if found else None


def token(seen_by: Supervised) -> int | None:
    found: int | None = seen_by.ask("lease status", group=GROUP)["token"]
    return found


def are_electors(hosts: Sequence[Supervised], seen_by: Supervised) -> bool:
    """Whether these hosts elect, and no others."""
    names = [row["host"] for row in seen_by.ask("lease status", group=GROUP)["electors"]]
    return len(names) == len(hosts) and all(
        any(member(host)[:8] in name for name in names) for host in hosts
    )
