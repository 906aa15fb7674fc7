"""The `stead pkg uninstall` command, which takes the same arguments as Habitat's.

As in Habitat, a package stays installed if its uninstall hook fails, because its files are needed
to undo the effects of the install hook. `hart/installed/garbage.py` decides which packages to
remove.
"""

from __future__ import annotations

import os
from typing import Any

import click

from depot.cli.binlink import choose_link_directory
from depot.client.binlink import remove_links
from depot.client.command_options import hook_timeout_option
from depot.client.install_hook import run_uninstall_hook
from hart.ident import Ident
from hart.installed.added_files import summarize_files
from hart.installed.garbage import Kept
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.root import Root
from steadlib.cli import declare
from steadlib.cli.console import say, show_rows
from steadlib.cli.options import json_option, root_option
from steadlib.errors import ServiceError
from steadlib.linux.account import can_switch_user


@declare.command(
    "pkg uninstall",
    "Remove an installed package and its unused dependencies",
    synonyms="remove rm del erase purge clean",
    top_level_synonyms="uninstall remove rm delete",
)
@click.argument("ident", nargs=-1, required=True, metavar="IDENT...")
@click.option("-d", "--dryrun", is_flag=True, help="Only show what would be removed.")
@click.option("--no-deps", is_flag=True, help="Keep the package's dependencies.")
@click.option("--exclude", multiple=True, metavar="IDENT", help="Keep this package. Repeatable.")
@click.option(
    "--keep-latest",
    type=click.IntRange(min=0),
    metavar="N",
    help="Remove all releases of IDENT except the newest N.",
)
@click.option(
    "--delete-added",
    is_flag=True,
    help="Also delete files that were added after installation, such as databases.",
)
@click.option("--ignore-uninstall-hook", is_flag=True, help="Do not run uninstall hooks.")
@hook_timeout_option
@click.option(
    "--own-user",
    is_flag=True,
    help="Run uninstall hooks as the current user instead of the package's user.",
)
@root_option
@json_option
def uninstall(
    ident: tuple[str, ...], root: str | None, *, dryrun: bool, as_json: bool, **options: Any
) -> None:
    """Remove the newest installed release of each IDENT and its unused dependencies.

    If a program has added files to a release's directory, the release is kept and the files are
    listed. Use --delete-added to remove the release together with those files.

    The uninstall hook runs before the last release of a package is removed. If the hook fails, that
    release is kept.
    """
    tree = InstalledTree(Root.choose(root, os.environ))
    first_ident, *other_idents = map(Ident.parse, ident)
    switch_user = can_switch_user() and not options["own_user"]
    installed_before = {package.ident for package in tree.list()}

    def run_hook(package: InstalledPackage) -> None:
        hook_result = run_uninstall_hook(
            package,
            tree,
            environ=os.environ,
            switch_user=switch_user,
            timeout_s=options["hook_timeout"],
        )
        if hook_result is not None:
            say(f"uninstall hook of {package.ident} succeeded")

    try:
        result = tree.uninstall(
            first_ident,
            also=other_idents,
            dry_run=dryrun,
            exclude=[Ident.parse(text) for text in options["exclude"]],
            keep_latest=options["keep_latest"],
            no_deps=options["no_deps"],
            delete_added=options["delete_added"],
            # `farewell` is called before the last release of a package is removed.
            farewell=None if options["ignore_uninstall_hook"] else run_hook,
        )
    except ServiceError:
        # A hook failed, so report the packages that had already been removed by then.
        installed_now = {package.ident for package in tree.list()}
        for removed_ident in sorted(installed_before - installed_now, key=str):
            say(f"removed {removed_ident}")
        raise
    for kept_package in result.kept:
        say(_describe_kept_package(kept_package))
    if not dryrun:
        for link in remove_links(
            choose_link_directory(None),
            [tree.root.package(removed_package) for removed_package in result.packages],
        ):
            say(f"removed the link {link}")
    state = "would be removed" if dryrun else "removed"
    rows = [{"ident": str(removed_package), "state": state} for removed_package in result.packages]
    empty = f"nothing to remove; next: stead pkg list {ident[0]}"
    show_rows(rows, ["state", "ident"], as_json=as_json, empty_message=empty)


def _describe_kept_package(kept_package: Kept) -> str:
    message = f"kept {kept_package.ident}: {kept_package.why}"
    if kept_package.needed_by:
        message += f" by {', '.join(map(str, kept_package.needed_by))}"
    if kept_package.files:
        message += (
            f": {summarize_files(kept_package.files)}; to delete these files too, use "
            "--delete-added"
        )
    return message
