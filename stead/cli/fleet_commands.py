"""Decide whether a command is meant for the fleet of the current directory's fleet.toml.

stead/fleet/ssh/commands.py runs such a command.
"""

from collections.abc import Mapping, Sequence
from itertools import takewhile
from typing import Final, NamedTuple

from stead.cli.index import VERBS, load
from stead.cli.project_commands import TARGET_VARIABLES

DEPOT_VARIABLES: Final = ("STEAD_DEPOT_URL", "HAB_BLDR_URL")
# These commands of the depot's client also work without a depot, or name their own.
LOCAL_COMMANDS: Final = ("depot ", "pkg install", "pkg info")


class FleetCommand(NamedTuple):
    path: str  # The command's name, such as `svc logs`.
    arguments: Sequence[str]
    host: str  # The value of `--on`.
    scope: str  # "depot", "ring" or "host".


def parse_fleet_command(
    args: Sequence[str], environ: Mapping[str, str], *, has_local_supervisor: bool
) -> FleetCommand | None:
    """Return the command if it needs a supervisor or a depot, and nothing else selects one."""
    host = ""
    if len(args) > 1 and args[0] == "--on":
        _, host, *args = args
    path = next((path for n in (3, 2, 1) if (path := " ".join(args[:n])) in VERBS), "")
    options = {
        arg.partition("=")[0] if arg.startswith("--") else arg[:2]
        for arg in takewhile("--".__ne__, args)
    }
    if not path or options & {"-h", "--help"}:
        return None
    scope: str = VERBS[path].get("scope", "")
    if scope:
        is_explicit = (
            "--root" in options or "://" in host or any(map(environ.get, TARGET_VARIABLES))
        )
        # `apply` connects to the hosts of the file that it is given.
        if is_explicit or has_local_supervisor or path == "apply":
            return None
    elif (
        options & {"-u", "--url"}
        or any(map(environ.get, DEPOT_VARIABLES))
        or not needs_depot(path, options)
    ):
        return None
    return FleetCommand(path, args[len(path.split()) :], host, scope or "depot")


def needs_depot(path: str, options: set[str]) -> bool:
    if path == "pkg audit":
        return "--running" in options
    if not VERBS[path]["target"].startswith("depot.") or path.startswith(LOCAL_COMMANDS):
        return False
    return any(parameter.name == "url" for parameter in load(path).params)
