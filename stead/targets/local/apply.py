"""Apply a fleet file on this machine: start its supervisor and its depot, and then apply it.

The fleet's only host is `localhost`. A depot that the file names is used only if some service has
no plan. A dry run starts nothing, and plans for an empty ring if no supervisor is running.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import ExitStack

from msgspec.structs import replace

from stead.agent.restic_download import require_restic
from stead.apply.main_flow import apply_to_target
from stead.apply.options import ApplyOptions
from stead.apply.packages.build_machines import BuildMachines
from stead.apply.plan_and_result_output import show_plan_without_ring
from stead.apply.plan_inputs import plan_new_ring
from stead.apply.ring import Ring
from stead.apply.target import Target
from stead.files.fleet_file import LOCAL_HOST, FleetFile, ServiceEntry
from stead.plan.host_setup import HostSetup
from stead.plan.lines import PlanLine
from stead.targets.local.machine import LocalMachine
from steadlib.errors import UnavailableError
from supervisor.fleet.core.data_start_rules import DATA_SERVERS
from supervisor.fleet.messages import GetFleet
from supervisor.model.messages.ring import GetRingStatus


def needs_backups(fleet: FleetFile, with_data: Collection[str]) -> bool:
    """Return whether the file is known to need backups. `with_data` are service names."""
    if fleet.backups.is_declined:
        return False
    return bool(fleet.backups.place) or any(
        name in with_data or _is_declared_with_data(service)
        for name, service in fleet.services.items()
        if not service.data.is_disposable
    )


def _is_declared_with_data(service: ServiceEntry) -> bool:
    data = service.data
    is_data_server = service.spec.ident.name in DATA_SERVERS
    return is_data_server or data.is_separate or bool(data.share or data.source)


def list_services_with_data(machine: LocalMachine) -> list[str]:
    if machine.read_supervisor_build() is None:
        return []
    statuses = Ring(machine.client).send(GetFleet()).data
    return [status.service for status in statuses if status.has_data]


def prepare_backups(fleet: FleetFile, machine: LocalMachine, *, is_rollback: bool) -> None:
    """Provide restic, or raise an error if the fleet is known to need it.

    If a service only turns out to have data, the final checks fail until it has a backup.
    """
    try:
        require_restic(machine.root)
    except UnavailableError as error:
        if not is_rollback and needs_backups(fleet, list_services_with_data(machine)):
            error.cause += "; nothing was changed"
            table = fleet.name_table("fleet")
            error.next += f'; or, to do without backups, add to [{table}]: backup-at = "never"'
            raise


def apply_locally(fleet: FleetFile, options: ApplyOptions) -> int:
    machine = LocalMachine(fleet)
    # This also rejects an invalid file before anything is started.
    first_lines = plan_new_ring(fleet, options, may_exist=machine.directory.exists())
    if options.dry_run and machine.read_supervisor_build() is None:
        setup_line = PlanLine("set up", LOCAL_HOST, f"start a supervisor in {machine.directory}")
        return show_plan_without_ring(fleet, [setup_line, *first_lines], [], options)
    # The packages of plans are built for this machine, and stay on it.
    uses_own_depot = not fleet.depot_url or len(fleet.plans) == len(fleet.services)
    if not options.dry_run:
        machine.create_directory()
        prepare_backups(fleet, machine, is_rollback=options.is_rollback)
        machine.start_supervisor()
        if uses_own_depot:
            machine.depot.start()
            if fleet.origin_keys:
                machine.depot.add_keys(fleet.origin_keys)
    if uses_own_depot:
        fleet = replace(fleet, depot_url="")
    ring = Ring(machine.client)
    setup = HostSetup(
        member_ids={LOCAL_HOST: ring.send(GetRingStatus()).member},
        depot_url=machine.depot.url if uses_own_depot else "",
    )
    with ExitStack() as cleanup:
        machines = BuildMachines(
            fleet=replace(fleet, builder=""),
            cleanup=cleanup,
            own_depot=machine.depot if uses_own_depot else None,
            build_environ=machine.build_environ,
        )
        return apply_to_target(Target(ring=ring, setup=setup, machines=machines), fleet, options)
