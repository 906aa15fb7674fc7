"""Generate the shell script that starts a program with its files and settings.

The script is a Handlebars template, in which `{{sh VALUE}}` inserts a shell-quoted value.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Iterable, Sequence

from builder.detect.application import PLACEHOLDER, StartCommand
from builder.detect.configuration.settings import Setting
from builder.detect.servers import split_last_command
from builder.detect.writes import DataPath

# Matches a path in the data directory, such as {data}/app.db, and captures "app.db".
DATA_PATH = re.compile(r"\{data\}/([\w./-]+)")
DATA_DIR = "{{sh pkg.svc_data_path}}"


def render_data_exports(data_entries: Sequence[DataPath]) -> list[str]:
    """Return shell lines that create the data directories and export their locations."""
    configurable = [entry for entry in data_entries if entry.variable]
    data_dirs = {entry.path for entry in configurable if entry.is_directory}
    parent_dirs = {posixpath.dirname(entry.path) for entry in configurable} - {""}
    directories = sorted(data_dirs | parent_dirs)
    lines = [render_mkdir(directories)] if directories else []
    lines += [f"export {entry.variable}={DATA_DIR}/{entry.path}" for entry in configurable]
    return lines


def render_mkdir(directories: Iterable[str]) -> str:
    """Return the command that creates the given subdirectories of the data directory."""
    paths = " ".join(f"{DATA_DIR}/{directory}" for directory in directories)
    return f"mkdir -p {paths}"


def render_setup(
    settings: list[Setting], data_entries: Sequence[DataPath], linked_files: tuple[str, ...] | None
) -> list[str]:
    """Return the lines with which all of a plan's scripts begin.

    If `linked_files` is None, the command runs in the code directory. Otherwise, it runs in the
    data directory, with a symlink to each application file in `linked_files`.
    """
    lines = ["cd {{sh pkg.path}}/app"]
    if linked_files is not None:
        lines = [
            f"cd {DATA_DIR}",
            *(
                f"ln -sfn {{{{sh pkg.path}}}}/app/{shlex.quote(path)} {shlex.quote(path)}"
                for path in linked_files
            ),
        ]
    lines += [f"export HOME={DATA_DIR}", *render_data_exports(data_entries)]
    for setting in settings:
        if setting.variable and setting.key != "port":
            # Leave the variable unset until the user configures a value.
            line = f"export {setting.variable}={{{{sh cfg.{setting.key}}}}}"
            lines.append(f"{{{{#if cfg.{setting.key}}}}}{line}{{{{/if}}}}")
    return lines


def render_script(start: StartCommand, settings: list[Setting], name: str) -> str:
    """Return a script that runs a command, with the port if `settings` have one."""
    lines = [
        f"export {setting.variable}={fill_placeholders(setting.value_template, name)}"
        for setting in settings
        if setting.variable and setting.key == "port"
    ]
    if data_paths := DATA_PATH.findall(start.command):
        # A path with an extension is assumed to be a file.
        directories = dict.fromkeys(
            posixpath.dirname(data_path) if posixpath.splitext(data_path)[1] else data_path
            for data_path in data_paths
        )
        lines.append(render_mkdir(directories))
    return "\n".join([*lines, insert_exec(fill_placeholders(start.command, name))])


def fill_placeholders(command: str, name: str) -> str:
    """Replace the placeholders in a command with their values or template expressions."""
    values = {
        "host": "{{sh cfg.host}}",
        "port": "{{sh cfg.port}}",
        "name": name,
        "prefix": "{{sh pkg.path}}",
        "data": DATA_DIR,
    }
    return PLACEHOLDER.sub(lambda match: values.get(match[1], "{"), command)


def format_command(command: str, name: str) -> str:
    """Format a command for display to the user."""
    values = {"host": "HOST", "port": "PORT", "name": name, "prefix": "PACKAGE", "data": "DATA"}
    return PLACEHOLDER.sub(lambda match: values.get(match[1], "{"), command)


def insert_exec(command: str) -> str:
    """Insert `exec` before the final command so that the program receives signals."""
    if (parts := split_last_command(command)) is None:
        return command
    before, last = parts
    # `exec` does not accept leading variable assignments, but `env` does.
    env = "env " if re.match(r"[A-Za-z_]+=", last) else ""
    return f"{before}exec {env}{last}"
