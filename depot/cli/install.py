"""The `stead pkg install` command, which takes the same arguments as Habitat's.

Packages are installed one at a time, so if one fails, the earlier ones stay installed. The
installation logic is in `depot/client/install.py`.

The code for depots, hooks and links is imported on demand, because loading it takes longer than
installing a small file.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import click

from depot.client.command_options import (
    create_depot_client,
    depot_options,
    hook_timeout_option,
    option_or_env,
    resolve_target,
)
from depot.client.local_install import InstallReport, install_local
from hart.archive.workers import keep_freed_memory
from hart.ident import Ident
from hart.installed.ownership import open_downloads
from hart.installed.tree import InstalledPackage, InstalledTree, install_hooks_due
from hart.keys.cache import KeyCache
from hart.root import Root
from steadlib.cli import declare, invocation
from steadlib.cli.console import say, show_json, warn
from steadlib.cli.options import cache_options, json_option
from steadlib.errors import NotFoundError
from steadlib.linux.account import can_switch_user

DEFAULT_CHANNEL = "stable"


@declare.command(
    "pkg install",
    "Install a package and its dependencies",
    synonyms="add get update upgrade",
    top_level_synonyms="install add get",
)
@click.argument("packages", nargs=-1, required=True, metavar="IDENT|FILE...")
@click.option(
    "-c",
    "--channel",
    metavar="CHANNEL",
    help="Channel to install from [default: STEAD_CHANNEL, HAB_BLDR_CHANNEL or stable].",
)
@depot_options
@cache_options
@click.option(
    "-b", "--binlink", is_flag=True, help="Link the package's programs into --binlink-dir."
)
@click.option(
    "--binlink-dir",
    metavar="DIR",
    help="Directory for the links [default: STEAD_BINLINK_DIR, HAB_BINLINK_DIR or /bin].",
)
@click.option(
    "-f",
    "--force",
    is_flag=True,
    help="With --binlink, replace existing links that point to other targets.",
)
@click.option("--ignore-install-hook", is_flag=True, help="Do not run install hooks.")
@hook_timeout_option
@click.option(
    "--own-user",
    is_flag=True,
    help="Run install hooks as the current user instead of the package's user.",
)
@click.option(
    "--ignore-local",
    is_flag=True,
    help="Install the channel's release even if a newer one is installed.",
)
@click.option(
    "--offline",
    is_flag=True,
    help="Use only installed packages and the artifact cache; do not contact a depot.",
)
@click.option(
    "--evidence",
    is_flag=True,
    help=(
        "Also download the attestations of the installed packages (see `stead pkg attestations "
        "show IDENT`)."
    ),
)
@click.option(
    "--fetch-keys",
    is_flag=True,
    help="Download missing signing keys from the depot and trust them on first use.",
)
@json_option
def install(
    packages: tuple[str, ...],
    root: str | None,
    cache_key_path: str | None,
    *,
    as_json: bool,
    **options: Any,
) -> None:
    """Install packages and their dependencies.

    Each argument is a package IDENT or the path of a .hart FILE.
    """
    keep_freed_memory()  # This malloc setting speeds up unpacking.
    tree = InstalledTree(Root.choose(root, os.environ))
    keys = KeyCache.choose(tree.root, os.environ, cache_key_path)
    channel = (
        option_or_env(options["channel"], "STEAD_CHANNEL", "HAB_BLDR_CHANNEL") or DEFAULT_CHANNEL
    )
    sources = [_parse_package_argument(argument) for argument in packages]
    depot = None  # The client is created on first use.

    rows = []
    for source in sources:
        report = None
        if isinstance(source, Path):
            # This returns None if the file's signing key or one of its dependencies is missing.
            report = install_local(tree, keys, source, target=resolve_target(None), warn=warn)
        trusted_keys: list[dict[str, str]] = []
        if report is None:
            import asyncio

            from depot.cli.remote_install import install_with_dependencies

            if depot is None and not options["offline"]:
                depot = create_depot_client(options["url"], options["auth"])
            report, reporter = asyncio.run(
                install_with_dependencies(
                    depot,
                    tree,
                    keys,
                    source,
                    channel=channel,
                    ignore_local=options["ignore_local"],
                    fetch_keys=options["fetch_keys"],
                )
            )
            trusted_keys = reporter.newly_trusted_keys
        open_downloads(tree).disown(report.package.ident)
        hooks = _run_install_hooks(report.package, tree, options)
        _print_report(report, hooks)
        if options["evidence"] and not options["offline"]:
            from depot.cli.remote_install import fetch_attestations

            fetch_attestations(
                depot or create_depot_client(options["url"], options["auth"]), tree, report.package
            )
        linked: list[dict[str, str]] = []
        if options["binlink"]:
            linked = _link(report.package, options["binlink_dir"], force=options["force"])
        rows.append(_build_json_row(report, trusted_keys, hooks, linked))
        if next_command := suggest_next_command(report.package, tree.root):
            say(f"next: {next_command}")
    if as_json:
        show_json(rows)


def _run_install_hooks(
    package: InstalledPackage, tree: InstalledTree, options: dict[str, Any]
) -> list[Ident]:
    """Run the pending install hooks of a package and its dependencies.

    Return the idents of the packages whose hooks ran.
    """
    if options["ignore_install_hook"] or not any(map(install_hooks_due, tree.closure(package))):
        return []
    from depot.client.install_hook import run_pending_hooks

    switch_user = can_switch_user() and not options["own_user"]
    return run_pending_hooks(
        package,
        tree,
        environ=os.environ,
        switch_user=switch_user,
        timeout_s=options["hook_timeout"],
    )


def _build_json_row(
    report: InstallReport,
    trusted_keys: list[dict[str, str]],
    hooks: list[Ident],
    links: list[dict[str, str]],
) -> dict[str, object]:
    return {
        "package": str(report.package.ident),
        "path": str(report.package.path),
        "because": report.choice.reason,  # The reason why this release was chosen.
        "new": [str(ident) for ident in report.new],  # The newly installed packages.
        "keys_trusted": trusted_keys,
        "hooks_run": [str(ident) for ident in hooks],
        "links": links,
    }


def _link(package: InstalledPackage, directory: str | None, *, force: bool) -> list[dict[str, str]]:
    from depot.cli.binlink import choose_link_directory, link_programs

    return link_programs(
        package, choose_link_directory(directory), force=force, option="--binlink-dir"
    )


def _parse_package_argument(text: str) -> Ident | Path:
    """Interpret an argument as a path if the file exists, and as an ident otherwise.

    Raise NotFoundError if the argument ends in .hart but is not a file.
    """
    path = Path(text)
    if path.is_file():
        return path
    if path.suffix == ".hart":
        raise NotFoundError(
            text, "no such file", next="to install from a depot: stead pkg install ORIGIN/NAME"
        )
    return Ident.parse(text)


def suggest_next_command(package: InstalledPackage, root: Root) -> str:
    """Return the command that starts an installed service.

    Return an empty string if the package is not a service, or if the installation is part of
    another command that takes the next step itself.
    """
    if not package.metadata.is_service or invocation.get_invocation().is_nested:
        return ""
    is_loaded = (root.sup / "specs" / f"{package.ident.name}.spec").exists()
    force_option = " --force" if is_loaded else ""
    return f"stead svc load {package.ident.family}{force_option}"


def _print_report(report: InstallReport, hooks: list[Ident]) -> None:
    for ident in hooks:
        say(f"install hook of {ident} succeeded")
    ident = report.package.ident
    dependency_count = len(report.new) - 1
    if not report.new:
        say(f"{ident} is already installed")
    elif dependency_count == 0:
        say(f"{ident} is installed")
    else:
        noun = "dependencies" if dependency_count > 1 else "dependency"
        say(f"{ident} is installed, with {dependency_count} {noun}")
