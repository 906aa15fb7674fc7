"""Apply a fleet file that lists SSH hosts: set them up, and then apply it to their ring."""

from __future__ import annotations

from stead.fleet import placement
from stead.fleet.apply import ApplyOptions, apply_to_ring
from stead.fleet.checks import check_references
from stead.fleet.fleet_file import FleetFile
from stead.fleet.placement import HostSetup
from stead.fleet.ring import Ring, RingState
from stead.fleet.ssh.connections import Connections
from stead.fleet.ssh.setup import Setup
from stead.fleet.steps import Step, confirm, show_steps
from steadlib.cli.console import show_json
from steadlib.cli.invocation import use_relay
from steadlib.errors import EXIT_DIFFERS, SteadError
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.core.validation import validate
from supervisor.features.fleet.messages import FleetState
from supervisor.features.fleet.planning_messages import RingFacts


class SshRing(Ring):
    """A ring whose members in `setup` are reached on their own control sockets."""

    def __init__(self, setup: HostSetup) -> None:
        super().__init__(None)
        self._member_ids = set(setup.member_ids.values())

    def has_socket_of(self, member_id: str) -> bool:
        return member_id in self._member_ids


def apply_over_ssh(fleet: FleetFile, options: ApplyOptions) -> int:
    with Connections(fleet) as connections, use_relay(fleet.source, connections.relay):
        setup = Setup(connections, assume_yes=options.yes)
        setup.survey()
        steps = [Step("set up", host, ", ".join(lines)) for host, lines in setup.describe().items()]
        is_new_ring = not any(survey.ring_keys for survey in setup.surveys.values())
        first_steps = plan_new_ring(fleet) if is_new_ring else []
        if steps and not options.dry_run:
            check_against_ring(setup)
        if not options.as_json:
            show_steps([*steps, *first_steps] if options.dry_run else steps)
        if not options.dry_run:
            if not options.yes:
                confirm(steps, can_prompt=options.can_prompt)
            setup.run()
        elif members := setup.list_members():
            setup.choose_contact(members, skips_old=True)  # The setup would upgrade them.
        if not connections.contact:  # This dry run has no supervisor to ask.
            if options.as_json:
                rows = [step.to_json_row() for step in (*steps, *first_steps)]
                drift = list(map(str, connections.failures.values()))
                show_json(
                    {"steps": rows, "drift": drift, "notes": [], "revision": 0, "applied": False}
                )
            return EXIT_DIFFERS
        members = setup.list_members() if options.dry_run else connections.usable
        result = HostSetup(
            member_ids={entry: connections.open_member(entry).member_id for entry in members},
            depot_url=setup.depot.url if setup.depot else "",
            depot_authority=setup.depot.authority if setup.depot else "",
            steps=tuple(steps),
            failures=tuple(connections.failures.values()),
        )
        return apply_to_ring(SshRing(result), fleet, options, result)


def check_against_ring(setup: Setup) -> None:
    """Reject an invalid file before the setup changes any host, if a member can be asked."""
    for entry in setup.list_members():
        try:
            with use_relay(entry, setup.connections.relay):
                state = Ring(None).fetch_state()
        except SteadError:
            continue  # The setup may upgrade or repair this host.
        finally:
            setup.connections.close_agent(entry)  # It must not outlive an upgrade.
        if state.fleet.revision:
            check_references(setup.fleet, state)
            validate(placement.build_declaration(setup.fleet, state, HostSetup()))
            return


def plan_new_ring(fleet: FleetFile) -> list[Step]:
    """Validate the file against an empty ring, and return the services that would start."""
    empty = FleetState(ring=fleet.name, revision=0, declaration=Declaration(), history=[], hosts=[])
    state = RingState(empty, RingFacts(member_id="", now=0, is_locked=False, groups={}), {})
    check_references(fleet, state)
    declaration = placement.build_declaration(fleet, state, HostSetup())
    validate(declaration)
    return list(placement.plan_services(declaration, state))
