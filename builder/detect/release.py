"""Adapt an application's release command to the name and path of the packaged program.

The release command runs before a new release starts, for example to migrate a database. It is the
`release` entry of a Procfile, or else it comes from the Compose file.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from pathlib import PurePosixPath

from msgspec.structs import replace

from builder.detect.application import Application, StartCommand
from builder.detect.docker_and_procfile import declared
from builder.detect.servers import split_last_command
from builder.detect.shell_commands import STANDARD_COMMANDS, split_commands

# Script interpreters that are available on every host.
INTERPRETERS = frozenset({"sh", "bash", "python3"})
MIGRATION = re.compile(r"\bmigrate\b|\bdb[ :](?:upgrade|push|prepare)\b|\balembic\b.* upgrade\b")
# A command with one of these cannot be cut at a semicolon.
COMPOUND_COMMAND = re.compile(r"(?:^|[;&]\s*)(?:if|until|while|for|case|[({])\s|\(")


def find_leading_migration(start: StartCommand) -> StartCommand | None:
    """Return a start command up to its last migration, as in `flask db upgrade; gunicorn app:app`.

    A release hook with these commands does the slow work while the old release serves. They already
    run at every start, so they are safe to repeat.
    """
    commands = "" if COMPOUND_COMMAND.search(start.command) else start.command
    while (parts := split_last_command(commands)) is not None and parts[0]:
        commands = parts[0].rstrip(" ;&")
        _, last = split_last_command(commands) or ("", "")
        if MIGRATION.search(last):
            return replace(start, command=commands)
    return None


def adapt_release_command(application: Application, names: Collection[str]) -> StartCommand | None:
    """Return the release command, with the built executable replaced by the packaged one.

    `names` lists the possible names of that executable. Return None if there is no release command
    or if it needs programs that the package doesn't contain.
    """
    declared_release = declared.find_release_command(application)
    web_command = declared.read_processes(application).get("web", "")
    executable_names = set(names)
    if web_programs := list_invoked_programs(web_command):
        executable_names.add(PurePosixPath(web_programs[0]).name)
    if declared_release is None:
        return None
    programs = list_invoked_programs(declared_release.command)
    is_runnable_from_package = all(
        word in STANDARD_COMMANDS | INTERPRETERS
        or PurePosixPath(word).name in executable_names
        or application.has(normalize_script_path(word))
        for word in programs
    )
    if not is_runnable_from_package:
        return None
    # A file in the repository is a script, even if it has the same name as the built executable.
    executables = {
        word
        for word in programs
        if PurePosixPath(word).name in executable_names
        and not application.has(normalize_script_path(word))
    }
    command = re.sub(
        r"[^\s;&|]+",
        lambda match: "{prefix}/bin/{name}" if match[0].strip("'\"") in executables else match[0],
        declared_release.command,
    )
    return StartCommand(command=command, file=declared_release.file)


def list_invoked_programs(command: str) -> list[str]:
    """Return the programs and scripts that a shell command runs."""
    return [
        words[1] if len(words) > 1 and words[0] in INTERPRETERS else words[0]
        for words in split_commands(command)
    ]


def normalize_script_path(word: str) -> str:
    """Convert a script argument to the form that `Application.files` uses."""
    return word.removeprefix("./")
