"""Recognize a *settled* fleet, whose hosts need no setup, without logging in to all of them.

The setup installs or upgrades Stead, joins the hosts into one ring, and starts the depot. Only the
*contact*, the file's first SSH host, and the depot's host are *surveyed*, or inspected over SSH.
A project logs in to all of its hosts anyway, so it surveys them all.

The fleet is settled if all of this holds:

- The declaration *pins* every SSH host to a member ID. That member is reachable, runs the same
  build of Stead as the contact, and has followed no later revision than the contact has.
- The surveyed hosts need no setup, and every host has the address that the file states.
- The ring shows that every host has the reverse proxy, the tunnel and `nft`, if it needs them.
- If Stead runs the depot, it stays on its host, runs that build, has a fresh certificate and
  responds. It is private. The file adds no origin key, which the depot would need.

An ordinary apply therefore costs the same for three hosts and for three hundred. Any doubt leads to
the full setup, which reports the problem.
"""

from __future__ import annotations

from stead.files.fleet_file import FleetFile
from stead.hosts.fleet_operations import DepotAddress
from stead.hosts.host import map_concurrently
from stead.hosts.login import Login
from stead.hosts.operations import GetBuild
from stead.plan.ring_state import RingState
from stead.targets.ssh import setup_rules
from stead.targets.ssh.bundled_program_rules import are_needs_met
from stead.targets.ssh.depot_host import choose_depot_host
from stead.targets.ssh.setup import Setup
from steadlib.errors import SteadError
from supervisor.fleet.core.depot_access import find_declared_depot_host
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.messages import FleetState
from supervisor.fleet.planning_messages import CheckDepot


def find_settled_members(setup: Setup, *, is_dry_run: bool) -> dict[str, str] | None:
    """Return the member ID of each SSH host if none needs any setup, and otherwise None.

    Unless this is a dry run, the fleet is locked if it is settled.
    """
    connections, contact = setup.connections, setup.fleet.ssh_hosts[0]
    connections.try_each(connections.log_in, [contact])
    if connections.usable != connections.entries:
        map_concurrently(connections.entries, connections.close_agent)
        return None
    if not is_dry_run:
        connections.acquire_fleet_mutex([contact], "apply")
    try:
        state = _read_state(setup, contact)
        members = _identify_members(
            setup.fleet, state.fleet, connections.open_agent(contact).call(GetBuild())
        )
        setup.programs.choose(state)
        if (
            members
            and members[contact] == connections.open_member(contact).member_id
            and are_needs_met(setup.programs.needs, state, members)
            and _is_depot_settled(setup, state.fleet, contact)
            and _survey_project_hosts(setup)
            and not setup.describe()
            and not find_address_changes(setup.fleet, state.fleet)
        ):
            connections.contact = contact
            return members
    except SteadError:
        pass
    map_concurrently(connections.entries, connections.close_agent)  # None may outlive an upgrade.
    connections.release_fleet_mutex()  # The setup locks all hosts, in their order.
    return None


def find_address_changes(fleet: FleetFile, state: FleetState) -> dict[str, str]:
    """Return the address that the file states for each declared host that has another one."""
    current = {host.member_id: host.address for host in state.hosts}
    changes = {}
    for entry in filter(state.declaration.hosts.__contains__, fleet.ssh_hosts):
        stated = fleet.addresses.get(Login.parse(entry).label)
        if stated and stated != current.get(state.declaration.hosts[entry].member_id, stated):
            changes[entry] = stated
    return changes


def _read_state(setup: Setup, contact: str) -> RingState:
    """Survey a host and start its agent at the same time, and ask it for the fleet."""
    tasks = (setup.survey_host, setup.connections.open_member)
    map_concurrently(tasks, lambda task: task(contact))
    return setup.connections.read_state(contact)


def _survey_project_hosts(setup: Setup) -> bool:
    """Survey a project's other hosts, and return whether all of them have responded."""
    connections = setup.connections
    if setup.fleet.owner != FLEET_FILE:
        others = [entry for entry in connections.entries if entry not in setup.surveys]
        connections.try_each(setup.survey_host, others)
    return connections.usable == connections.entries


def _identify_members(fleet: FleetFile, state: FleetState, build: str) -> dict[str, str] | None:
    current = {
        host.member_id
        for host in state.hosts
        if host.is_reachable and host.system.build == build and host.revision <= state.revision
    }
    pinned = {key: host.member_id for key, host in state.declaration.hosts.items()}
    members = {entry: pinned.get(entry, "") for entry in fleet.ssh_hosts}
    return members if current.issuperset(members.values()) else None


def _is_depot_settled(setup: Setup, state: FleetState, contact: str) -> bool:
    fleet, declaration = setup.fleet, state.declaration
    setup.depot_host = choose_depot_host(fleet, declaration, fleet.ssh_hosts, is_new=False)
    if not setup.depot_host:
        return True
    is_declared = find_declared_depot_host(declaration) == setup.depot_host
    if not is_declared or not set(fleet.origin_keys).issubset(declaration.origin_keys):
        return False
    if setup.depot_host != contact:
        setup.survey_host(setup.depot_host)
    host = setup.connections.open_member(contact)
    survey = setup.surveys[setup.depot_host]
    if not survey.has_fresh_certificate or survey.depot_build != host.call(GetBuild()):
        return False
    if not survey.has_private_depot:
        return False
    setup.depot = DepotAddress(declaration.depot_url, declaration.depot_authority)
    # Asking for any release proves that the depot responds at its declared address.
    url, authority = declaration.depot_url, declaration.depot_authority
    host.send(CheckDepot(url=url, authority=authority, releases=[setup_rules.PROBED_RELEASE]))
    return True
