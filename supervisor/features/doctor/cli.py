"""The `stead doctor` command, which checks a host for problems and suggests fixes."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence

import click

from steadlib.cli import declare
from steadlib.cli.console import (
    GREEN,
    RED,
    YELLOW,
    colorize,
    get_output_width,
    say,
    show_json,
    show_lines,
)
from steadlib.cli.invocation import get_remote_host
from steadlib.cli.options import json_option, root_option
from steadlib.cli.text_layout import format_value, wrap
from steadlib.errors import EXIT_DIFFERS
from supervisor.base.finding import FindingLevel, HostFinding
from supervisor.cli.options import choose_root
from supervisor.client.sending import send
from supervisor.features.doctor.doctor_probes import collect_facts
from supervisor.features.doctor.messages import ExamineHost
from supervisor.features.doctor.rules import run_checks

# The line width when the output is not a terminal. It effectively disables wrapping.
UNLIMITED_WIDTH = 1 << 20


@declare.command(
    "doctor",
    "Check this host for problems, and show how to fix them",
    section=declare.Section.RUN,
    scope="host",
    needs_linux=True,
    synonyms="diagnose check",
)
@root_option
@click.option("-q", "--quiet", is_flag=True, help="Show problems only.")
@json_option
def doctor(root: str | None, quiet: bool, as_json: bool) -> int:
    """Check this host for problems and show how to fix them.

    The checks cover the clock, disk, resource limits, kernel, ports, keys, depot and supervisor.
    They do not change anything.

    The command exits with 12 if it finds an error, and with 0 otherwise, even if there are
    warnings.
    """
    return show_findings(collect_findings(root), quiet=quiet, as_json=as_json)


def collect_findings(root: str | None) -> Sequence[HostFinding]:
    """Check this host, or ask the supervisor selected by `--on` to check its own host."""
    if get_remote_host():
        return send(root, ExamineHost())
    return run_checks(collect_facts(choose_root(root), os.environ))


def show_findings(findings: Sequence[HostFinding], *, quiet: bool, as_json: bool) -> int:
    """Print the findings and return the exit code."""
    visible = [finding for finding in findings if not quiet or finding.level is not FindingLevel.OK]
    error_count = sum(finding.level is FindingLevel.BAD for finding in visible)
    if as_json:
        show_json(visible)
        return EXIT_DIFFERS if error_count else 0
    width = get_output_width(include_pipes=True)
    colours = {FindingLevel.OK: GREEN, FindingLevel.WARN: YELLOW, FindingLevel.BAD: RED}
    for finding in visible:
        level = colorize(f"{finding.level:<4}", colours[finding.level], sys.stdout)
        first_line, *other_lines = format_finding(finding, width)
        # The level replaces the first four spaces of the line's indentation.
        show_lines([f"{level}{first_line[4:]}", *other_lines])
    warnings = sum(finding.level is FindingLevel.WARN for finding in visible)
    say(
        f"{error_count} errors, {warnings} warnings"
        if error_count or warnings
        else "no problems found"
    )
    return EXIT_DIFFERS if error_count else 0


def format_finding(finding: HostFinding, width: int | None) -> list[str]:
    """Format a finding with its reason and fix.

    The fix is never wrapped, so that the user can copy it.
    """
    indent = " " * 6
    lines = wrap(
        f"{finding.check}: {format_value(finding.description)}",
        width or UNLIMITED_WIDTH,
        indent=indent,
        hang=indent,
    )
    if finding.impact:
        lines += wrap(
            f"why: {format_value(finding.impact)}",
            width or UNLIMITED_WIDTH,
            indent=indent,
            hang=indent + " " * len("why: "),
        )
    if finding.fix:
        lines = [*lines, f"{indent}fix: {format_value(finding.fix)}"]
    return lines
