"""The value of `--env`, which chooses a fleet file and one of its environments for a command.

The value is `NAME`, `FILE` or `FILE:NAME`. The defaults are fleet.toml and production. Once a
command has a selector, every command that its output suggests gets the same one, so that advice
for staging never reaches production. For example, after `--env staging`, the *hint*
`stead why web` is printed as `stead --env staging why web`.
"""

from __future__ import annotations

import os
import re
import shlex
from pathlib import Path
from typing import Final, NamedTuple

import click

from stead.environments import ENVIRONMENT_VARIABLE, FLEET_FILE, PRODUCTION
from stead.project_location import find_project_path
from steadlib.advice import HINT
from steadlib.cli.console import hint_rewriters
from steadlib.errors import UsageError

SELECTOR_HELP: Final = (
    "Environment to use, such as staging, or another fleet file with an optional environment "
    f"[default: STEAD_ENV, or production in {FLEET_FILE}]."
)
DEFAULT_APPLY: Final = re.compile(rf"\bstead apply {re.escape(FLEET_FILE)}\b")

selector_option = click.option(
    "-e",
    "--env",
    "selector",
    default="",
    envvar=ENVIRONMENT_VARIABLE,
    metavar="NAME|FILE[:NAME]",
    help=SELECTOR_HELP,
)


class Selector(NamedTuple):
    """A fleet file and an environment. `is_explicit` is false if the user has chosen neither."""

    file: str = FLEET_FILE
    environment: str = PRODUCTION
    is_explicit: bool = False
    names_file: bool = False

    @classmethod
    def parse(cls, text: str) -> Selector:
        if not text:
            return cls()
        file, colon, environment = text.rpartition(":")
        if colon and file and environment:
            return cls(file, environment, is_explicit=True, names_file=True)
        if text.endswith(".toml") or "/" in text:
            return cls(text, is_explicit=True, names_file=True)
        return cls(environment=text, is_explicit=True)

    def __str__(self) -> str:
        # Beside a project file, a bare name would select the project's environment.
        if self.file == FLEET_FILE and not has_project():
            return self.environment
        return self.file if self.environment == PRODUCTION else f"{self.file}:{self.environment}"

    def with_file(self, file: str) -> Selector:
        """Return the selector for a command that also has a file as its argument."""
        if self.names_file and os.path.abspath(file) != os.path.abspath(self.file):  # noqa: PTH100
            raise UsageError(
                f"--env {self}", f"names another file than {file}", next="name only one file"
            )
        if os.path.normpath(file) == FLEET_FILE:
            return self._replace(file=FLEET_FILE)
        return self._replace(file=file, is_explicit=True, names_file=True)

    def rewrite_hints(self, text: str) -> str:
        """Add `--env` to each suggested command, in place of the file of a `stead apply`."""
        if "stead " not in text:
            return text
        text = DEFAULT_APPLY.sub("stead apply", text)
        text = text.replace(f"stead apply {self.file}", "stead apply")
        return HINT.sub(self._extend_hint, text)

    def _extend_hint(self, hint: re.Match[str]) -> str:
        if hint_rewriters.is_local is not None and hint_rewriters.is_local(hint["words"]):
            return hint[0]  # This command does not reach a fleet, so it stays as it is.
        return f"stead --env {shlex.quote(str(self))} "


def has_project() -> bool:
    """Return whether the current directory belongs to a project."""
    return find_project_path(Path.cwd()) is not None


def repeat_in_hints(selector: Selector, *, has_raw_output: bool = False) -> None:
    """Add the selector to all later hints. `has_raw_output` protects data such as a log."""
    is_needed = selector.file != "-" and (selector.is_explicit or has_project())
    # The console passes all output through these functions. `str` leaves it unchanged.
    hint_rewriters.messages = selector.rewrite_hints if is_needed else str
    hint_rewriters.data = str if has_raw_output else hint_rewriters.messages
