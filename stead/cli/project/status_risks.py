"""Find what puts a project at risk, although its hosts do all that its declaration asks for."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Final

from stead.cli.project.connecting import OpenProject
from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.login import Login
from stead.hosts.operations import ListIncludedPackages
from stead.hosts.plan_files import find_conda_lock
from stead.hosts.replies import IncludedPackage, PackageUpdate
from stead.hosts.ring_settings import list_operator_changes
from stead.hosts.update_check import list_update_warnings
from stead.project_location import PROJECT_FILE
from stead.targets.ssh.setup_skipping import find_address_changes
from steadlib.errors import ConflictError, SteadError
from supervisor.base.finding import FindingLevel, HostFinding
from supervisor.features.doctor.capabilities.messages import GetCapabilities
from supervisor.features.doctor.capabilities.rules import Requirements, compare
from supervisor.model.messages.lock import GetLock
from supervisor.model.project_checks import Check, CheckKind
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.verdict import Level

# These load the builder, which only the daily check needs.
lazy from stead.apply.packages.build_machines import BuildMachines
lazy from stead.apply.packages.building import BuildJob
lazy from stead.targets.ssh.packages import SshHosts

ADDRESS_FALLBACK_TOPIC: Final = "ring address"
# The verdict has these already.
JUDGED_TOPICS: Final = ("isolation", "data")


def list_risks(opened: OpenProject, reachable: Mapping[str, HostConnection]) -> list[Check]:
    return [
        *_check_isolation(opened),
        *_check_network(opened),
        *_check_lock(opened),
        *_check_hosts(opened, reachable),
    ]


def _check_isolation(opened: OpenProject) -> Iterator[Check]:
    project = opened.checkout.project
    if not opened.state.fleet.declaration.protection.isolate:
        yield Check(
            kind=CheckKind.OTHER,
            result=Level.AT_RISK,
            subject="isolation",
            saw=f"{project.service} is not isolated, so its ports are open and other services can "
            "read its data",
            advice=f"set isolate = true in {PROJECT_FILE}, and run",
            command=project.format_command("up"),
        )


def _check_network(opened: OpenProject) -> Iterator[Check]:
    """Report that the traffic between the hosts does not take the path that the file states."""
    project, state = opened.checkout.project, opened.state.fleet
    up_command = project.format_command("up")
    lacks_tunnel = len(project.hosts) > 1 and not state.declaration.protection.private_network
    if project.private_network and lacks_tunnel:
        saw = f"the private network that {PROJECT_FILE} asks for is not in force"
        yield Check(kind=CheckKind.OTHER, subject="private network", saw=saw, command=up_command)
    for entry, address in find_address_changes(opened.fleet, state).items():
        login = Login.parse(entry)
        yield Check(
            kind=CheckKind.OTHER,
            result=Level.AT_RISK,
            subject=ADDRESS_FALLBACK_TOPIC,
            host=str(login),
            saw=f"the ring does not use the address {address} of {login.label}",
            advice=f"repair that network or correct [addresses] in {PROJECT_FILE}, and run",
            command=up_command,
        )


def _check_lock(opened: OpenProject) -> Iterator[Check]:
    project = opened.checkout.project
    if project.operators is None:
        return
    with suppress(ConflictError):  # `stead up` explains why the setting cannot be applied.
        if not list_operator_changes(opened.ring.send(GetLock()), project.operators):
            return
    yield Check(
        kind=CheckKind.OTHER,
        result=Level.AT_RISK,
        subject="operators",
        saw=f"the ring's lock differs from the operators in {PROJECT_FILE}",
        advice="git pull, and run",
        command=project.format_command("up"),
    )


def _check_hosts(opened: OpenProject, reachable: Mapping[str, HostConnection]) -> Iterator[Check]:
    """Yield one check for each finding, such as a due reboot, with all hosts that have it."""
    labels: dict[HostFinding, list[str]] = {}
    results = map_concurrently(reachable.values(), lambda host: _examine_host(opened, host))
    for entry, findings in zip(reachable, results, strict=True):
        for finding in findings:
            if finding.level is not FindingLevel.OK and finding.check not in JUDGED_TOPICS:
                labels.setdefault(finding, []).append(Login.parse(entry).label)
    for finding, names in labels.items():
        yield Check(
            kind=CheckKind.OTHER,
            result=Level.UNVERIFIED if finding.check == "host" else Level.AT_RISK,
            subject=finding.check,
            saw=f"{', '.join(names)}: {finding.description}, so {finding.impact}",
            advice=finding.fix,
        )


def _examine_host(opened: OpenProject, host: HostConnection) -> list[HostFinding]:
    project, declaration = opened.checkout.project, opened.state.fleet.declaration
    try:
        capabilities = host.send(GetCapabilities())
    except SteadError as error:
        summary = f"the host cannot be examined ({error.cause})"
        fix = project.format_command("status")
        return [HostFinding("host", FindingLevel.WARN, summary, "warnings may be missing", fix)]
    names = {*declaration.services, *([WEB_SERVER] if project.domains else [])}
    reboot_command = project.format_command("host reboot")
    requirements = Requirements(
        services=[row for name, row in host.services.items() if name in names],
        needs_private_network=len(project.hosts) > 1 and not declaration.protection.private_network,
        setup_command=project.format_command("up"),
        reboot_command=reboot_command,
        restart_command=lambda _: reboot_command,
    )
    return compare(capabilities, requirements)


def list_outdated_packages(
    opened: OpenProject, reachable: Mapping[str, HostConnection]
) -> list[str]:
    """Return a warning for each runtime or server that is outdated or could not be checked."""
    project, names = opened.checkout.project, opened.state.fleet.declaration.services.keys()
    # The host with the servers has the application too.
    entry = max(reachable, key=lambda key: len(names & reachable[key].services.keys()))
    host = reachable[entry]

    def list_included() -> list[IncludedPackage]:
        rows = (row for name, row in sorted(host.services.items()) if name in names)
        releases = [row.release for row in rows if row.release]
        with_conda = find_conda_lock(opened.checkout.path) is not None
        return host.call(ListIncludedPackages(releases, with_conda)) if releases else []

    def check_packages(packages: list[IncludedPackage]) -> list[PackageUpdate]:
        connections, system = opened.connections, opened.state.members[host.member_id].system
        machines = BuildMachines(
            fleet=opened.fleet, cleanup=connections, hosts=SshHosts(connections)
        )
        job = BuildJob(opened.fleet, machines, project.service, system.target, {entry: system})
        return job.open_builder((), (), sandbox=True).check_packages(packages, should_rebuild=False)

    up_command = project.format_command("up")
    return list_update_warnings(project.service, up_command, list_included, check_packages)
