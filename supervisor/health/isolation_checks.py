"""Check that the declared isolation, limits, closed ports and private network are in force.

Each function yields a *finding*, with a remedy, for each protection that is missing on this host.
The *tunnel* is the service that carries the private network between the hosts.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from steadlib.linux.service_user import needs_root
from supervisor.api.host import Host
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.fleet.core.declaration import Declaration
from supervisor.health.process_checks import build_row, is_up, report
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.service.instance import Service
from supervisor.service.isolation.notices import list_isolation_gaps

APPLY_AGAIN: Final = "apply the file again"


def check_firewall(host: Host, services: Sequence[Service]) -> Iterator[Finding]:
    if any(service.spec.isolate for service in services) and not host.can_switch_user:
        text = "isolate is not in force, because the supervisor does not run as root"
        yield Finding(Kind.FAILED, text, "", "run it as root, or set isolate = false")
    elif notice := host.firewall.problem:
        text = f"isolate is not in force and ports may be open, because {notice.problem}"
        yield Finding(Kind.FAILED, text, "", f"on {host.sys.hostname}: {notice.fix}")


def check_tunnel(
    host: Host, declaration: Declaration, services: Sequence[Service]
) -> Iterator[Finding]:
    hosts_with_roles = [item.member_id for item in declaration.hosts.values() if item.roles]
    if hosts_with_roles == [host.sys.member_id] or not services:
        return  # No traffic leaves this host.
    addresses = (
        host.census.network.get_address(
            str(item.spec.service_group), host.sys.member_id, is_chosen=item.spec.private_network
        )
        for item in services
    )
    if not all(addresses):
        yield Finding(Kind.FAILED, "private-network is not in force", "", APPLY_AGAIN)
    elif not is_up(host.services.get(NETWORK_SERVICE)):
        text = "the tunnel of the private network is not running"
        yield Finding(Kind.FAILED, text, "", APPLY_AGAIN)
    elif problem := host.tunnel.problem:
        advice = problem.advice or f"stead --on {host.sys.hostname} why {NETWORK_SERVICE}"
        yield Finding(Kind.FAILED, f"the private network is broken: {problem.cause}", "", advice)


def check_confinement(service: Service) -> Iterator[Finding]:
    if service.spec.limits:
        opt_out = f"to run without them, remove its limits from [service.{service.name}]"
        for text in build_row(service).less:
            finding = report(Kind.FAILED, text, service)
            yield replace(finding, next_step=f"{finding.next_step}; or, {opt_out}")
    prepared = service.run.prepared
    # The firewall's check covers a supervisor that is not root.
    if not service.spec.isolate or prepared is None or not service.host.can_switch_user:
        return
    user = prepared.package.metadata.svc_user
    for gap in [] if needs_root(user) else list_isolation_gaps(prepared.account, user):
        text = f"it is not fully isolated, because {gap.problem}"
        advice = f"{gap.fix}, or set isolate = false in [service.{service.name}]"
        yield Finding(Kind.FAILED, text, "", advice)
