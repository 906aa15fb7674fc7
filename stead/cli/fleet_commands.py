"""Decide whether a command is meant for a fleet, and which one `--env` selects.

stead/cli/fleet/routing.py then directs the command's requests to that fleet.
"""

from collections.abc import Mapping, Sequence
from itertools import takewhile
from typing import Final, NamedTuple

from stead.cli.index import VERBS, load
from stead.environments import DEPOT_VARIABLES, TARGET_VARIABLES

# These commands of the depot's client also work without a depot, or name their own.
LOCAL_COMMANDS: Final = ("depot ", "pkg install", "pkg info")
# Beside a fleet file, these commands of projects stand for those of fleets.
EVERYDAY_COMMANDS: Final = {
    "status": "fleet status --check",
    "host remove": "fleet remove-host",
    **{name: f"fleet {name}" for name in ("logs", "run", "releases", "rollback", "open", "down")},
    **{name: f"fleet {name}" for name in ("backup", "restore", "maintenance", "password")},
    **{f"deployer {name}": f"fleet deployer {name}" for name in ("list", "remove")},
    **{
        f"database {name}": f"fleet database {name}"
        for name in ("shell", "dump", "import", "tunnel")
    },
}
SITE_COMMANDS: Final = ("maintenance", "password")
# Beside stead.toml, these do so too, once the fleet has taken the project over.
HANDED_OVER_COMMANDS: Final = ("backup", "status", *SITE_COMMANDS)
# The output of these commands is data, in which nothing may be rewritten as a hint.
RAW_OUTPUT_COMMANDS: Final = (
    *("aws ", "config ", "export", "file ", "metrics", "origin ", "pkg "),
    *("ring key", "ring records", "ring snapshot", "sup token", "svc exec", "svc logs"),
)


class CommandLine(NamedTuple):
    """A command line in parts. `path` is empty if it names no command."""

    host: str  # The value of `--on`.
    path: str  # The command's name, such as `svc logs`.
    arguments: Sequence[str]

    @classmethod
    def parse(cls, args: Sequence[str]) -> CommandLine:
        """Split a command line. An `--env` before the command becomes its first argument."""
        leading: dict[str, str] = {}
        while args and (name := args[0].partition("=")[0]) in ("--on", "--env", "-e"):
            has_value = "=" in args[0]
            if not has_value and len(args) == 1:
                break
            leading["--on" if name == "--on" else "--env"] = (
                args[0].partition("=")[2] if has_value else args[1]
            )
            args = args[1 if has_value else 2 :]
        path = next((path for n in (3, 2, 1) if (path := " ".join(args[:n])) in VERBS), "")
        selector = [f"--env={leading['--env']}"] if "--env" in leading and path else []
        return cls(leading.get("--on", ""), path, [*selector, *args[len(path.split()) :]])

    def to_args(self) -> list[str]:
        return [*(["--on", self.host] if self.host else []), *self.path.split(), *self.arguments]

    @property
    def options(self) -> set[str]:
        return {
            arg.partition("=")[0] if arg.startswith("--") else arg[:2]
            for arg in takewhile("--".__ne__, self.arguments)
        }

    @property
    def has_own_selector(self) -> bool:
        """Whether the command itself has the option `--env`."""
        return any("--env" in parameter.opts for parameter in load(self.path).params)

    def split_selector(self) -> tuple[CommandLine, str]:
        """Return the line without `--env`, and its value. Another program's arguments stay."""
        arguments = list(self.arguments)
        is_forwarding = not load(self.path).context_settings.get("allow_interspersed_args", True)
        for index, arg in enumerate(takewhile("--".__ne__, arguments)):
            if arg.startswith("--env="):
                return self._replace(arguments=arguments[:index] + arguments[index + 1 :]), arg[6:]
            if arg in ("--env", "-e") and arguments[index + 1 :]:
                rest = arguments[:index] + arguments[index + 2 :]
                return self._replace(arguments=rest), arguments[index + 1]
            if is_forwarding and not arg.startswith("-") and arguments[index - 1] != "--host":
                break
        return self, ""

    def to_fleet_command(self) -> CommandLine:
        """Return the fleet's counterpart of an everyday command."""
        line = CommandLine.parse(EVERYDAY_COMMANDS[self.path].split())
        return CommandLine(self.host, line.path, [*line.arguments, *self.arguments])


def find_scope(
    line: CommandLine, environ: Mapping[str, str], *, has_local_supervisor: bool, is_explicit: bool
) -> str:
    """Return "ring", "host" or "depot" if a command needs that part of the fleet, or else "".

    An option that names a destination takes precedence over the fleet. A variable or a local
    supervisor does too, unless the user has explicitly selected the fleet.
    """
    options = line.options
    if scope := VERBS[line.path].get("scope", ""):
        is_named = "--root" in options or "://" in line.host
        is_ambient = has_local_supervisor or any(map(environ.get, TARGET_VARIABLES))
    else:
        scope = "depot" if needs_depot(line.path, options) else ""
        is_named = bool(options & {"-u", "--url"})
        is_ambient = any(map(environ.get, DEPOT_VARIABLES))
    return "" if is_named or (is_ambient and not is_explicit) else scope


def is_local_command(words: str) -> bool:
    """Return whether the words start with no command, or one that acts only on this machine."""
    line = CommandLine.parse(words.split())
    if not line.path:
        return True
    if line.path.startswith("aws ") or VERBS[line.path].get("scope"):
        return False
    return not (needs_depot(line.path, {"--running"}) or line.has_own_selector)


def needs_depot(path: str, options: set[str]) -> bool:
    if path == "pkg audit":
        return "--running" in options
    if not VERBS[path]["target"].startswith("depot.") or path.startswith(LOCAL_COMMANDS):
        return False
    return any(parameter.name == "url" for parameter in load(path).params)
