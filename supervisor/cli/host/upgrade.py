"""The `stead sup upgrade` command."""

from __future__ import annotations

import asyncio
import os
import sys
from pathlib import Path

import click

from hart.root import DEFAULT_ROOT, Root
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, warn
from steadlib.cli.options import json_option, root_option
from steadlib.cli.sections import seconds_option
from steadlib.linux.program import run_program
from supervisor.cli.options import choose_root
from supervisor.client.upgrade import switch_version
from supervisor.holder.upgrade import HOLDER_CHECK_S
from supervisor.systemd.host_setup import SYSTEM, SystemPaths
from supervisor.systemd.systemd_unit import find_unit_program, find_unit_root


def is_unit_outdated(root: Root, version: str, system: SystemPaths) -> bool:
    """Return whether systemd would start another version on this root after a reboot."""
    try:
        text = system.unit.read_text(errors="replace")
    except OSError:
        return False
    if Path(find_unit_root(text) or DEFAULT_ROOT) != root.path:
        return False
    result = run_program([find_unit_program(text), "--version"], timeout_s=HOLDER_CHECK_S)
    return result.ok and version not in result.text


@declare.command(
    "sup upgrade",
    "Switch to another version of Stead without stopping services",
    needs_linux=True,
    synonyms="update replace",
)
@root_option
@click.option(
    "--python",
    metavar="PATH",
    help="Python interpreter of the version to switch to [default: this command's interpreter].",
)
@seconds_option(
    "--wait",
    "wait_s",
    "Wait up to SECONDS for the new supervisor to take over [default: 60].",
    is_local=True,
)
@json_option
def upgrade(root: str | None, python: str | None, wait_s: float | None, as_json: bool) -> None:
    """Upgrade the running supervisor and its holder process to this version of Stead.

    Services keep running during the upgrade.

    \b
    Install the new version first, as described under Upgrade in docs/reference/installation.md.
    To roll back, see Downgrade on the same page.
    """
    # Do not resolve symlinks, because the interpreter of a virtual environment is a symlink.
    program = os.path.abspath(python or sys.executable)  # noqa: PTH100
    change = asyncio.run(
        switch_version(choose_root(root), program, wait_s=60.0 if wait_s is None else wait_s)
    )
    if is_unit_outdated(choose_root(root), change.new_version, SYSTEM):
        warn(
            f"after a reboot, {SYSTEM.unit} starts another version, which may refuse this host's "
            f"state and run no services; next: run stead sup install from {change.new_version}"
        )
    if as_json:
        show_json(change.to_json_fields())
    else:
        for line in change.describe():
            say(line)
