"""Compare a host's capabilities with what is requested of it.

`stead doctor` shows all findings, and `stead up` and `stead status` show those that are not `ok`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from ipaddress import ip_address
from typing import Final

from msgspec import Struct

from supervisor.base.finding import FindingLevel, HostFinding
from supervisor.features.doctor.capabilities.messages import HostCapabilities
from supervisor.model.messages.service_status import ServiceRow

OK: Final = FindingLevel.OK
WARN: Final = FindingLevel.WARN
FREEZE_IMPACT: Final = "a leaking service can freeze the host"
# The SELinux types of files below an unknown top-level directory and in home directories. The
# targeted policy does not let systemd execute them.
UNEXECUTABLE_LABELS: Final = frozenset({"default_t", "admin_home_t", "user_home_t"})


class Requirements(Struct, frozen=True, kw_only=True):
    """What is requested of a host.

    `services` holds the status of the services in question. The commands are suggested as fixes,
    and must work where the findings are read.
    """

    services: Sequence[ServiceRow] = ()
    needs_private_network: bool = False
    setup_command: str = "stead sup install"
    reboot_command: str = "systemctl reboot"
    restart_command: Callable[[str], str] = lambda service: f"stead svc restart {service}"


def compare(host: HostCapabilities, requirements: Requirements) -> list[HostFinding]:
    """Return a finding for each capability, and for each request that is not in force."""
    return [
        *check_limits(host, requirements),
        *check_isolation(requirements),
        *check_data(requirements),
        *check_security_modules(host, requirements),
        *check_updates(host, requirements),
        *check_network(host, requirements),
        *describe_libraries(host),
    ]


def check_limits(host: HostCapabilities, requirements: Requirements) -> Iterator[HostFinding]:
    missing = host.missing_limits or {}
    fix = 'see "Resource limits" in docs/reference/services.md'
    if "memory" in missing and host.reserves_memory:
        summary = f"no memory is reserved for the system: {missing['memory']}"
        yield HostFinding("limits", WARN, summary, FREEZE_IMPACT, fix)
    elif missing:
        yield HostFinding("limits", OK, f"not available: {', '.join(missing)}")
    elif host.missing_limits is not None:
        yield HostFinding("limits", OK, "memory, CPU and process limits are available")
    for row in requirements.services:
        next_step = fix
        if host.missing_limits == {}:  # The process may have started before they became available.
            next_step = f"{requirements.restart_command(row.service)}; otherwise {fix}"
        has_reserve = host.reserves_memory and "memory" not in missing
        if has_reserve and row.service in host.services_outside_reserve:
            summary = f"{row.service} started before memory was reserved for the system"
            restart = requirements.restart_command(row.service)
            yield HostFinding("limits", WARN, summary, FREEZE_IMPACT, restart)
        for warning in row.less:
            impact = "the setting is not in force"
            yield HostFinding("limits", WARN, f"{row.service}: {warning}", impact, next_step)


def check_isolation(requirements: Requirements) -> Iterator[HostFinding]:
    for row in requirements.services:
        for notice in row.isolation or ():
            summary = f"{row.service}: {notice.problem}"
            yield HostFinding("isolation", WARN, summary, notice.impact, notice.fix)


def check_data(requirements: Requirements) -> Iterator[HostFinding]:
    for row in requirements.services:
        if row.unsaved:
            summary = f"{row.service} {row.unsaved.problem}"
            impact = "backups lack it and updates are refused"
            yield HostFinding("data", WARN, summary, impact, row.unsaved.fix)


def check_security_modules(
    host: HostCapabilities, requirements: Requirements
) -> Iterator[HostFinding]:
    if host.selinux == "enforcing" and host.program_label in UNEXECUTABLE_LABELS:
        yield HostFinding(
            "SELinux",
            FindingLevel.BAD,
            f"the program of stead.service has the SELinux type {host.program_label}",
            "systemd cannot start the supervisor",
            requirements.setup_command,
        )
    elif host.selinux:
        yield HostFinding("SELinux", OK, host.selinux)
    if host.has_apparmor:
        yield HostFinding("AppArmor", OK, "enabled")
    # A host that does not build needs no sandbox, and a build reports a missing sandbox itself.
    if not host.has_bubblewrap:
        yield HostFinding("sandbox", OK, "not available to builds: bubblewrap is not installed")
    elif host.restricts_user_namespaces:
        yield HostFinding("sandbox", OK, "user namespaces, which builds need, are restricted")
    else:
        yield HostFinding("sandbox", OK, "available to builds")


def check_updates(host: HostCapabilities, requirements: Requirements) -> Iterator[HostFinding]:
    if host.needrestart_applies:
        yield HostFinding(
            "needrestart",
            WARN,
            "needrestart may restart stead.service after a package update",
            "all services would stop at once, and on all hosts within the same hour",
            requirements.setup_command,
        )
    elif host.needrestart_applies is not None:
        yield HostFinding("needrestart", OK, "stead.service is exempt")
    impact = "installed security updates are not in effect"
    if host.is_reboot_due:
        yield HostFinding("updates", WARN, "a reboot is due", impact, requirements.reboot_command)
        return
    for row in requirements.services:
        if library := host.replaced_libraries.get(row.service):
            summary = f"{row.service} has not been restarted since {library} was replaced"
            fix = requirements.restart_command(row.service)
            yield HostFinding("updates", WARN, summary, impact, fix)


def check_network(host: HostCapabilities, requirements: Requirements) -> Iterator[HostFinding]:
    if not host.address:
        return
    if not ip_address(host.address).is_global:
        yield HostFinding("network", OK, f"the address {host.address} is private")
    elif requirements.needs_private_network:
        yield HostFinding(
            "network",
            WARN,
            f"the other hosts reach this host at its public address {host.address}",
            "forwarded requests and database queries are not encrypted",
            f"set private-network = true in stead.toml, then run {requirements.setup_command}",
        )
    else:
        yield HostFinding("network", OK, f"the address {host.address} is public")


def describe_libraries(host: HostCapabilities) -> Iterator[HostFinding]:
    """Describe the libraries that installations compare with the needs of each package."""
    c_library = f"glibc {host.c_library}" if host.c_library else "no glibc"
    cxx_library = f"GLIBCXX_{host.cxx_library}" if host.cxx_library else "no libstdc++"
    yield HostFinding("libraries", OK, f"{c_library}, {cxx_library}")
