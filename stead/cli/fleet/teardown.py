"""The command that stops a whole fleet.

Before anything stops, a *survey* inspects each host over SSH, so that the user can confirm what
will happen there. To *purge* is to also delete Stead and all data. `selector` is the value of
`--env`.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import click

from stead.cli.fleet.services import require_login
from stead.files.destination import Destination, select_fleet
from stead.files.env_option import selector_option
from stead.files.fleet_file import LOCAL_HOST, FleetFile
from stead.hosts import running_jobs
from stead.hosts.confirmation import confirm_plan
from stead.hosts.killed_processes import KillReport, read_kills
from stead.hosts.options import yes_option
from stead.plan.placement import list_pinned
from stead.targets.ssh import earlier_hosts, teardown
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.shared_hosts import refuse_shared_hosts
from steadlib.cli import declare
from steadlib.cli.console import say, show_outcome, warn
from steadlib.cli.live_line import show_still_running
from steadlib.cli.options import json_option
from steadlib.errors import SteadError, joined
lazy from stead.targets.aws.teardown import tear_down

purge_option = click.option(
    "--purge", is_flag=True, help="Also delete Stead, the depot and all data, logs and secrets."
)


@declare.command("fleet down", "Stop the fleet on all its hosts", affects_others=True)
@purge_option
@running_jobs.wait_option
@selector_option
@yes_option
@json_option
def down(selector: str, wait_s: float, *, purge: bool, yes: bool, as_json: bool) -> None:
    """Stop all services, the supervisors and the depot, after asking for confirmation.

    Running jobs finish first. The services stay stopped after a reboot, and the next `stead apply`
    starts them with their data. With --purge, nothing of the fleet remains on its hosts. On AWS,
    the command deletes the instances, and keeps the volumes and the bucket unless you pass --purge.
    Beside fleet.toml, you can also run this command as `stead down`.

    Example:  stead down --env staging --purge
    """
    fleet = select_fleet(selector)
    destination = require_login(fleet, "on each host, run stead sup uninstall")
    say(f"using the fleet {fleet.name} from {fleet.source}")
    kept: list[str] = []
    kills = KillReport()
    if destination is Destination.THIS_MACHINE:
        stopped = stop_local_fleet(fleet, wait_s, kills, purge=purge, yes=yes)
    elif destination is Destination.AWS:
        stopped, kept = tear_down(fleet, wait_s, purge=purge, yes=yes, kills=kills)
    else:
        stopped = stop_ssh_hosts(fleet, wait_s, kills, purge=purge, yes=yes)
    outcome = "is deleted" if purge else "is stopped; to start it again: stead apply fleet.toml"
    result = {
        "fleet": fleet.name,
        "stopped": stopped,
        "purged": purge,
        "kept": kept,
        "killed": kills.lines,
    }
    show_outcome(result, f"the fleet {fleet.name} {outcome}", as_json=as_json)


def stop_local_fleet(
    fleet: FleetFile, wait_s: float, kills: KillReport, *, purge: bool, yes: bool
) -> list[str]:
    from stead.targets.local.machine import LocalMachine  # Fleets on SSH hosts do not need this.

    machine = LocalMachine(fleet)
    # If the user has deleted the fleet's directory, its servers may still be running.
    if not machine.directory.exists():
        return list(fleet.hosts) if machine.stop_orphans() else []
    deletion = [f"delete {machine.directory} with all data"] if purge else []
    stop = "stop all services of the fleet on this machine"
    confirm_plan([*running_jobs.plan(machine.select_jobs(wait_s)), stop, *deletion], yes=yes)
    machine.create_directory()  # This also locks out other commands.
    machine.adopt_services()
    running_jobs.finish(machine.select_jobs(wait_s))
    with show_still_running("the teardown"):
        machine.stop()
        kills.add(LOCAL_HOST, partial(read_kills, machine.root))
        if purge:
            machine.delete()
    return list(fleet.hosts)


def stop_ssh_hosts(
    fleet: FleetFile, wait_s: float, kills: KillReport, *, purge: bool, yes: bool
) -> list[str]:
    with Connections(fleet) as connections:
        connections.acquire_fleet_mutex(fleet.ssh_hosts, "down")
        surveys = teardown.survey_hosts(connections, fleet.ssh_hosts)
        running = [key for key in surveys if surveys[key].runs_supervisor]
        others = inspect_ring(connections, running, purge=purge)
        notes = [
            f"{name} is in the ring but not in the file, so it keeps running" for name in others
        ]
        jobs = teardown.select_jobs(connections, surveys, wait_s)
        plan = teardown.describe(connections, surveys, purge=purge)
        confirm_plan([*running_jobs.plan(jobs), *plan], yes=yes, notes=notes)
        connections.acquire_both_mutexes(surveys, "down")
        running_jobs.finish(jobs)
        teardown.stop_clients(jobs.services.keys(), may_interrupt=not wait_s)
        teardown.stop_hosts(connections, list(surveys), purge=purge, kills=kills)
        if connections.failures:
            raise joined(list(connections.failures.values()))
        if purge:
            earlier_hosts.forget_hosts(fleet)
        for name in others:
            warn(f"{name} still runs Stead; to remove it, run stead sup uninstall --purge there")
        return list(surveys)


def inspect_ring(connections: Connections, running: Sequence[str], *, purge: bool) -> list[str]:
    """Return the reachable members without an SSH login. Refuse hosts that other owners use."""
    if not running:
        return []
    try:
        state = connections.read_fleet(running[0])
        listed = {connections.open_member(other).member_id for other in running}
    except SteadError:
        return []  # A broken supervisor must not keep its host from being stopped.
    stopped = listed | list_pinned(state.declaration)
    refuse_shared_hosts(state, stopped, is_purge=purge)
    return [host.name for host in state.hosts if host.is_reachable and host.member_id not in listed]
