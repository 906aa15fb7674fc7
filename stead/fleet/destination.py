"""Read the selected fleet, and decide how a command reaches its hosts.

- If the file lists hosts as USER@HOST, the command uses SSH.
- If its only host is `localhost`, the command runs the fleet on this machine. But in the
  production environment of a file without plans, `localhost` may be a member of an existing ring.
  The command then asks the supervisor that is installed here or that a variable names, if any.
- Otherwise the hosts are members of an existing ring, and the command asks one supervisor.

A *selector* is the value of `--env`, which names a fleet file, an environment or both.
"""

from __future__ import annotations

import os
from contextlib import suppress
from enum import Enum, auto

from msgspec.structs import replace

from stead.environments import DEFAULT_SUPERVISOR_DIR, PRODUCTION, TARGET_VARIABLES
from stead.fleet.environments import select_environment
from stead.fleet.fleet_file import (
    LOCAL_HOST,
    FleetFile,
    is_fleet_file,
    parse_fleet_file,
    parse_hosts,
    read_document,
)
from stead.fleet.selector import Selector, repeat_in_hints
from steadlib.errors import FormatError, NotFoundError, SteadError
from steadlib.fields import Fields


class Destination(Enum):
    SSH_HOSTS = auto()
    THIS_MACHINE = auto()
    SUPERVISOR = auto()  # The local one, or the one that an option or a variable names.


def has_ambient_supervisor() -> bool:
    """Return whether a command would reach a supervisor even without a fleet file."""
    has_local_one = os.path.isdir(DEFAULT_SUPERVISOR_DIR)  # noqa: PTH112  must not raise
    return has_local_one or any(map(os.environ.get, TARGET_VARIABLES))


def choose_destination(fleet: FleetFile) -> Destination:
    if fleet.ssh_hosts:
        return Destination.SSH_HOSTS
    if list(fleet.hosts) != [LOCAL_HOST]:
        return Destination.SUPERVISOR
    may_name_member = not fleet.plans and fleet.environment == PRODUCTION
    if may_name_member and has_ambient_supervisor():
        return Destination.SUPERVISOR
    return Destination.THIS_MACHINE


def read_fleet(selector: Selector) -> FleetFile:
    """Read as much of the selected fleet as is needed to reach it."""
    file = selector.file
    if not os.path.isfile(file):  # noqa: PTH113  must not raise
        advice = "run the command beside the fleet file, or name it with --env FILE"
        raise NotFoundError(file, "not found", next=advice)
    document = read_document(file)
    if not is_fleet_file(document):
        raise FormatError(
            file, "is not a fleet file", next="see docs/reference/fleet-file.md", is_host_file=True
        )
    with suppress(SteadError):
        return parse_fleet_file(document, file, selector.environment)
    # A mistake elsewhere must not block commands such as a rollback.
    top = Fields(select_environment(Fields(document, file), selector.environment), file)
    table = top.subtable("fleet").table
    settings = {key: table[key] for key in ("name", "depot") if key in table}
    fleet = parse_fleet_file({"fleet": settings}, file)
    hosts = parse_hosts(top.subtable("hosts"))
    return replace(fleet, environment=selector.environment, hosts=hosts)


def select_fleet(text: str, *, has_raw_output: bool = False) -> FleetFile:
    """Read the fleet for a value of `--env`, and repeat that value in all later hints."""
    selector = Selector.parse(text)
    repeat_in_hints(selector, has_raw_output=has_raw_output)
    return read_fleet(selector)
