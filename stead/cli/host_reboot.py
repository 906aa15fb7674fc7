"""The `stead host reboot` command, for the SSH hosts of a project or a fleet.

A *project* is a single application that `stead up` runs, and a *fleet* is described by
fleet.toml. This module decides which of them the command means, and connects to its hosts.
stead/hosts/reboot.py then reboots them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import click
from msgspec.structs import replace

from stead.cli.fleet.connecting import connect_to_fleet
from stead.cli.project.connecting import OpenProject, open_project
from stead.cli.project.running import find_data_entry
from stead.environments import PRODUCTION
from stead.files import project_directory
from stead.files.destination import can_log_in, select_fleet
from stead.files.env_option import Selector, has_project, selector_option
from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.login import Login
from stead.hosts.options import yes_option
from stead.hosts.reboot import REBOOT_TIMEOUT_S, RebootedHosts, confirm_and_reboot
from stead.hosts.running_jobs import Scope
from stead.project_location import PROJECT_FILE
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.private_network import are_links_up
from steadlib.cli import declare
from steadlib.cli.console import say, show_outcome
from steadlib.cli.options import json_option
from steadlib.cli.sections import seconds_option
from steadlib.errors import UsageError


def select_jobs(members: Sequence[HostConnection], host: HostConnection, wait_s: float) -> Scope:
    """Return all services of a fleet's host, and those of other hosts that bind one of them."""
    groups = {row.group for row in host.services.values()}
    clients = {
        member: [
            name
            for name, row in member.services.items()
            if any(bind.partition(":")[2] in groups for bind in row.binds)
        ]
        for member in members
    }
    return Scope({**clients, host: list(host.services)}, wait_s)


def describe_hosts(connections: Connections) -> RebootedHosts:
    """Connect to all hosts. No host is rebooted while one of them is missing."""
    members = map_concurrently(connections.entries, connections.open_member)
    map_concurrently(members, HostConnection.refresh_services)
    return RebootedHosts(
        members=members,
        cleanup=connections,
        file=connections.fleet.source,
        last_label=members[0].label,
        status_command="stead fleet status",
        reboot_command="stead host reboot",
        lock=partial(connections.acquire_both_mutexes, connections.entries, "host reboot"),
        select_jobs=partial(select_jobs, members),
        are_links_up=partial(are_links_up, connections.read_state(connections.entries[0])),
    )


def describe_project_hosts(opened: OpenProject) -> RebootedHosts:
    project, hosts = opened.checkout.project, describe_hosts(opened.connections)
    data_entry = find_data_entry(opened)
    return replace(
        hosts,
        service=project.service,
        last_label=Login.parse(data_entry).label if data_entry else hosts.last_label,
        status_command=project.format_command("status"),
        reboot_command=project.format_command("host reboot"),
    )


@contextmanager
def connect(text: str) -> Iterator[RebootedHosts]:
    """Connect to the hosts of this directory's project, or else to those of the selected fleet.

    `text` is the value of `--env`. A file that it names always selects a fleet. Otherwise, a
    project also wins over a fleet file that has no SSH hosts.
    """
    selector = Selector.parse(text)
    # In a project's subdirectory, a fleet file takes precedence unless an environment is named.
    is_for_project = (
        has_project() if selector.environment != PRODUCTION else Path(PROJECT_FILE).exists()
    )
    has_fleet = Path(selector.file).is_file() and not is_for_project
    fleet = select_fleet(text) if selector.names_file or has_fleet else None
    if fleet is None or (has_project() and not selector.names_file and not can_log_in(fleet)):
        with open_project(project_directory.find_project(selector.environment)) as opened:
            yield describe_project_hosts(opened)
        return
    if not can_log_in(fleet):
        cause = "lists no hosts as USER@HOST, which this command needs"
        raise UsageError(fleet.source, cause, next="set reboot-at in [fleet], or reboot each host")
    with connect_to_fleet(fleet) as connections:
        say(f"using the fleet {fleet.name} from {fleet.source}")
        yield describe_hosts(connections)


@declare.command(
    "host reboot",
    "Drain and reboot a project's or fleet's hosts, one at a time",
    affects_others=True,
    synonyms="restart",
)
@click.argument("names", nargs=-1, metavar="[HOST]...")
@seconds_option(
    "--wait",
    "wait_s",
    "Wait up to SECONDS each for a host's jobs, its turn and its recovery. 0 interrupts the jobs, "
    f"and keeps the default for the rest [default: {REBOOT_TIMEOUT_S:g}].",
    default=REBOOT_TIMEOUT_S,
)
@selector_option
@yes_option
@json_option
def reboot(
    names: tuple[str, ...], wait_s: float, selector: str, *, yes: bool, as_json: bool
) -> None:
    """Reboot the given hosts, or all hosts of the project or fleet.toml, one at a time.

    Each host finishes its jobs and requests first, and the next one follows when its services are
    healthy again. The command refuses to reboot a host while another one is down, and stops at the
    first host that does not recover. The plan lists the services that will be unavailable, such as
    a database.

    \b
    Examples:
      stead host reboot
      stead host reboot web2.example.org --yes
    """
    with connect(selector) as hosts:
        order = confirm_and_reboot(hosts, names, wait_s, yes=yes)
    shown_names = {host.label: host.shown_name for host in hosts.members}
    outcome = f"rebooted {', '.join(shown_names[label] for label in order)}"
    show_outcome({"rebooted": order}, outcome, as_json=as_json)
