"""Give the hosts of an isolated project a firewall, and refuse unenforceable access restrictions.

The reverse proxy checks `password` and `allow-from`, so they protect a site only if visitors cannot
connect to the application's own port.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from stead.files.project_file import Project
from stead.hosts import nftables
from stead.hosts.host import map_concurrently
from stead.project.agent_protocol.operations import GetInventory
from stead.project.hosts import Host, Hosts
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import say
from steadlib.errors import ConflictError
from steadlib.http.loopback import is_loopback
from supervisor.model.spec.publication import PUBLIC_SOURCES

ISOLATE_ADVICE: Final = f"set isolate = true in {PROJECT_FILE}, and run the command again"


class UnenforceableError(ConflictError):
    """The refusal of an access restriction that visitors could bypass."""


def find_unprepared_hosts(hosts: Hosts) -> list[Host]:
    """Return the hosts that need `nft` but do not have it."""
    isolated = hosts.configured if hosts.is_isolated else []
    candidates = [host for host in isolated if not host.call(GetInventory()).has_nft]
    results = map_concurrently(candidates, lambda host: nftables.is_installed(host.ssh))
    return [host for host, has_nft in zip(candidates, results, strict=True) if not has_nft]


def plan_installs(unprepared: Sequence[Host]) -> list[str]:
    return [f"{host.label}: {nftables.INSTALL_STEP}" for host in unprepared]


def prepare_hosts(hosts: Hosts, unprepared: Sequence[Host]) -> None:
    """Install `nft`. Raise ConflictError if isolation or an access restriction cannot work."""
    project = hosts.project
    if PUBLIC_SOURCES.intersection(project.published_networks):
        advice = f"remove publish from {PROJECT_FILE}, or limit it to networks that you trust"
        _reject_restriction(project, "publish opens the application's port to everyone", advice)
    if not hosts.is_isolated:
        if len(project.hosts) > 1:
            _reject_restriction(project, "the project is not isolated", ISOLATE_ADVICE)
        return

    def prepare(host: Host) -> None:
        row = host.services.get(project.service)
        has_closed_ports = row is not None and row.is_isolated and not row.isolation
        if has_closed_ports and host not in unprepared and not list_restrictions(project):
            return  # This spares an ordinary deployment a round trip.
        if fault := nftables.prepare(host.ssh, is_missing=host in unprepared):
            _reject_restriction(project, fault.cause, fault.advice)
            raise fault.build_refusal(project.service, f"isolate = false in {PROJECT_FILE}")

    for host in unprepared:
        say(f"{host.label}: installing nftables")
    map_concurrently(hosts.configured, prepare)


def require_firewall(hosts: Hosts, subject: str) -> None:
    """Refuse a setting unless each host can keep other programs away from the servers' ports."""
    errors = map_concurrently(hosts.configured, lambda host: nftables.find_fault(host.ssh))
    for host, error in zip(hosts.configured, errors, strict=True):
        if error:
            raise UnenforceableError(
                subject,
                f"needs a firewall, but nftables does not work on {host.label} ({error})",
                next="install the package nftables on that host; or remove the setting, and pass "
                "the generated password in [connections]",
            )


def require_loopback(project: Project, config: Mapping[str, object]) -> None:
    """Refuse the restriction of a project without isolation, unless it listens only on loopback."""
    if not is_loopback(str(config.get("host"))):
        cause = "the application is not isolated and may listen on all addresses"
        _reject_restriction(project, cause, ISOLATE_ADVICE)


def list_restrictions(project: Project) -> list[str]:
    settings = {"password": project.requires_password, "allow-from": project.allowed_networks}
    return [key for key, value in settings.items() if value]


def _reject_restriction(project: Project, cause: str, advice: str) -> None:
    if keys := list_restrictions(project):
        raise UnenforceableError(
            f"{' and '.join(keys)} in {PROJECT_FILE}",
            f"cannot be enforced, because {cause}; visitors could bypass the reverse proxy",
            next=advice,
        )
