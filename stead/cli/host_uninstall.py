"""The `stead sup uninstall` command."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from hart.root import DEFAULT_ROOT
from stead.agent.lock import take_lock
from stead.agent.uninstall import find_installation, remove_stead
from stead.hosts.confirmation import confirm_plan
from stead.hosts.protocol import LOCK_PATH
from steadlib.cli import declare
from steadlib.cli.console import say, show_json
from steadlib.cli.options import json_option, root_option
from steadlib.errors import StorageError
from steadlib.listing import summarize_names
from supervisor.cli.host.sup import require_root_user
from supervisor.cli.options import choose_root
from supervisor.systemd.host_setup import SYSTEM


@declare.command(
    "sup uninstall",
    "Stop all services and remove Stead from this host",
    needs_linux=True,
    affects_others=True,
)
@click.option(
    "--purge", is_flag=True, help="Also delete all data, secrets, keys and local backups."
)
@root_option
@click.option("-y", "--yes", is_flag=True, help="Do not prompt for confirmation.")
@json_option
def uninstall(root: str | None, *, purge: bool, yes: bool, as_json: bool) -> None:
    """Stop all services, and delete the systemd unit, the packages and the caches.

    The data, logs, configuration and secrets of services, the keys and the backups are kept, unless
    you pass --purge. The options with which services were loaded are lost; `stead export` saves
    them. The command asks for confirmation.

    Example:  sudo stead sup uninstall --purge
    """
    require_root_user("stead sup uninstall")
    installation = find_installation(choose_root(root), SYSTEM)
    data = [*installation.data, *installation.backups]
    plan = ["stop and unload all services, and remove Stead with all packages"]
    confirm_plan([*plan, *(f"delete {path}" for path in data if purge)], yes=yes)
    if installation.root.path == DEFAULT_ROOT and Path(LOCK_PATH).exists():
        take_lock(LOCK_PATH, "stead sup uninstall", say)  # A deployment may be in progress.
    is_packaged = Path(sys.prefix).resolve().is_relative_to(installation.root.pkgs.resolve())
    if remaining := remove_stead(installation, purge=purge):
        raise StorageError(
            summarize_names(remaining),
            "could not be deleted; Stead skips mounts, and services or projects that are newer "
            "than the plan",
            next="unmount any file systems at these paths, then run this command again",
            remaining=remaining,
        )
    kept = [str(path) for path in (*data, *installation.foreign) if path.exists()]
    if as_json:
        show_json({"purged": purge, "kept": kept})
        return
    say("Stead is removed from this host")
    for path in kept:
        say(f"kept {path}")
    if not is_packaged:
        say(f"next: remove the program in {sys.prefix}, for example with pipx uninstall stead")
