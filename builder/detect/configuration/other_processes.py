"""Detect the additional processes that run from the same package as the main process.

A process is added to the plan only if the package built for the main process contains its program.
A process whose name contains a frequency, such as "daily", becomes a scheduled job. A process that
users start manually, such as a console, gets zero instances.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from pathlib import PurePosixPath
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from builder.detect.application import Application, Detected, Finding, StartCommand
from builder.detect.configuration.toml_text import quote_lines, quote_string, render_entries
from builder.detect.docker_and_procfile import compose_roles, declared
from hart.runtime.processes import PROCESS_NAME
from steadlib.errors import SteadError

SCHEDULES: Final = {  # Maps a word in a job's name to a cron schedule and its description.
    "hourly": ("@hourly", "hourly"),
    "nightly": ("0 3 * * *", "daily at 03:00 UTC"),
    "daily": ("@daily", "daily at 00:00 UTC"),
    "weekly": ("@weekly", "weekly"),
    "monthly": ("@monthly", "monthly"),
}
# Matches the name of a process that users start manually, such as "console" or "db-migrate".
MANUAL_PROCESS_NAME: Final = re.compile(
    r"(?i)(?:^|[_-])(?:console|shell|repl|rake|manage|test|tests|migrate|migration|migrations|seed|setup|debug|dev)(?:$|[_-])"
)
UWSGI_CONFIG_FILE: Final = re.compile(r"(?:.*/)?[\w.-]*uwsgi[\w.-]*\.ini")
# Matches a conditional block of a uWSGI configuration, such as `if-env = NAME` ... `endif`.
IF_BLOCK: Final = re.compile(r"^[ \t]*if-.*?^[ \t]*endif\b", re.MULTILINE | re.DOTALL)
# Matches uWSGI's `attach-daemon = COMMAND` and captures the command.
ATTACH_DAEMON: Final = re.compile(r"^[ \t]*attach-daemon[ \t]*=[ \t]*(\S.*?)[ \t]*$", re.MULTILINE)
# The start command of a compiled application: the one binary that its package contains.
COMPILED_PROGRAM: Final = "{prefix}/bin/{name}"


class OtherProcess(Struct, frozen=True, kw_only=True):
    """An additional process or scheduled job of the application.

    `cron` is the schedule of a job. If `is_manual` is true, the process has no instances until the
    user requests one.
    """

    name: str
    start: StartCommand
    cron: str = ""
    schedule_text: str = ""
    guessed: bool = False
    is_manual: bool = False

    def to_finding(self, command: str) -> Finding:
        key = f"[process.{self.name}]"
        if self.cron:
            message = f"runs {self.name} {self.schedule_text} with {command}"
            key += " cron"
        elif self.is_manual:
            message = f"does not start {self.name} automatically"
            key += " instances"
        else:
            message = f"also runs {self.name} with {command}"
        return Finding(what=message, file=self.start.file, key=key, guessed=self.guessed)

    def render_table(self, script: str, bound: Container[str]) -> list[str]:
        """Return the lines of the [process.NAME] table in the plan."""
        lines = ["", f"[process.{self.name}]"]
        if self.cron:
            lines.append(f"cron = {quote_string(self.cron)}")
        elif self.is_manual:
            lines.append("instances = 0")
        lines.append(f"run = {quote_lines(script.splitlines())}")
        own = {name: text for name, text in self.start.variables.items() if name not in bound}
        return lines + render_entries({"connections": own} if own else {})


def find_other_processes(
    application: Application, main: Detected, detect: Callable[[Application], Detected | None]
) -> Iterator[OtherProcess]:
    """Yield the additional processes that can run from the main process's package.

    `detect` is called for each process to determine how it is built and started.
    """
    # A plan for one selected process, or for a package without a service, has no other processes.
    if application.process or main.start is None:
        return
    commands = declared.read_processes(application)
    file = "Procfile"
    main_name = declared.select_process(application)
    commands_by_file: dict[str, Mapping[str, str]] = {}
    on_demand: frozenset[str] = frozenset()
    variables: dict[str, dict[str, str]] = {}
    if not commands:  # Without a Procfile, the Compose file or uWSGI may declare processes.
        roles = compose_roles.assign_roles(application)
        commands_by_file = {
            application.compose.path: {
                service.name: declared.convert_to_shell(application, service)
                for service in roles.processes
            },
            **find_uwsgi_daemons(application),
        }
        on_demand = roles.on_demand
        variables = {
            service.name: declared.select_own_variables(service, roles.main)
            for service in roles.processes
        }
    if declaring_file := next((name for name, entries in commands_by_file.items() if entries), ""):
        file = declaring_file
        main_name = "web"
        main_command = next(declared.read_image_commands(application), main.start.command)
        commands = {main_name: main_command, **commands_by_file[file]}
        application = replace(application, process_commands=commands)
    for name, command in commands.items():
        if (
            name in {"release", main_name}
            or name in application.planned_processes
            or not PROCESS_NAME.fullmatch(name)
        ):
            continue
        start = detect_process_start(replace(application, process=name), main, detect)
        if start is None or (
            COMPILED_PROGRAM in start.command
            and get_program_name(command) != get_program_name(commands.get(main_name, ""))
        ):
            continue  # This process needs a different binary from the one that is built.
        start = replace(start, file=file, variables=variables.get(name, {}))
        if name in on_demand:
            yield OtherProcess(name=name, start=start, is_manual=True)
        else:
            yield classify_by_name(name, start)
    yield from find_scheduled_jobs(application, commands)


def classify_by_name(name: str, start: StartCommand) -> OtherProcess:
    """Guess from a process's name whether it is a scheduled job, a manual task or a worker."""
    frequency = next((word for word in SCHEDULES if word in name.lower()), "")
    cron, schedule_text = SCHEDULES.get(frequency, ("", ""))
    is_manual = not cron and MANUAL_PROCESS_NAME.search(name) is not None
    return OtherProcess(
        name=name,
        start=start,
        cron=cron,
        schedule_text=schedule_text,
        guessed=bool(cron) or is_manual,
        is_manual=is_manual,
    )


