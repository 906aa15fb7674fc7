"""Plan the installation of Stead, the reverse proxy and the tunnel on a project's hosts."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from stead.hosts import install
from stead.hosts.bundles.programs import Programs
from stead.hosts.bundles.sources import Sources
from stead.hosts.local_state import Archive
from stead.hosts.preflight import Survey
from stead.hosts.ssh import Ssh
from stead.project.bundles import rules
from stead.project.hosts import Hosts


def plan_installs(
    hosts: Hosts, surveys: Mapping[Ssh, Survey], configured: Collection[Ssh] = ()
) -> dict[Ssh, Archive]:
    """Return the archive of Stead to install on each host that needs one.

    The programs that the hosts in `configured` need are compiled in the background, until
    `hosts.install_programs` installs them.
    """
    sources = Sources(hosts)
    if not configured:
        return install.plan_installs(surveys, sources, yes=hosts.assume_yes)
    own_surveys = {ssh: surveys[ssh] for ssh in configured}

    def list_needed(*, is_private: bool) -> list[str]:
        return rules.list_needed_programs(
            hosts.project, own_surveys.values(), uses_private_network=is_private
        )

    def install_programs(also_needed: Collection[str]) -> None:
        needed = list_needed(is_private=hosts.uses_private_network)
        if programs.install([*needed, *also_needed]):
            hosts.snapshots.clear()

    expects_tunnel = rules.expects_private_network(hosts.project, own_surveys.values())
    programs = Programs(own_surveys, sources, list_needed(is_private=expects_tunnel))
    hosts.install_programs = install_programs
    hosts.failed_upgrades = sources.failed_upgrades
    return install.plan_installs(surveys, sources, programs, yes=hosts.assume_yes)
