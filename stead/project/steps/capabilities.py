"""Find the project's requests that are not in force on its hosts, and the restarts that are due."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from stead.hosts.host import map_concurrently
from stead.project.hosts import Host, Hosts
from steadlib.errors import SteadError
from supervisor.base.finding import FindingLevel, HostFinding
from supervisor.features.doctor.capabilities.messages import GetCapabilities
from supervisor.features.doctor.capabilities.rules import Requirements, compare
from supervisor.features.projects.checks import Check, CheckKind
from supervisor.features.projects.services import select_project_services
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.verdict import Level


def list_host_warnings(hosts: Hosts) -> list[str]:
    return [check.summary for check in check_hosts(hosts)]


def check_hosts(hosts: Hosts, reported: Sequence[Check] = ()) -> list[Check]:
    """Return one check for each finding, which names all hosts that have the finding.

    Omit the isolation notices that one of the `reported` checks already quotes.
    """
    labels_by_finding: dict[HostFinding, list[str]] = {}
    all_findings = map_concurrently(
        hosts.configured, lambda host: examine_host(hosts, host, reported)
    )
    for host, findings in zip(hosts.configured, all_findings, strict=True):
        for finding in findings:
            if finding.level is not FindingLevel.OK:
                labels_by_finding.setdefault(finding, []).append(host.label)
    return [
        Check(
            kind=CheckKind.OTHER,
            result=Level.UNVERIFIED if finding.check == "host" else Level.AT_RISK,
            subject=finding.check,
            saw=f"{', '.join(labels)}: {finding.description}, so {finding.impact}",
            advice=finding.fix,
        )
        for finding, labels in labels_by_finding.items()
    ]


def examine_host(hosts: Hosts, host: Host, reported: Sequence[Check] = ()) -> list[HostFinding]:
    """Return a host's findings. A failure is a finding too, so that it ends no command."""
    try:
        capabilities = host.send(GetCapabilities())
    except SteadError as error:
        summary = f"the host cannot be examined ({error.cause})"
        fix = hosts.project.format_command("status")
        return [HostFinding("host", FindingLevel.WARN, summary, "warnings may be missing", fix)]
    return compare(capabilities, build_requirements(hosts, host, reported))


def omit_quoted_notices(row: ServiceRow, reported: Sequence[Check]) -> ServiceRow:
    if not row.isolation:
        return row
    texts = "\n".join(check.saw for check in reported)
    return replace(row, isolation=[item for item in row.isolation if item.problem not in texts])


def build_requirements(hosts: Hosts, host: Host, reported: Sequence[Check] = ()) -> Requirements:
    project = hosts.project
    names = {project.service, *select_project_services(project.service, host.services)}
    if project.domains:
        names.add(WEB_SERVER)
    reboot_command = project.format_command("host reboot")
    return Requirements(
        services=[
            omit_quoted_notices(row, reported)
            for name, row in host.services.items()
            if name in names
        ],
        needs_private_network=len(project.hosts) > 1 and not hosts.uses_private_network,
        setup_command=project.format_command("up"),
        reboot_command=reboot_command,
        restart_command=lambda _: reboot_command,
    )
