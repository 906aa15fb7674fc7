"""Report a project that serves without its firewall or its isolation.

That is a risk. It is a failure if visitors can thereby bypass the site's password or address list,
which only the reverse proxy checks.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from steadlib.http.loopback import is_loopback
from supervisor.base import clock
from supervisor.features.firewall.table import NO_NFT
from supervisor.features.projects.core.verdict import ACCESS_TOPIC
from supervisor.features.projects.record import Record
from supervisor.features.projects.services import PUBLIC_SOURCES, WEB_SERVER
from supervisor.features.symptoms.core.incidents import IncidentKind, Symptom
from supervisor.holder import sock_diag
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.verdict import Level
from supervisor.service.isolation.notices import list_isolation_gaps

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

FIREWALL_TOPIC: Final = "firewall"
ISOLATION_TOPIC: Final = "isolation"
RESTRICTIONS: Final = {"password-sha256": "password", "allow-from": "address list"}
# A deployment sets the proxy's rules shortly before it closes the application's port.
REPORT_AFTER_S: Final = 60.0


def check_protection(host: HostPort, name: str, record: Record) -> Iterator[Symptom]:
    service = host.services.get(name)
    if service is None or not service.spec.should_run:
        return
    spec, hostname = service.spec, host.sys.hostname
    group, up_command = str(spec.service_group), record.format_command(name, "up")

    def build_symptom(topic: str, reason: str, next_step: str, *, on: str = hostname) -> Symptom:
        return Symptom(
            kind=IncidentKind.DEGRADED,
            group=group,
            host=on,
            topic=topic,
            failure=ServiceFailure(reason=reason, since=round(clock.wall())),
            next_step=next_step,
            report_after_s=REPORT_AFTER_S if topic == ACCESS_TOPIC else 0.0,
            level=Level.FAILED if topic == ACCESS_TOPIC else Level.AT_RISK,
        )

    def find_bypass(cause: str, next_step: str) -> Symptom | None:
        restrictions = " and ".join(read_restrictions(host, name))
        if not restrictions or not (port := find_public_port(host, group)):
            return None
        reason = f"visitors can bypass the {restrictions} of {name} on port {port}, because {cause}"
        return build_symptom(ACCESS_TOPIC, reason, next_step)

    if not spec.isolate:
        fix = f"set isolate = true in stead.toml, and run {up_command}"
        reason = (
            f"{name} is not isolated, so its ports are open and other services can read its data"
        )
        risk = build_symptom(ISOLATION_TOPIC, reason, fix, on="")
        yield find_bypass("it is not isolated", fix) or risk
        return
    if notice := host.firewall.problem:
        fix = up_command if notice == NO_NFT else f"on {hostname}: {notice.fix}"
        reason = f"the ports of {name} may be open, because {notice.problem}"
        yield find_bypass(notice.problem, fix) or build_symptom(FIREWALL_TOPIC, reason, fix)
    elif PUBLIC_SOURCES.intersection(map(str, spec.publish)):
        fix = f"remove publish from stead.toml, and run {up_command}"
        if bypass := find_bypass("that port is published", fix):
            yield bypass
    if (prepared := service.run.prepared) is not None:
        for gap in list_isolation_gaps(prepared.account, prepared.package.metadata.svc_user):
            reason = f"{name} is not fully isolated, because {gap.problem}"
            yield build_symptom(ISOLATION_TOPIC, reason, gap.fix)


def read_restrictions(host: HostPort, name: str) -> list[str]:
    """Return the names of the access restrictions that the reverse proxy has for a service."""
    group = ServiceGroup.parse(f"{WEB_SERVER}.default")
    document = host.group_configs.current(group)
    if document is None or document.read_error:
        return []
    rules = document.parse_table(group).get("sites", {}).get(name, {})
    return [title for key, title in RESTRICTIONS.items() if rules.get(key)]


def find_public_port(host: HostPort, group: str) -> int | None:
    """Return the port that receives the site's requests here, unless it is only on loopback."""
    for member in host.census.members(group):
        if member.sys.member_id == host.sys.member_id and member.web and member.web.domains:
            try:
                listeners = list(sock_diag.iter_sockets(socket.IPPROTO_TCP, sock_diag.LISTENING))
            except OSError:
                return member.web.port
            for listener in listeners:
                if listener.port == member.web.port and not is_loopback(listener.address):
                    return listener.port
    return None
