"""Apply a fleet file that lists SSH hosts: set them up, and then apply it to their ring.

The setup installs or upgrades Stead, joins the hosts into one ring, and starts the depot. It is
skipped if the fleet is *settled*, which means that the ring shows that no host needs any of it. The
*contact* is the host that receives the requests for the whole ring. A host on which the setup fails
is left out, and the file is applied to the others.

Two mutexes keep concurrent commands apart. The *fleet's mutex* keeps out other commands of this
owner, and a host's own mutex also keeps out other owners. Neither is the ring's lock for operators.
"""

from __future__ import annotations

from collections.abc import Iterable

from stead.apply.backup_keys import (
    list_available_keys,
    refuse_if_new_key_would_be_lost,
    refuse_without_earlier_key,
)
from stead.apply.confirmation import confirm_if_needed
from stead.apply.file_validation import review_file
from stead.apply.line_format import show_plan_lines
from stead.apply.main_flow import apply_to_target
from stead.apply.options import ApplyOptions
from stead.apply.packages.build_machines import BuildMachines, OwnDepot
from stead.apply.plan_and_result_output import show_plan_without_ring
from stead.apply.plan_inputs import plan_new_ring
from stead.apply.ring import Ring
from stead.apply.target import Target
from stead.files.fleet_file import FleetFile
from stead.hosts.host import map_concurrently
from stead.hosts.install import require_upgrades
from stead.hosts.operations import ChooseAuthority
from stead.plan.host_setup import HostSetup
from stead.plan.lines import PlanLine
from stead.plan.ring_state import RingState
from stead.targets.cloud import RingKeyCopy
from stead.targets.ssh.client import SshClient
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.host_packages import HostPackages
from stead.targets.ssh.login_steps import SshLogins
from stead.targets.ssh.packages import SshDepot, SshHosts
from stead.targets.ssh.setup import Setup
from stead.targets.ssh.setup_skipping import find_address_changes, find_settled_members
from steadlib.cli.console import say
from steadlib.errors import SteadError
from supervisor.base.control.messages import Request
from supervisor.fleet.core.depot_access import DEPOT_ROLE
from supervisor.fleet.core.owners import FLEET_FILE, describe_subject
from supervisor.fleet.core.project_history import Command


class SshRing(Ring):
    """A ring whose SSH hosts are reached on their own control sockets."""

    def __init__(self, setup: HostSetup, connections: Connections) -> None:
        super().__init__(SshClient(connections), connections.fleet.owner)
        self._member_ids, self._connections = set(setup.member_ids.values()), connections
        self._instance_members: set[str] = set()

    def fetch_state(self, aws_roles: Iterable[str] = ()) -> RingState:
        state, connections = super().fetch_state(aws_roles), self._connections
        connections.has_projects |= bool(state.fleet.other_declarations)
        if connections.cloud is not None:
            hosts = connections.identify_hosts(state.fleet).values()
            self._instance_members = {host.member_id for host in hosts}
            return state
        # A host that is leaving the file may be the only one that can pass on a secret.
        for key, host in state.fleet.declaration.hosts.items():
            is_leaving = key not in connections.fleet.hosts
            if "@" in key and is_leaving and host.member_id not in self._member_ids:
                connections.add_former_hosts([key])
                connections.former_members[host.member_id] = key
        return state

    def send_to_each[Reply](
        self, member_ids: Iterable[str], request: Request[Reply]
    ) -> list[Reply]:
        return map_concurrently(member_ids, lambda member_id: self.send_to(member_id, request))

    def choose_certificate_authority(self, member_id: str, choice: ChooseAuthority) -> None:
        """Set the authority that issues the sites' TLS certificates, such as Let's Encrypt.

        The host creates the fleet's ACME account or internal CA, so that its private key never
        reaches this machine.
        """
        connections = self._connections
        connections.open_member(connections.find_entry(member_id)).call(choice)

    def has_socket_of(self, member_id: str) -> bool:
        if self._connections.cloud is not None:
            return member_id in self._instance_members
        return member_id in self._member_ids or member_id in self._connections.former_members


def apply_over_ssh(
    fleet: FleetFile, options: ApplyOptions, store_ring_key: RingKeyCopy | None
) -> int:
    """Apply a file, and return the exit code.

    Expelling a host replaces the ring key. `store_ring_key` then saves the new one where new AWS
    instances read it to join the ring. It is None for a fleet without AWS roles.
    """
    with Connections(fleet) as connections:
        setup = Setup(connections, assume_yes=options.yes)
        target = open_target(setup, options, store_ring_key)
        if not isinstance(target, Target):
            first_lines = plan_new_ring(fleet, options) if setup.is_new_ring else []
            drift = list(map(str, connections.failures.values()))
            return show_plan_without_ring(fleet, [*target, *first_lines], drift, options)
        exit_code = apply_to_target(target, fleet, options)
        require_upgraded_hosts(setup, options)
        return exit_code


def require_upgraded_hosts(setup: Setup, options: ApplyOptions) -> None:
    if options.requires_upgrade:
        require_upgrades(setup.sources.failed_upgrades, "the file is applied")


