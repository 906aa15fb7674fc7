"""The `stead pkg binlink` command, which takes the same arguments as Habitat's.

The links are created by `depot/client/binlink.py`.
"""

from __future__ import annotations

import os
from pathlib import Path

import click

from depot.client.binlink import DEFAULT_DIR, LinkState
from depot.client.binlink import binlink as create_links
from depot.client.command_options import option_or_env
from hart.ident import Ident
from hart.installed.ownership import open_downloads
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.root import Root
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, warn
from steadlib.cli.options import json_option, root_option
from steadlib.errors import ConflictError, StorageError


@declare.command("pkg binlink", "Link an installed package's programs into a directory on PATH")
@click.argument("ident")
@click.argument("binary", required=False)
@click.option(
    "-d",
    "--dest",
    metavar="DIR",
    help=f"Directory for the links [default: STEAD_BINLINK_DIR, HAB_BINLINK_DIR or {DEFAULT_DIR}].",
)
@click.option(
    "-f", "--force", is_flag=True, help="Replace existing links that point to other targets."
)
@root_option
@json_option
def binlink(
    ident: str,
    binary: str | None,
    dest: str | None,
    root: str | None,
    *,
    force: bool,
    as_json: bool,
) -> None:
    """Link the programs of the installed package IDENT into a directory on PATH.

    If BINARY is given, only that program is linked.
    """
    tree = InstalledTree(Root.choose(root, os.environ))
    package = tree.get(Ident.parse(ident))
    open_downloads(tree).disown(package.ident)
    links = link_programs(
        package, choose_link_directory(dest), force=force, program=binary, option="--dest"
    )
    if as_json:
        show_json(links)
    if blocked := [link["path"] for link in links if link["state"] == LinkState.FILE_EXISTS]:
        raise ConflictError(
            ", ".join(blocked),
            "a file already exists at this path, so no link was created",
            next="choose another directory with --dest DIR",
        )


def choose_link_directory(directory: str | None) -> Path:
    return Path(
        option_or_env(directory, "STEAD_BINLINK_DIR", "HAB_BINLINK_DIR") or DEFAULT_DIR
    ).absolute()


def link_programs(
    package: InstalledPackage,
    directory: Path,
    *,
    force: bool,
    option: str,
    program: str | None = None,
) -> list[dict[str, str]]:
    """Create the links, report them on stderr and return the rows for `--json`.

    `option` names the command-line option that selects the directory, for use in error messages.
    """
    try:
        links = create_links(package, directory, force=force, program=program)
    except StorageError as error:
        if isinstance(error.__cause__, PermissionError):
            error.next = f"run the command as root, or choose another directory with {option} DIR"
        raise
    for result in links:
        show = say if result.state in (LinkState.CREATED, LinkState.UNCHANGED) else warn
        show(f"{result.path} → {result.target}: {result.state}")
    return [
        {"path": str(entry.path), "target": str(entry.target), "state": entry.state.value}
        for entry in links
    ]
