"""The `stead plan pin` command."""

from __future__ import annotations

import os
from pathlib import Path

import click

from builder.conda.core.environment import SUBDIRS
from builder.steps.pin import pin
from hart.root import Root
from hart.target import Target
from steadlib.cli import declare
from steadlib.cli.console import say, show_json
from steadlib.cli.options import json_option, root_option


@declare.command("plan pin", "Add missing checksums and lock files, and update conda.lock")
@click.argument("context", metavar="[DIR]", default=".", type=click.Path(path_type=Path))
@root_option
@click.option(
    "--allow-private-sources",
    is_flag=True,
    help="Allow downloading sources from private network addresses.",
)
@click.option(
    "--target",
    "targets",
    type=click.Choice([str(target) for target in SUBDIRS]),
    multiple=True,
    help="Lock the conda-forge packages for this platform too. Can be repeated.",
)
@json_option
def plan_pin(
    context: Path,
    root: str | None,
    allow_private_sources: bool,
    targets: tuple[str, ...],
    as_json: bool,
) -> None:
    """Add missing checksums to the plan in DIR and create a lock file if one is missing.

    This downloads the sources and writes their checksums into the plan, preserving comments and
    formatting. All later downloads are verified against these checksums, so run the command on a
    network that you trust. The lock file is created by the application's own package manager.

    The plan's conda-forge packages are updated to the newest versions that it accepts.
    """
    cache = Root.choose(root, os.environ).sources
    pinned = pin(
        context,
        cache=cache,
        environ=dict(os.environ),
        allow_private=allow_private_sources,
        say=say,
        targets=[Target(target) for target in targets],
    )
    if as_json:
        show_json(
            {
                "hashes": pinned.hashes,
                "plan": str(pinned.plan) if pinned.plan else None,
                "lock": str(pinned.lock) if pinned.lock else None,
                "conda_lock": str(pinned.conda_lock) if pinned.conda_lock else None,
            }
        )
        return
    for name, sha256 in pinned.hashes.items():
        say(f"{name}: sha256 {sha256}")
    locks = [lock for lock in (pinned.lock, pinned.conda_lock) if lock]
    for lock in locks:
        say(f"wrote {lock}" if lock.exists() else f"removed {lock}, which the plan does not need")
    if not pinned.hashes and not locks:
        say(f"{pinned.plan or context}: all sources are pinned")
