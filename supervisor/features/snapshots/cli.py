"""The `stead ring snapshot save` and `stead ring snapshot restore` commands."""

from __future__ import annotations

from pathlib import Path

import click

from steadlib.cli import declare
from steadlib.cli.console import show_outcome, warn
from steadlib.cli.options import json_option, root_option
from steadlib.errors import EXIT_DIFFERS
from steadlib.listing import summarize_names
from supervisor.client.sending import send
from supervisor.features.snapshots.messages import RestoreSnapshot, SaveSnapshot


@declare.command("ring snapshot save", "Save the state of all groups to an encrypted file")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@root_option
@json_option
def save(file: Path, root: str | None, *, as_json: bool) -> int:
    """Save the configuration, files, desired releases, quarantine and secrets of all groups.

    The file is encrypted with the ring's key. The exit code is 12 if a secret is missing because
    this host cannot read it.

    Example:  stead ring snapshot save prod.snapshot
    """
    result = send(root, SaveSnapshot(path=str(file.absolute())))
    groups = summarize_names(result.groups) if result.groups else "a ring without groups"
    text = (
        f"saved {groups} to {file}; to restore it, you need the ring key: "
        f"stead ring key export {result.ring}"
    )
    show_outcome(result, text, as_json=as_json)
    if missing := result.missing_secrets:
        warn(
            f"this host cannot read {summarize_names(missing)}; "
            "to add these secrets, save to the same file on a host that can"
        )
    return EXIT_DIFFERS if missing else 0


@declare.command("ring snapshot restore", "Restore a snapshot after losing all hosts")
@click.argument(
    "file", required=False, type=click.Path(path_type=Path, exists=True, dir_okay=False)
)
@click.option(
    "--force", is_flag=True, help="Restore even if hosts that --join lists have not responded."
)
@root_option
@json_option
def restore(file: Path | None, root: str | None, *, force: bool, as_json: bool) -> int:
    """Restore a snapshot after all hosts of a ring have been lost.

    Run this command on the first new host, before you load any services. State in the ring that is
    newer than the snapshot is kept. The exit code is 12 if this host cannot read a secret.

    Without FILE, restore the object in the supervisor's --ring-snapshot option.

    Example:  stead ring snapshot restore prod.snapshot
    """
    result = send(root, RestoreSnapshot(path=str(file.absolute()) if file else "", force=force))
    text = "nothing was restored: the ring has the same or newer state"
    if result.records or result.secrets:
        groups = summarize_names(result.groups) if result.groups else "the ring"
        text = f"restored {groups} from {file or 'the ring snapshot'}"
    show_outcome(result, text, as_json=as_json)
    if unpermitted := result.unpermitted_secrets:
        warn(
            f"this host needs a permit to restore {summarize_names(unpermitted)}; next: "
            f"stead ring permit {unpermitted[0].partition('/')[0]}, then repeat the restore"
        )
    if missing := [name for name in result.missing_secrets if name not in unpermitted]:
        warn(
            f"the snapshot has no current value of {summarize_names(missing)}; next: "
            "stead config apply --secret GROUP KEY --for HOST"
        )
    return EXIT_DIFFERS if result.missing_secrets else 0
