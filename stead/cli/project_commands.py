"""Decide whether a fleet command is meant for the hosts of the current directory's project.

stead/cli/project/forwarding.py runs such a command.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from stead.environments import TARGET_VARIABLES

# These commands read no local files. They show information, or manage notifications and rollouts.
FORWARDED: Final = (
    "certificate list",
    "config history",
    "doctor",
    "events",
    "incident",
    "metrics",
    "ring members",
    "rollout history",
    "rollout resume",
    "rollout skip",
    "rollout status",
    "why",
)
# These could be meant for this machine, so they are forwarded only to a host that `--on` names.
FORWARDED_TO_NAMED_HOST: Final = (
    "svc accept-data",
    "svc logs",
    "svc restart",
    "svc run-once",
    "svc start",
    "svc status",
    "svc stop-job",
)


class ProjectCommand(NamedTuple):
    """A command line for a project's host. `host` and `environment` are empty if not given."""

    args: Sequence[str]
    host: str
    environment: str


def parse_project_command(
    args: Sequence[str], environ: Mapping[str, str], *, has_local_supervisor: bool
) -> ProjectCommand | None:
    """Return the command to forward if the directory has a project, or None to run it here.

    A local supervisor, or a variable that selects one, takes precedence unless `--env` is given.
    """
    host = ""
    if len(args) > 1 and args[0] == "--on":
        _, host, *args = args
    paths = (*FORWARDED, *FORWARDED_TO_NAMED_HOST) if host else FORWARDED
    if not any(list(args[: len(path.split())]) == path.split() for path in paths):
        return None
    options = {arg.partition("=")[0] for arg in args}
    if host == "all" or "://" in host or options & {"-h", "--help", "--root"}:
        return None
    args, environment = split_environment(args)
    has_other_target = has_local_supervisor or any(map(environ.get, TARGET_VARIABLES))
    if has_other_target and not environment:
        return None
    return ProjectCommand(args, host, environment)


def split_environment(args: Sequence[str]) -> tuple[list[str], str]:
    """Return the arguments without the option `--env`, and its value."""
    for position, arg in enumerate(args):
        preceding, following = list(args[:position]), list(args[position + 1 :])
        if arg.startswith("--env="):
            return preceding + following, arg.removeprefix("--env=")
        if arg in ("-e", "--env") and following:
            return preceding + following[1:], following[0]
    return list(args), ""
