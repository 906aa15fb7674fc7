"""Run a command line, and convert errors to messages and exit codes.

steadlib/errors.py defines the errors and their exit codes.
"""

import errno
import io
import os
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NoReturn

import click
from click.core import ParameterSource

from stead.cli import habitat
from stead.cli.index import VERBS, load
from stead.cli.project_commands import parse_project_command
from stead.cli.tree import HELP_OPTIONS, OutputClosedError, command_tree
from stead.environments import (
    CALLER_PROJECT_VARIABLE,
    CALLER_VARIABLE,
    DEFAULT_SUPERVISOR_DIR,
    ENVIRONMENT_VARIABLE,
    FLEET_FILE,
)
from steadlib.cli.console import hint_rewriters, show_bug, show_error, write_stderr_line
from steadlib.cli.invocation import Invocation
from steadlib.collector import collect_less_often
from steadlib.errors import EXIT_BUG, SteadError, UsageError
from steadlib.files import translate_os_errors

EXIT_OUTPUT_LOST: Final = 120  # Python uses the same code.
EXIT_INTERRUPTED: Final = 130
EXIT_BROKEN_PIPE: Final = 141
FILE_SYSTEM_ERRNOS: Final = (
    errno.EACCES,
    errno.EPERM,
    errno.ENOSPC,
    errno.EDQUOT,
    errno.EROFS,
    errno.EIO,
    errno.ELOOP,
    errno.ENAMETOOLONG,
)


def main(argv: list[str] | None = None) -> NoReturn:
    """Run the command line and exit. `argv` does not include the program's name."""
    escape_unprintable_output()
    collect_less_often()
    try:
        exit_code = run(sys.argv[1:] if argv is None else argv)
    except SteadError as error:
        show_error(error, find_excerpt(error))
        exit_code = error.exit_code
    except KeyboardInterrupt:
        exit_code = EXIT_INTERRUPTED
    except BrokenPipeError:  # The reader has exited, as in `stead … | head`.
        flush_output()
        with suppress(BrokenPipeError):
            sys.stderr.close()
        exit_code = EXIT_BROKEN_PIPE
    except OSError as error:
        exit_code = show_os_error(error)
    except Exception as error:  # noqa: BLE001  every other exception is a bug in Stead
        show_bug(error)
        exit_code = EXIT_BUG
    else:
        if flush_error_code := flush_output():
            exit_code = flush_error_code
    sys.exit(exit_code)


def find_excerpt(error: SteadError) -> str:
    if ".toml" not in error.thing:
        return ""
    from stead.cli.file_excerpt import quote_mistake  # Most errors are not about a file.

    return quote_mistake(error)


def flush_output() -> int:
    """Write buffered output, and return an exit code if that fails.

    Python's own flush at exit can drop the text without reporting an error.
    """
    try:
        if sys.stdout and not sys.stdout.closed:
            sys.stdout.flush()
    except OSError as error:
        sys.stdout = io.StringIO()  # Prevent Python from flushing again at exit.
        if isinstance(error, BrokenPipeError):
            return EXIT_BROKEN_PIPE
        write_stderr_line(f"stead: cannot write to standard output: {error.strerror}")
        return EXIT_OUTPUT_LOST
    return 0


def run(args: list[str]) -> int:
    """Parse and run one command line, and return its exit code."""
    hint_rewriters.messages = hint_rewriters.data = str
    hint_rewriters.is_local = is_local_hint
    args = move_host_to_front(args)
    environment = os.environ.get(CALLER_VARIABLE, "")
    application = os.environ.get(CALLER_PROJECT_VARIABLE, "")
    if environment or application:
        advise_for_caller(args, environment, application)
    if may_select_fleet(args):
        # Import lazily, because commands in other directories do not need these modules.
        from stead.cli.fleet_selection import run_for_fleet

        return run_for_fleet(args, run_here, run_without_fleet)
    return run_without_fleet(args)


def advise_for_caller(args: list[str], environment: str, application: str = "") -> None:
    """Let the advice of a command that runs over SSH lead to the environment that has sent it."""
    from stead.cli.fleet_commands import RAW_OUTPUT_COMMANDS, CommandLine
    from steadlib.advice import adapt_for_project, add_environment

    hint_rewriters.messages = partial(add_environment, selector=environment)
    if application:
        hint_rewriters.messages = partial(
            adapt_for_project, service=application, environment=environment
        )
    if not CommandLine.parse(args).path.startswith(RAW_OUTPUT_COMMANDS):
        hint_rewriters.data = hint_rewriters.messages


def is_local_hint(words: str) -> bool:
    from stead.cli.fleet_commands import is_local_command  # Most commands rewrite no hints.

    return is_local_command(words)


def may_select_fleet(args: list[str]) -> bool:
    has_option = any(arg.partition("=")[0] in ("--env", "-e") for arg in args)
    has_file = os.path.isfile(FLEET_FILE)  # noqa: PTH113  must not raise
    return has_option or has_file or bool(os.environ.get(ENVIRONMENT_VARIABLE))


def run_without_fleet(args: list[str]) -> int:
    exit_code = run_for_project(args)
    return run_here(args, Invocation()) if exit_code is None else exit_code


def run_here(args: list[str], invocation: Invocation) -> int:
    if sys.platform != "linux":
        refuse_linux_command(args)
    if args[:2] == ["--on", "all"]:
        from supervisor.cli.fleet.all_hosts import run_on_all

        host_commands = [
            command_name for command_name, entry in VERBS.items() if entry.get("scope") == "host"
        ]
        # The callback receives a host's member ID followed by the command line to run there.
        return run_on_all(
            args[2:],
            lambda rest: run_here(["--on", *rest], invocation),
            host_commands,
            invocation.client,
        )
    try:
        result = command_tree().main(args, prog_name="stead", standalone_mode=False, obj=invocation)
    except OutputClosedError as error:
        raise BrokenPipeError from error
    except click.Abort:
        return EXIT_INTERRUPTED
    except click.ClickException as error:
        show_usage_error(error)
        return error.exit_code
    return result if isinstance(result, int) else 0


