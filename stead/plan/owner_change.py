"""Plan that a project's services pass to the fleet file beside its stead.toml. This is pure.

The fleet's first revision is the project's declaration under the new owner, so it keeps the builds,
logins, secrets and backups, and changes no process. It names the project among its
`former_projects`, which voids the project's own declaration. The file follows as an ordinary
change.

`project` is the ring's state as the project sees it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from stead.files.fleet_file import FleetFile
from stead.plan.declaration import name_selector
from stead.plan.lines import PlanLine
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from steadlib.listing import summarize_names
from supervisor.fleet.core.declaration import Declaration, DeclaredService
from supervisor.fleet.core.group_comparison import Standing
from supervisor.fleet.core.owners import FLEET_FILE, format_command, name_application
from supervisor.fleet.core.proxy_sharing import list_proxy_roles
from supervisor.model.reverse_proxy import WEB_SERVER


def find_project(fleet: FleetFile, state: RingState, candidates: Collection[str]) -> str:
    """Return the owner that a first apply takes over, or "". `candidates` are in stead.toml."""
    if fleet.owner != FLEET_FILE or state.fleet.revision:
        return ""
    owners = (item.owner for item in state.fleet.other_declarations if item.owner in candidates)
    return next((owner for owner in owners if name_application(owner) in fleet.services), "")


def describe_change(project: RingState) -> PlanLine:
    names = summarize_names(sorted(project.fleet.declaration.services))
    reason = "only the fleet file can change them afterwards"
    return PlanLine("take over", names, reason, is_removal=True)


def require_settled(project: RingState) -> None:
    """Raise ConflictError unless the project runs what it declares."""
    for group in project.fleet.declaration.list_groups():
        if project.get_group(group).standing is not Standing.MATCHES:
            raise ConflictError(
                group,
                "does not run the project's last change; nothing was published",
                next=f"wait for that change, or run {format_command(project.owner, 'up')}",
            )


def build_declaration(
    fleet: FleetFile, project: RingState, member_ids: Mapping[str, str], proxy_spec: str
) -> Declaration:
    """Return the first revision. `member_ids` has the IDs of the file's hosts, by their keys."""
    declaration = project.fleet.declaration
    keys = {member_id: key for key, member_id in member_ids.items()}
    services = dict(declaration.services)
    if roles := list_proxy_roles(declaration):  # A project only uses the proxy.
        services[WEB_SERVER] = DeclaredService(proxy_spec, tuple(sorted(roles)))
    return replace(
        declaration,
        owner=FLEET_FILE,
        former_projects=(project.owner,),
        project_backups=declaration.backups,
        selector=name_selector(fleet),
        services=services,
        hosts={keys.get(host.member_id, key): host for key, host in declaration.hosts.items()},
        sites={
            name: replace(site, has_password=False, allowed_networks=())
            for name, site in declaration.sites.items()
        },
    )


def predict_state(project: RingState, declaration: Declaration) -> RingState:
    """Return the ring's state after the first revision, with which the file can be checked."""
    claims = [
        replace(claim, owner=FLEET_FILE) if claim.owner == project.owner else claim
        for claim in project.fleet.claims
    ]
    return replace(project, fleet=replace(project.fleet, declaration=declaration, claims=claims))
