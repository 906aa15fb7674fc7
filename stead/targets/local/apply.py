"""Apply a fleet file on this machine: start its supervisor and its depot, and then apply it.

The fleet's only host is `localhost`. A depot that the file names is used only if some service has
no plan. A dry run starts nothing, and plans for an empty ring if no supervisor is running.
"""

from __future__ import annotations

from contextlib import ExitStack

from msgspec.structs import replace

from hart.root import Root
from stead.agent.restic_download import require_restic
from stead.apply.main_flow import apply_to_target
from stead.apply.options import ApplyOptions
from stead.apply.packages.build_machines import BuildMachines
from stead.apply.plan_and_result_output import show_plan_without_ring
from stead.apply.plan_inputs import plan_new_ring
from stead.apply.ring import Ring
from stead.apply.target import Target
from stead.files.fleet_file import LOCAL_HOST, FleetFile
from stead.plan.host_setup import HostSetup
from stead.plan.lines import PlanLine
from stead.targets.local.machine import LocalMachine
from steadlib.errors import UnavailableError
from supervisor.model.messages.ring import GetRingStatus


def prepare_backups(fleet: FleetFile, root: Root) -> None:
    """Provide restic, or raise an error if a service would be left without its backups."""
    try:
        require_restic(root)
    except UnavailableError as error:
        keeps_data = not all(service.data.is_disposable for service in fleet.services.values())
        if keeps_data and not fleet.backups.is_declined:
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
        prepare_backups(fleet, machine.root)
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