def detect_process_start(
    application: Application, main: Detected, detect: Callable[[Application], Detected | None]
) -> StartCommand | None:
    """Return the selected process's start command, or None if it needs a different build."""
    try:
        detected = detect(application)
    except SteadError:  # The error only matters if the process gets its own plan.
        return None
    if detected is None or (detected.build, detected.install) != (main.build, main.install):
        return None
    if detected.file != main.file or main.runtime not in {"", detected.runtime}:
        return None  # The package lacks the interpreter.
    # A command that no file declares is the detector's guess for the main process.
    return detected.start if detected.start and detected.start.file else None


def find_uwsgi_daemons(application: Application) -> dict[str, dict[str, str]]:
    """Return the daemons that uWSGI would attach, as {file: {name: command}}.

    Daemons that are conditional on a variable are ignored.
    """
    daemons: dict[str, dict[str, str]] = {}
    for path in filter(UWSGI_CONFIG_FILE.fullmatch, application.files):
        unconditional_text = IF_BLOCK.sub("", application.text(path))
        commands = ATTACH_DAEMON.findall(unconditional_text)
        daemons[path] = dict(map(parse_attached_daemon, commands))
    return daemons


def parse_attached_daemon(command: str) -> tuple[str, str]:
    """Return the name and the command of a daemon that uWSGI would attach.

    The name is the first word after the script. Python scripts are prefixed with the interpreter,
    which they need here.
    """
    command = re.sub(r"^(?:\./)?([\w/-]+\.py)\b", r"python3 \1", command)
    words = [word for word in command.split() if PROCESS_NAME.fullmatch(word)]
    names = (word for word in words if word not in {"python", "python3"})
    return next(names, get_program_name(command)), command


def get_program_name(command: str) -> str:
    return PurePosixPath(command.removeprefix("exec ").split()[0]).name if command.split() else ""


def find_scheduled_jobs(
    application: Application, used_names: Iterable[str]
) -> Iterator[OtherProcess]:
    """Yield the jobs in the `cron` list of app.json, a format used by Dokku and others."""
    try:
        rows: Any = json.loads(application.text("app.json") or "{}").get("cron", [])
    except SteadError, ValueError, AttributeError:
        return
    names = set(used_names)
    if not isinstance(rows, list):
        return
    for row in rows:
        if not isinstance(row, dict):
            continue
        command = row.get("command")
        schedule = row.get("schedule")
        if isinstance(command, str) and isinstance(schedule, str) and command.strip():
            number = 1
            while f"job-{number}" in names:
                number += 1
            name = f"job-{number}"
            names.add(name)
            start = StartCommand(
                command=declared.strip_shell_wrapper(
                    declared.validate_command(command, "app.json")
                ),
                file="app.json",
            )
            yield OtherProcess(
                name=name,
                start=start,
                cron=schedule,
                schedule_text=f"on the schedule {schedule} (UTC)",
            )
