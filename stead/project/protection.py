"""Give the hosts of an isolated project a firewall, and refuse unenforceable access restrictions.

The reverse proxy checks `password` and `allow-from`, so they protect a site only if visitors cannot
connect to the application's own port. `nft` comes from the host's distribution, which matches it to
its kernel and its SELinux policy, and supplies its security updates.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from stead.hosts.host import map_concurrently
from stead.project.agent_protocol.operations import GetInventory
from stead.project.configuration.project_file import Project
from stead.project.hosts import Host, Hosts
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import say, warn
from steadlib.errors import ConflictError, SteadError
from steadlib.http.loopback import is_loopback
from supervisor.features.projects.services import PUBLIC_SOURCES

FIND_SCRIPT: Final = 'PATH="$PATH:/usr/sbin:/sbin"; command -v nft'
# This fails if the kernel lacks nftables, or if root may not use it, as in some containers.
TEST_SCRIPT: Final = 'PATH="$PATH:/usr/sbin:/sbin"; nft list tables'
# Installing the package neither enables nor starts nftables.service, which would flush all rules.
# A new host may have no package lists, and cloud-init may hold their lock, which APT cannot await.
INSTALL_SCRIPT: Final = r"""
export PATH="$PATH:/usr/sbin:/sbin" DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
if command -v apt-get; then
  apt="apt-get -qqy -o DPkg::Lock::Timeout=120 -o Acquire::http::Timeout=15 -o Acquire::Retries=0"
  add() { $apt install --reinstall --no-install-recommends --no-remove nftables; }
  add 2>/dev/null && exit
  for attempt in $(seq 24); do
    errors=$(LC_ALL=C $apt update 2>&1)
    case $errors in *lists/lock*) sleep 5 ;; *) break ;; esac
  done
  add || { echo "$errors" | head -n 1 >&2; exit 1; }
elif command -v dnf; then
  dnf -qy --setopt=install_weak_deps=False --setopt=timeout=15 --setopt=retries=2 install nftables
else
  echo "the host has neither apt-get nor dnf" >&2
  exit 1
fi
"""
ISOLATE_ADVICE: Final = f"set isolate = true in {PROJECT_FILE}, and run the command again"


class UnenforceableError(ConflictError):
    """The refusal of an access restriction that visitors could bypass."""


def _try_script(host: Host, script: str) -> str:
    """Run a script, and return why it has failed, or "". Raise the errors of the connection."""
    try:
        host.ssh.run(f'({script}) || {{ echo "exit code $?" >&2; exit 1; }}')
    except SteadError as error:
        if "exit_code" not in error.data:
            raise
        return error.cause
    return ""


def find_unprepared_hosts(hosts: Hosts) -> list[Host]:
    """Return the hosts that need `nft` but do not have it."""
    isolated = hosts.configured if hosts.is_isolated else []
    candidates = [host for host in isolated if not host.call(GetInventory()).has_nft]
    errors = map_concurrently(candidates, lambda host: _try_script(host, FIND_SCRIPT))
    return [host for host, error in zip(candidates, errors, strict=True) if error]


def plan_installs(unprepared: Sequence[Host]) -> list[str]:
    return [f"{host.label}: install the package nftables, to close ports" for host in unprepared]


def prepare_hosts(hosts: Hosts, unprepared: Sequence[Host]) -> None:
    """Install `nft`. Raise ConflictError if the site's access restriction would have no effect."""
    project = hosts.project
    if PUBLIC_SOURCES.intersection(project.published_networks):
        advice = f"remove publish from {PROJECT_FILE}, or limit it to networks that you trust"
        _reject_restriction(project, "publish opens the application's port to everyone", advice)
    if not hosts.is_isolated:
        if len(project.hosts) > 1:
            _reject_restriction(project, "the project is not isolated", ISOLATE_ADVICE)
        return

    def prepare(host: Host) -> None:
        if host in unprepared and (error := _try_script(host, INSTALL_SCRIPT)):
            cause = f"nftables cannot be installed on {host.label} ({error})"
            advice = "install the package nftables on that host"
            _reject_restriction(project, cause, f"{advice}, and run the command again")
            warn(f"{cause}, so its ports stay open; next: {advice}")
        elif list_restrictions(project) and (error := _try_script(host, TEST_SCRIPT)):
            cause = f"nftables does not work on {host.label} ({error})"
            _reject_restriction(project, cause, "use a host whose kernel provides nf_tables")

    for host in unprepared:
        say(f"{host.label}: installing nftables")
    map_concurrently(hosts.configured, prepare)


def require_firewall(hosts: Hosts, subject: str) -> None:
    """Refuse a setting unless each host can keep other programs away from the servers' ports."""
    errors = map_concurrently(hosts.configured, lambda host: _try_script(host, TEST_SCRIPT))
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
