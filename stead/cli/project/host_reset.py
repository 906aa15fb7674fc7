"""Make a host forget its ring, so that a project can move back to it from another one.

A host is *abandoned* if a restore has replaced it while it was off, and *removed* once a command
has stopped it and has erased its ring key. Either kind still has the settings of its former ring,
which could override the current ones. A *reset* deletes those, and keeps the data and the backups.

Only a host that the command line adds is reset, because an outdated file may list it by mistake.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from hart.runtime.backing_services import BACKING_SERVICES
from stead.files.project_file import Project
from stead.files.project_translation import name_server
from stead.hosts.login import Login
from stead.hosts.operations import StopSupervisor
from stead.targets.ssh import teardown
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.setup_rules import HostSurvey
from supervisor.fleet.core.declaration import Declaration
from supervisor.model.storage.project_paths import BACKUP_SUFFIXES, PROJECTS_DIR

# The arguments are the project's origin and its services. The names of the former ring keys go
# last, because they tell a repeated command that the host has yet to be reset.
FORGET_RING_SCRIPT: Final = f"""
rm -f /hab/cache/keys/"$1"-??????????????.pub || exit
shift
for service; do
    rm -rf --one-file-system "{PROJECTS_DIR}/$service/record.json" "/hab/scratch/$service" || exit
done
if cd /hab/sup/default 2>/dev/null; then
    rm -rf --one-file-system specs/* running/* changes/* leases/* jobs/* relays/* || exit
fi
rm -f /hab/cache/keys/*.sym.key.removed
"""


class CurrentRing(Struct, frozen=True, kw_only=True):
    """The ring in which the project runs now."""

    declaration: Declaration
    key_names: frozenset[str]  # Its present and former ring keys.


def list_own_services(project: Project) -> set[str]:
    """Return all services that a host may have only for this project."""
    servers = (name_server(project, kind) for kind in BACKING_SERVICES)
    backup_jobs = (project.service + suffix for suffix in BACKUP_SUFFIXES)
    return {project.service, *servers, *backup_jobs, *teardown.BUNDLED_SERVICES}


def needs_reset(
    project: Project, login: Login, survey: HostSurvey, ring: CurrentRing | None
) -> bool:
    """Return whether a host can join the project only after a reset, which harms nothing else."""
    if not list_own_services(project).issuperset(survey.system.services):
        return False
    if survey.ring_keys:
        unstopped = ring.declaration.unstopped_hosts if ring is not None else ()
        return login.label in {Login.parse(entry).label for entry in unstopped}
    if not survey.former_ring_keys:
        return False
    if ring is None or project.service in survey.system.services:
        return True
    return survey.former_ring_keys.isdisjoint(ring.key_names)


def reset_host(project: Project, connections: Connections, entry: str) -> None:
    """Stop a host that has no other services than the project's, and take it out of its ring."""
    host, services = connections.open_agent(entry), sorted(list_own_services(project))
    host.ssh.run(teardown.ERASE_RING_KEYS_SCRIPT)
    host.call(StopSupervisor())
    host.ssh.run(teardown.DELETE_SECRETS_SCRIPT, *services)
    host.ssh.run(FORGET_RING_SCRIPT, project.name, *services)
    connections.close_agent(entry)  # It has the former member ID.
