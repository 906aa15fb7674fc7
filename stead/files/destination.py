"""Read the selected fleet, and decide how a command reaches its hosts.

    The file's [hosts]         Destination
    root@web1, root@web2       SSH_HOSTS: the command logs in to them.
    localhost, and no other    THIS_MACHINE: the command runs the fleet here.
    web1, web2                 SUPERVISOR: they are in a ring, and the command asks one supervisor.
    none, but AWS roles        AWS: the command logs in to their instances.

`localhost` can also be the name of a member of an existing ring; see `choose_destination`.

A *selector* is the value of `--env`, which names a fleet file, an environment or both.
"""

from __future__ import annotations

import os
from contextlib import suppress
from enum import Enum, auto

from msgspec.structs import replace

from stead.environments import DEFAULT_SUPERVISOR_DIR, PRODUCTION, TARGET_VARIABLES
from stead.files.env_option import Selector, repeat_in_hints
from stead.files.environment_tables import select_environment
from stead.files.fleet_file import (
    LOCAL_HOST,
    FleetFile,
    is_fleet_file,
    parse_fleet_file,
    parse_hosts,
    read_document,
)
from steadlib.errors import FormatError, NotFoundError, SteadError
from steadlib.fields import Fields


class Destination(Enum):
    SSH_HOSTS = auto()
    THIS_MACHINE = auto()
    AWS = auto()
    SUPERVISOR = auto()  # The local one, or the one that an option or a variable names.


def has_ambient_supervisor() -> bool:
    """Return whether a supervisor is installed here, or a variable like STEAD_SUP_URL names one."""
    has_local_one = os.path.isdir(DEFAULT_SUPERVISOR_DIR)  # noqa: PTH112  must not raise
    return has_local_one or any(map(os.environ.get, TARGET_VARIABLES))


def choose_destination(fleet: FleetFile) -> Destination:
    if fleet.ssh_hosts:
        return Destination.SSH_HOSTS
    if fleet.aws_roles and not fleet.hosts:
        # A file without [fleet] `aws` may be applied on one of its instances, or with a token.
        is_for_supervisor = fleet.aws is None and has_ambient_supervisor()
        return Destination.SUPERVISOR if is_for_supervisor else Destination.AWS
    if list(fleet.hosts) != [LOCAL_HOST]:
        return Destination.SUPERVISOR
    # `localhost` is ambiguous on a machine that already reaches a supervisor. It means that one,
    # unless the file builds packages from source (`plans`), or the environment is not production.
    may_mean_existing_ring = not fleet.plans and fleet.environment == PRODUCTION
    if may_mean_existing_ring and has_ambient_supervisor():
        return Destination.SUPERVISOR
    return Destination.THIS_MACHINE


def can_log_in(fleet: FleetFile) -> bool:
    return choose_destination(fleet) in (Destination.SSH_HOSTS, Destination.AWS)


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
    # The file has a mistake, which must not block a command such as a rollback. The fleet's name,
    # depot, hosts and AWS roles are enough to reach it.
    top = Fields(select_environment(Fields(document, file), selector.environment), file)
    table = top.subtable("fleet").table
    settings = {key: table[key] for key in ("name", "depot", "aws") if key in table}
    fleet = parse_fleet_file({"fleet": settings}, file)
    with suppress(SteadError):
        fleet = parse_fleet_file({"fleet": settings, "role": top.table.get("role", {})}, file)
    hosts = parse_hosts(top.subtable("hosts"))
    return replace(fleet, environment=selector.environment, hosts=hosts)


def select_fleet(text: str, *, has_raw_output: bool = False) -> FleetFile:
    """Read the fleet for a value of `--env`, and add that option to all suggested commands.

    After `--env staging`, an error suggests `stead --env staging why web`, not `stead why web`.
    `has_raw_output` keeps that rewriting out of the command's data, such as a service's log.
    """
    selector = Selector.parse(text)
    repeat_in_hints(selector, has_raw_output=has_raw_output)
    return read_fleet(selector)