def run_for_project(args: list[str]) -> int | None:
    """Run a fleet command on a project's host, or return None if it is not meant for one."""
    has_local_supervisor = os.path.isdir(DEFAULT_SUPERVISOR_DIR)  # noqa: PTH112  must not raise
    command = parse_project_command(args, os.environ, has_local_supervisor=has_local_supervisor)
    if command is None:
        return None
    # Import lazily, because no other fleet command needs these modules.
    from stead.project_location import find_project_path

    if not command.environment and find_project_path(Path.cwd()) is None:
        return None
    from stead.cli.project.forwarding import run_on_project_host

    return run_on_project_host(command.args, command.host, command.environment)


def show_os_error(error: OSError) -> int:
    """Report an OSError and return the exit code.

    Known file system errors are reported as storage errors, and all others as bugs.
    """
    if error.errno in FILE_SYSTEM_ERRNOS:
        try:
            # Raise the error again so that the context manager converts it to a SteadError.
            with translate_os_errors(Path(error.filename or ".")):
                raise error
        except SteadError as translated:
            show_error(translated)
            return translated.exit_code
    show_bug(error)
    return EXIT_BUG


def escape_unprintable_output() -> None:
    """Prevent encoding errors on standard output.

    Characters that the terminal cannot encode are printed as escapes, and undecodable file names
    are printed as their original bytes.
    """
    if isinstance(sys.stdout, io.TextIOWrapper):
        is_utf8 = sys.stdout.encoding.lower() == "utf-8"
        sys.stdout.reconfigure(errors="surrogateescape" if is_utf8 else "backslashreplace")


def refuse_linux_command(args: list[str]) -> None:
    """Raise UsageError for a Linux-only command, unless the user asks for its help."""

    command_name = next(
        (
            command_path
            for command_path in VERBS
            if args[: len(command_path.split())] == command_path.split()
        ),
        None,
    )
    if (
        command_name is not None
        and VERBS[command_name].get("needs_linux")
        and not set(args) & set(HELP_OPTIONS)
    ):
        advice = (
            "run this command on Linux, or use `stead up`, which builds on one of the project's "
            "hosts"
        )
        raise UsageError(f"stead {command_name}", "needs Linux", next=advice)


def move_host_to_front(args: list[str]) -> list[str]:
    """Rewrite `--on=HOST`, and Habitat's `--remote-sup HOST` in any position, as `--on HOST`."""
    for position, arg in enumerate(args):
        if arg == "--":
            break
        name, equals, value = arg.partition("=")
        if name == "--remote-sup" or (name == "--on" and equals and position == 0):
            preceding, following = args[:position], args[position + 1 :]
            if equals:
                return ["--on", value, *preceding, *following]
            # The host is the next argument, if there is one.
            return ["--on", *following[:1], *preceding, *following[1:]]
    return args


def show_usage_error(error: click.ClickException) -> None:
    """Print a usage error, and point to the relevant --help."""

    context = error.ctx if isinstance(error, click.UsageError) else None
    command_path = context.command_path if context is not None else "stead"
    if isinstance(error, click.exceptions.NoArgsIsHelpError):
        error.show()
        return
    if (
        context is not None
        and isinstance(error, click.BadParameter)
        and (variable := find_source_variable(error, context))
    ):
        show_error(
            UsageError(
                variable,
                error.message.rstrip("."),
                next=f"correct or unset this variable; {command_path} --help",
            )
        )
        return
    cause = error.format_message().rstrip(".")
    cause = cause[:1].lower() + cause[1:]
    if isinstance(error, click.NoSuchOption):
        name = error.option_name
        subcommand = command_path.removeprefix("stead ")
        advice = habitat.OPTIONS.get(name) or habitat.OPTIONS.get(f"{subcommand} {name}")
        if advice:
            cause = f"no such option: {name}; {advice}"
        elif not error.possibilities and (command_name := find_option_owner(name, subcommand)):
            cause = f"no such option: {name}; it is an option of `stead {command_name}`"
    show_error(UsageError(command_path, cause, next=f"{command_path} --help"))


def find_source_variable(error: click.BadParameter, context: click.Context) -> str | None:
    """Return the environment variable that supplied an invalid value, or None."""

    if (
        error.param is None
        or context.get_parameter_source(error.param.name or "") is not ParameterSource.ENVIRONMENT
    ):
        return None
    names = error.param.envvar
    if isinstance(names, str):
        names = [names]
    for name in names or ():
        if os.environ.get(name):
            return name
    return None


def find_option_owner(option: str, command: str) -> str | None:
    """Return the other command in the group that has this option, if there is just one.

    `sup` and `svc` count as one group.
    """
    group = command.split(maxsplit=1)[0]
    groups = {"sup", "svc"} if group in ("sup", "svc") else {group}
    sibling_commands = [
        command_name
        for command_name in VERBS
        if command_name.split()[0] in groups
        and command_name != command
        and not VERBS[command_name].get("hidden")
    ]
    owners = [
        command_name
        for command_name in sibling_commands
        if any(
            option in parameter.opts + parameter.secondary_opts
            and not getattr(parameter, "hidden", False)
            for parameter in load(command_name).params
        )
    ]
    return owners[0] if len(owners) == 1 else None
