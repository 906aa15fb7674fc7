"""The commands that show a fleet's logs, run a program in a service and open the dashboard.

Each command works in one of two ways. For a fleet on this machine, it runs the equivalent local
command. For SSH hosts, it logs in through `Connections`, which names a host by its *entry* in
[hosts], and whose *contact* is the first host that responds. `selector` is the value of `--env`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import click

from stead.apply.ring import Ring
from stead.cli.fleet.connecting import connect_to_fleet
from stead.cli.fleet.routing import find_local_machine
from stead.clones import get_deployer_name
from stead.files.destination import Destination, choose_destination, select_fleet
from stead.files.env_option import selector_option
from stead.files.fleet_file import FleetFile
from stead.hosts import dashboard
from stead.hosts.attached_commands import format_exec_command, run_attached
from stead.hosts.dashboard_tunnel import serve_signed_in
from stead.hosts.logs import format_logs_command, log_options, normalize_since, show_merged_logs
from stead.hosts.operations import ReadLogs
from stead.targets.ssh.connections import Connections
from steadlib.cli import declare
from steadlib.cli.console import say
from steadlib.cli.invocation import run_nested
from steadlib.cli.options import json_option
from steadlib.errors import NotFoundError, UsageError
from steadlib.spelling import did_you_mean
from supervisor.fleet.messages import GetFleet
from supervisor.model.messages.access import RevokeOperatorToken

host_option = click.option("--host", metavar="HOST", help="Use only this host of the fleet.")


def require_login(fleet: FleetFile, alternative: str) -> Destination:
    """Return where the fleet is, or raise UsageError if only a supervisor of it can be asked.

    The command cannot log in to any other fleet, so the error suggests the `alternative`.
    """
    destination = choose_destination(fleet)
    if destination is Destination.SUPERVISOR:
        cause = "lists no hosts as USER@HOST, which this command needs"
        raise UsageError(fleet.source, cause, next=alternative)
    return destination


@contextmanager
def list_service_hosts(
    fleet: FleetFile, service: str, host: str | None
) -> Iterator[tuple[Connections, list[str]]]:
    """Yield the hosts to which the ring assigns a service. The file may have been edited since."""
    with connect_to_fleet(fleet) as connections:
        say(f"using the fleet {fleet.name} from {fleet.source}")
        if host is not None:
            yield connections, [connections.find_entry(host)]
            return
        connections.choose_contact(connections.entries)
        state = connections.open_contact().send(GetFleet())
        declaration = state.declaration
        if service not in declaration.services:
            raise NotFoundError(
                f"service {service}",
                f"is not in the fleet {fleet.name}{did_you_mean(service, declaration.services)}",
                next=f"name one of {', '.join(declaration.services)}",
            )
        reachable = {member.member_id for member in state.hosts if member.is_reachable}
        hosts = connections.identify_hosts(state)
        entries = [
            entry
            for entry, declared in hosts.items()
            if entry in connections.usable and service in declaration.list_services(declared.roles)
        ]
        if not entries:
            raise NotFoundError(
                f"service {service}", "runs on no reachable SSH host", next="stead fleet status"
            )
        # The reachable hosts come first.
        entries.sort(key=lambda entry: hosts[entry].member_id not in reachable)
        yield connections, entries


def run_locally(fleet: FleetFile, arguments: list[str]) -> int:
    """Run a command such as `svc logs` for the fleet on this machine."""
    group, name, *rest = arguments
    return run_nested([group, name, f"--root={find_local_machine(fleet).root.path}", *rest])


def choose_service(fleet: FleetFile, service: str | None) -> str:
    if service is None and len(fleet.services) != 1:
        example = next(iter(fleet.services), "SERVICE")
        cause = f"needs one of the fleet's services: {', '.join(fleet.services)}"
        raise UsageError("this command", cause, next=f"stead logs {example}")
    return (service or next(iter(fleet.services))).partition(".")[0]


def choose_process(fleet: FleetFile, argument: str, option: str | None) -> str | None:
    """Return the process that `--process` or `SERVICE.PROCESS` names. A group is no process."""
    service, _, suffix = argument.partition(".")
    entry = fleet.services.get(service)
    group = entry.spec.service_group.group if entry is not None else "default"
    if suffix in ("", group):
        return option
    if option not in (None, suffix):
        raise UsageError("--process", f"names another process than {argument}", next="omit it")
    return suffix


@declare.command("fleet logs", "Show a service's logs from all its hosts")
@click.argument("service", required=False)
@log_options
@host_option
@selector_option
@json_option
def logs(
    service: str | None, selector: str, host: str | None, *, as_json: bool, **options: Any
) -> int:
    """Show the logs of SERVICE from all its hosts, sorted by time.

    The logs include the service's workers. SERVICE.PROCESS shows only one of them. Beside
    fleet.toml, you can also run this command as `stead logs`.

    Example:  stead logs api -f
    """
    fleet = select_fleet(selector, has_raw_output=True)
    options["since"] = normalize_since(options["since"])
    options["process"] = choose_process(fleet, service or "", options["process"])
    request = ReadLogs(choose_service(fleet, service), json=as_json, **options)
    alternative = f"stead --on HOST svc logs {request.service}"
    if require_login(fleet, alternative) is Destination.THIS_MACHINE:
        return run_locally(fleet, format_logs_command(request))
    with list_service_hosts(fleet, request.service, host) as (connections, entries):
        connections.try_each(connections.open_member, entries)
        usable = [entry for entry in entries if entry not in connections.failures] or entries
        show_merged_logs(list(map(connections.open_member, usable)), request)
    return 0


@declare.command("fleet run", "Run a command in a service's environment", forwards_arguments=True)
@host_option
@selector_option
@click.option("--plain", is_flag=True, help="Use only the package's variables, not its run hook's.")
@click.argument("service")
@click.argument("command", nargs=-1, required=True)
def run(
    service: str, command: tuple[str, ...], host: str | None, selector: str, *, plain: bool
) -> int:
    """Run COMMAND on one host with the user, directory, variables and secrets of SERVICE.

    The exit code is that of COMMAND. Options for `stead` must come before SERVICE. Beside
    fleet.toml, you can also run this command as `stead run`.

    Example:  stead run api python manage.py shell
    """
    fleet = select_fleet(selector, has_raw_output=True)
    command = command[1:] if command[0] == "--" and command[1:] else command
    if command[0].partition("=")[0] in ("--env", "-e", "--host"):
        # The command would otherwise run in production, although the user has named staging.
        raise UsageError(command[0], "must come before SERVICE", next="move the option")
    arguments = format_exec_command(service, command, is_plain=plain)
    if require_login(fleet, f"on a host, run stead svc exec {service}") is Destination.THIS_MACHINE:
        return run_locally(fleet, arguments)
    with list_service_hosts(fleet, service, host) as (connections, entries):
        connections.choose_contact(entries)
        return run_attached(connections.open_contact().ssh, arguments, selector)


@declare.command("fleet open", "Open the fleet's dashboard in a browser")
@click.option("--no-browser", is_flag=True, help="Only print the sign-in link.")
@host_option
@selector_option
@json_option
def open_dashboard(selector: str, host: str | None, *, no_browser: bool, as_json: bool) -> None:
    """Forward the dashboard of a host to this machine over SSH, and sign in to it.

    The printed link works once. The dashboard is available until you press Ctrl-C, and for at most
    12 hours. Beside fleet.toml, you can also run this command as `stead open`.
    """
    fleet = select_fleet(selector)
    user_name, opens_browser = get_deployer_name(fleet.directory), not no_browser
    if require_login(fleet, "see docs/reference/remote-control.md") is Destination.THIS_MACHINE:
        open_local_dashboard(fleet, user_name, opens_browser=opens_browser, as_json=as_json)
        return
    with connect_to_fleet(fleet) as connections:
        target = connections.open_member(connections.find_entry(host or ""))
        dashboard.forward_dashboard(
            target, user_name, "/", opens_browser=opens_browser, as_json=as_json
        )


def open_local_dashboard(
    fleet: FleetFile, user_name: str, *, opens_browser: bool, as_json: bool
) -> None:
    machine = find_local_machine(fleet)
    ring = Ring(machine.client)
    dashboard.clean_up_on_signals()
    created = ring.send(dashboard.build_token_request(user_name))
    try:
        port = machine.read_port("dashboard")
        with serve_signed_in(port, created.token, "/") as link:
            dashboard.show_link(link, opens_browser=opens_browser, as_json=as_json)
            say("press Ctrl-C to sign out")
            dashboard.wait_for_interrupt(lambda: ring.send(GetFleet()))
    finally:
        ring.send(RevokeOperatorToken(id=created.id))