def open_target(
    setup: Setup, options: ApplyOptions, store_ring_key: RingKeyCopy | None
) -> Target | list[PlanLine]:
    """Set up the hosts. A dry run that has no supervisor to ask gets only the lines for that."""
    fleet, connections, lines = setup.fleet, setup.connections, list[PlanLine]()
    connections.holds_fleet_mutex = options.holds_fleet_mutex
    if (member_ids := find_settled_members(setup, is_dry_run=options.dry_run)) is not None:
        if fleet.owner != FLEET_FILE:  # It shares any of its hosts with other owners.
            connections.lock_hosts_later(connections.usable)
        elif not options.dry_run:
            # No host is set up, and every apply uses the file's first host, so its mutexes suffice.
            connections.acquire_both_mutexes([connections.contact], "apply")
    else:
        lines = set_up_hosts(setup, options)
        if not connections.contact:
            return lines
        if options.dry_run and not options.as_json:
            show_plan_lines(lines)
        members = setup.list_members() if options.dry_run else connections.usable
        member_ids = {entry: connections.open_member(entry).member_id for entry in members}
    has_chosen_depot = setup.depot_host and not fleet.list_hosts([DEPOT_ROLE])
    failures = [error for key, error in connections.failures.items() if key in connections.logins]
    result = HostSetup(
        member_ids=member_ids,
        listening_ports={
            member_ids[entry]: setup.surveys[entry].system.listening_ports
            for entry in member_ids.keys() & setup.surveys.keys()
        },
        depot_url=setup.depot.url if setup.depot else "",
        depot_authority=setup.depot.authority if setup.depot else "",
        depot_host=setup.depot_host if has_chosen_depot else "",
        lines=tuple(lines),
        failures=(*failures, *setup.programs.failed_upgrades),
    )
    machines = BuildMachines(
        fleet=fleet,
        cleanup=connections,
        assume_yes=options.yes,
        own_depot=_choose_own_depot(setup, options),
        hosts=SshHosts(connections),
        before_build=connections.release_hosts,
    )
    ring, logins = SshRing(result, connections), SshLogins(setup, member_ids, store_ring_key)
    return Target(ring=ring, setup=result, machines=machines, logins=logins)


def _choose_own_depot(setup: Setup, options: ApplyOptions) -> OwnDepot | None:
    if setup.fleet.owner != FLEET_FILE:
        return HostPackages(setup.connections, options.builds.depot_url)
    return SshDepot(setup.connections, setup.depot_host, setup.depot) if setup.depot else None


def set_up_hosts(setup: Setup, options: ApplyOptions) -> list[PlanLine]:
    """Plan the setup of all hosts, carry it out unless this is a dry run, and return its lines."""
    fleet = setup.fleet
    if not options.dry_run:
        setup.connections.try_each(setup.connections.log_in)
        # The setup may change any host. It takes their own mutexes only after the installation,
        # which ends the agents that would hold them, and must not keep projects waiting.
        setup.connections.acquire_fleet_mutex(setup.connections.usable, "apply")
    setup.survey()
    state = read_ring(setup)
    setup.place_depot(state.fleet if state else None)
    setup.programs.choose(state, is_new_ring=setup.is_new_ring)
    lines = [
        PlanLine(
            "set up", entry, ", ".join(parts), shown_subject=setup.connections.introduce(entry)
        )
        for entry, parts in setup.describe().items()
    ]
    lines += [
        PlanLine("change", entry, f"its ring address becomes {address}")
        for entry, address in (find_address_changes(fleet, state.fleet) if state else {}).items()
    ]
    # An invalid file is rejected before the setup changes any host.
    hostnames = {entry: survey.hostname for entry, survey in setup.surveys.items()}
    is_complete = fleet.owner == FLEET_FILE  # A project is translated again after the setup.
    if setup.is_new_ring:
        if is_complete:
            plan_new_ring(fleet, options, hostnames)
        # A new fleet generates its backup key on this machine, which a CI job would discard.
        needs_key = bool(fleet.backups.place) and not options.dry_run
        replacement = _plan_replacement(setup, options)
        if needs_key and not list_available_keys(fleet.backup_name):
            if options.command is Command.RESTORE or (replacement and not is_complete):
                refuse_without_earlier_key(fleet, is_restore=options.command is Command.RESTORE)
            refuse_if_new_key_would_be_lost(fleet)
        lines[:0] = replacement
    elif not is_complete and state is not None and not state.fleet.revision:
        lines[:0] = _plan_replacement(setup, options)  # The project is new to this ring.
    elif is_complete and state is not None and state.fleet.revision:
        review_file(fleet, state, HostSetup(hostnames=hostnames), is_rollback=options.is_rollback)
    if options.dry_run:
        if members := setup.list_members():
            setup.choose_contact(members)
        return lines
    reverted_changes = []
    if lines and state is not None and options.clone is not None and not options.is_rollback:
        # An outdated clone must not give the ring key to a host that has been retired since.
        # The user therefore confirms the deployed changes that this Git clone lacks.
        reverted_changes = options.clone.describe_reverted_changes(state.fleet.history)
    if lines and not options.as_json:
        say(f"setting up the hosts of {describe_subject(fleet.owner, fleet.name)}")
        show_plan_lines([*reverted_changes, *lines])
    confirm_if_needed([*reverted_changes, *lines], options)
    setup.run()
    return lines


def _plan_replacement(setup: Setup, options: ApplyOptions) -> list[PlanLine]:
    lines = setup.plan_replacement()  # This also refuses an earlier host that still runs.
    return [] if options.command is Command.RESTORE else lines  # A restore brings the data.


def read_ring(setup: Setup) -> RingState | None:
    """Return the state of the ring before the setup, if a member can be asked."""
    state = None
    for entry in setup.list_members():
        try:
            state = Ring(SshClient(setup.connections, entry), setup.fleet.owner).fetch_state()
        except SteadError:
            continue  # The setup may upgrade or repair this host.
        finally:
            setup.connections.close_agent(entry)  # It must not outlive an upgrade.
        if state.fleet.revision:
            break
    return state
