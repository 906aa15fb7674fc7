"""Run a command for the fleet that `--env`, STEAD_ENV or the current directory selects."""

import os
from collections.abc import Callable
from pathlib import Path

from stead.cli.fleet_commands import (
    EVERYDAY_COMMANDS,
    HANDED_OVER_COMMANDS,
    RAW_OUTPUT_COMMANDS,
    SITE_COMMANDS,
    CommandLine,
    find_scope,
    is_local_command,
)
from stead.cli.project_commands import parse_project_command
from stead.environments import DEFAULT_SUPERVISOR_DIR, ENVIRONMENT_VARIABLE, FLEET_FILE
from stead.files.env_option import Selector, has_project, repeat_in_hints
from steadlib.cli.console import warn
from steadlib.cli.invocation import Invocation
from steadlib.errors import ErrorCode, SteadError, UsageError

Runner = Callable[[list[str], Invocation], int]


def run_for_fleet(
    args: list[str], run_here: Runner, run_without_fleet: Callable[[list[str]], int]
) -> int:
    """Run a command line, with one of the two functions, and return its exit code."""
    line = CommandLine.parse(args)
    if not line.path:
        return run_without_fleet(line.to_args())
    plain_line, option = line.split_selector()
    selector = Selector.parse(option or os.environ.get(ENVIRONMENT_VARIABLE, ""))
    has_file = selector.names_file or Path(selector.file).is_file()
    prefers_project = not selector.names_file and (not has_file or has_project())
    if line.path in EVERYDAY_COMMANDS and not prefers_project:
        line = line.to_fleet_command()
        plain_line = line.split_selector()[0]
    invocation = Invocation(environment=option)
    if line.has_own_selector:
        try:
            return run_here(line.to_args(), invocation)
        except SteadError as error:
            if not is_left_to_fleet(line, error):
                raise
            fleet_line = address_fleet(plain_line, str(error.data["service"]))
        return run_for_fleet(fleet_line.to_args(), run_here, run_without_fleet)
    if line.options & {"-h", "--help"}:
        return run_here(plain_line.to_args(), invocation)
    has_local_supervisor = os.path.isdir(DEFAULT_SUPERVISOR_DIR)  # noqa: PTH112  must not raise
    if prefers_project:
        command = parse_project_command(
            line.to_args(), os.environ, has_local_supervisor=has_local_supervisor
        )
        if command is not None or not (has_file or option):
            return run_without_fleet(line.to_args())
    if option and is_local_command(line.path):
        cause = "acts only on this machine, so --env cannot apply to it"
        advice = "omit --env; to run a program in a service's environment, use stead run"
        raise UsageError(f"stead {line.path}", cause, next=advice)
    scope = find_scope(
        plain_line,
        os.environ,
        has_local_supervisor=has_local_supervisor,
        is_explicit=selector.is_explicit,
    )
    if selector.is_explicit or scope:
        repeat_in_hints(selector, has_raw_output=line.path.startswith(RAW_OUTPUT_COMMANDS))
    if not scope:
        return run_here(plain_line.to_args(), invocation)
    return run_in_scope(plain_line, selector, scope, invocation, run_here)


def is_left_to_fleet(line: CommandLine, error: SteadError) -> bool:
    """Return whether fleet.toml has a project whose own hosts say so, or cannot be asked."""
    from stead.files.destination import read_fleet  # Local commands do not need this module.

    may_be_in_fleet = error.error_code == ErrorCode.IN_FLEET or error.data.get("has_no_host")
    if not (may_be_in_fleet and line.path in HANDED_OVER_COMMANDS and Path(FLEET_FILE).is_file()):
        return False
    return error.data["service"] in read_fleet(Selector()).services


def address_fleet(line: CommandLine, service: str) -> CommandLine:
    """Return a project's command line for the fleet that has taken its service over."""
    options = [f"--env={FLEET_FILE}"]
    if line.path in SITE_COMMANDS:
        options.append(f"--service={service}")
    return line._replace(arguments=[*options, *line.arguments])


def run_in_scope(
    line: CommandLine, selector: Selector, scope: str, invocation: Invocation, run_here: Runner
) -> int:
    # Import lazily, because local commands do not need these modules.
    from stead.cli.fleet import routing
    from stead.files.destination import Destination, choose_destination, read_fleet

    try:
        fleet = read_fleet(selector)
    except SteadError as error:
        if selector.is_explicit:
            raise
        if not error.data.get("is_host_file"):
            warn(f"ignoring {error}")
        return run_here(line.to_args(), invocation)
    if scope == "depot":
        with routing.connect_depot(fleet, is_explicit=selector.is_explicit) as depot:
            return run_here(line.to_args(), invocation._replace(depot=depot))
    if choose_destination(fleet) is Destination.SUPERVISOR and not selector.is_explicit:
        return run_here(line.to_args(), invocation)
    host, path, arguments = line
    with routing.connect_supervisors(
        fleet, path, arguments, host, is_per_host=scope == "host"
    ) as route:
        args = [*route.global_options, *path.split(), *route.options, *arguments]
        return run_here(args, invocation._replace(client=route.client))
