"""The `stead plan pin` command."""

from __future__ import annotations

import os
import shlex
from collections import Counter
from pathlib import Path

import click
import msgspec

from builder.conda.core.environment import SUBDIRS
from builder.source.cache import choose_cache_dir
from builder.source.scheme import FetchContext
from builder.steps.pin import pin
from hart.target import Target
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_lines
from steadlib.cli.options import json_option, root_option
from steadlib.errors import EXIT_DIFFERS, UsageError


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
@click.option(
    "--all",
    "all_plans",
    is_flag=True,
    help="Update all plans below DIR to the newest builds within their locked series.",
)
@click.option(
    "--check",
    is_flag=True,
    help="With --all, change nothing, and exit with 12 if there are newer builds.",
)
@json_option
def plan_pin(
    context: Path,
    root: str | None,
    allow_private_sources: bool,
    targets: tuple[str, ...],
    all_plans: bool,
    check: bool,
    as_json: bool,
) -> int:
    """Add missing checksums to the plan in DIR and create a lock file if one is missing.

    This downloads the sources and writes their checksums into the plan, preserving comments and
    formatting. All later downloads are verified against these checksums, so run the command on a
    network that you trust. The lock file is created by the application's own package manager.

    The plan's conda-forge packages are updated to the newest versions that it accepts.

    With --all, only conda.lock files and the digests of images are updated. A plan that cannot be
    checked is listed as unchecked.

    \b
    Examples:
      stead plan pin web
      stead plan pin --all --check
    """
    cache = choose_cache_dir(root, os.environ)
    if check and not all_plans:
        raise UsageError("--check", "requires --all", next="stead plan pin --all --check")
    if all_plans:
        if targets:
            raise UsageError(
                "--target", "cannot be used with --all", next="omit it to update all locked targets"
            )
        fetch_context = FetchContext(
            plan_dir=context,
            cache=cache,
            environ=dict(os.environ),
            allow_private=allow_private_sources,
        )
        return _pin_all(fetch_context, check=check, as_json=as_json)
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
        return 0
    for name, sha256 in pinned.hashes.items():
        say(f"{name}: sha256 {sha256}")
    locks = [lock for lock in (pinned.lock, pinned.conda_lock) if lock]
    for lock in locks:
        say(f"wrote {lock}" if lock.exists() else f"removed {lock}, which the plan does not need")
    if not pinned.hashes and not locks:
        say(f"{pinned.plan or context}: all sources are pinned")
    return 0


def _pin_all(context: FetchContext, *, check: bool, as_json: bool) -> int:
    from builder.cli.plan_pin_all import update_plans  # py-rattler is slow to import.

    plans = []
    for plan in update_plans(context.plan_dir, context, should_write=not check):
        plans.append(plan)
        if not as_json:
            details = filter(None, (*plan.changes, plan.reason))
            show_lines([f"{plan.plan}: {plan.status}", *(f"  {text}" for text in details)])
    counts = Counter(plan.status for plan in plans)
    if as_json:
        show_json({"plans": msgspec.to_builtins(plans)})
    else:
        say(", ".join(f"{count} {status}" for status, count in sorted(counts.items())))
        directory = shlex.quote(str(context.plan_dir))
        if counts["outdated"]:
            say(f"next: stead plan pin --all {directory}")
        elif counts["updated"]:
            say(f"next: commit the changes, and run stead pkg build --all {directory}")
    if check and (counts["outdated"] or counts["held"]):
        return EXIT_DIFFERS
    return max(plan.exit_code for plan in plans)
