"""Fill in the systemd unit templates in `supervisor/systemd/` for a host.

Their main settings are shown in docs/reference/installation.md and docs/reference/depot-server.md.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from depot.role_proof import AWS_STS
from steadlib.errors import UsageError

TEMPLATE_DIR: Final = Path(__file__).parent
PROGRAM_PLACEHOLDER: Final = "/opt/stead/bin/stead"
ENVIRONMENT_PLACEHOLDER: Final = (
    "Environment=STEAD_ROOT=/hab STEAD_DEPOT_URL=https://depot.example.org\n"
)
# SELinux labels everything below /hab `default_t`, which systemd may not execute. `env` is `bin_t`,
# so it runs as `unconfined_service_t`, which may. It replaces itself with the program, which is
# therefore still the unit's main process. Unlike a label, this survives upgrades and a relabel.
SELINUX_LAUNCHER: Final = "/usr/bin/env"
# `stead up` reads the program from the last line that starts with `ExecStart=`. It must see this
# line, and not the real one.
PROGRAM_SECTION: Final = """
# Only `stead up` reads this section. Add options to ExecStart in the [Service] section.
[X-Stead]
ExecStart="""
PROGRAM_SECTION_PATTERN: Final = re.compile(rf"{re.escape(PROGRAM_SECTION)}.*\n?")
# Characters before the program, such as `-` and `+`, change how systemd runs it.
EXEC_START_PATTERN: Final = re.compile(
    rf"(?m)^ExecStart ?= ?(?P<flags>[-+!:]*)(?:{SELINUX_LAUNCHER} (?=/))?(?P<program>\S+)"
)


def find_unit_root(unit_text: str) -> str:
    """Return the root directory that a unit sets, or "" if it sets none."""
    roots: list[str] = re.findall(r'(?m)^Environment=.*STEAD_ROOT="?([^\s"]+)', unit_text)
    roots += re.findall(r'(?m)^ExecStart ?=.* --root[ =]"?([^\s"]+)', unit_text)
    return roots[-1] if roots else ""


def find_unit_program(unit_text: str) -> str:
    """Return the program that a unit starts, or "" if it starts none."""
    matches = [*EXEC_START_PATTERN.finditer(PROGRAM_SECTION_PATTERN.sub("", unit_text))]
    return matches[-1]["program"] if matches else ""


def replace_program(unit_text: str, program: str) -> str:
    """Return a unit that starts `program` directly, with the same arguments as before."""
    unit_text = PROGRAM_SECTION_PATTERN.sub("", unit_text)
    return EXEC_START_PATTERN.sub(lambda match: f"ExecStart={match['flags']}{program}", unit_text)


def adapt_to_selinux(unit_text: str) -> str:
    """Return a unit whose program systemd can start under SELinux, whatever its label is."""
    if not (program := find_unit_program(unit_text)):
        return unit_text
    unit_text = PROGRAM_SECTION_PATTERN.sub("", unit_text)
    unit_text = EXEC_START_PATTERN.sub(
        rf"ExecStart = \g<flags>{SELINUX_LAUNCHER} \g<program>", unit_text
    )
    return f"{unit_text.rstrip()}\n{PROGRAM_SECTION}{program}\n"


def render_unit(
    *, depot: bool, program: str, root: str, url: str, token: str = "", options: Sequence[str] = ()
) -> str:
    """Return the text of the unit file for the supervisor or the depot.

    `options` are extra arguments for `stead sup run`. `token` must be empty or `aws-sts`, because
    unit files are world-readable.

    Raise UsageError if a value contains a character that systemd would treat as a separator, an
    expansion or the end of a line.
    """
    for label, value in (
        ("program", program),
        ("root", root),
        ("depot URL", url),
        *(("option", option) for option in options),
    ):
        if any(char.isspace() or char in "%\"'\\$" or not char.isprintable() for char in value):
            raise UsageError(
                f"{label} {value!r}",
                "contains a character that is special in systemd unit files",
                next="write the unit file manually",
            )
    assert token in ("", AWS_STS), "a secret token must not be written to a unit file"
    text = (TEMPLATE_DIR / ("stead-depot.service" if depot else "stead.service")).read_text()
    environment = f"Environment=STEAD_ROOT={root}"
    if url:
        environment += f" STEAD_DEPOT_URL={url}"
    if token:
        environment += f" STEAD_TOKEN={token}"
    command = " ".join(("stead sup run", *options))
    return (
        text.replace("stead sup run", command)
        .replace(PROGRAM_PLACEHOLDER, program)
        .replace(ENVIRONMENT_PLACEHOLDER, f"{environment}\n")
    )
