"""The `stead pkg` commands that list and manage published releases.

To yank a release is to withdraw it without deleting it. Yanks and deprecations are stored in the
depot as notices.

A command's extra keyword arguments are the options that select the depot, `--url` and `--auth`.
The `sign_*` functions update the signed release lists of the channels that a change affects.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import click

from depot.client import lifecycle
from depot.client.advice import apply_or_approve
from depot.client.api import Depot
from depot.client.command_options import (
    apply_change,
    create_depot_client,
    depot_options,
    resolve_target,
    run_with_depot,
)
from depot.client.signed_channels.signer import (
    sign_release_removal,
    sign_release_restore,
    sign_visibility_change,
)
from depot.client.targets import find_targets
from depot.server.access import parse_expiry_s
from hart.cli.keys import key_cache
from hart.ident import Ident
from steadlib.cli import declare
from steadlib.cli.console import say, show_outcome, show_rows, warn
from steadlib.cli.options import json_option
from steadlib.errors import FormatError, NotFoundError, UsageError

DEFAULT_LIMIT = 50
COLUMNS = ("package", "channels", "platforms", "yanked")

_limit_option = click.option(
    "-l",
    "--limit",
    type=click.IntRange(min=1),
    default=DEFAULT_LIMIT,
    show_default=True,
    help="Maximum number of releases.",
)
_undo_option = click.option("--undo", is_flag=True, help="Undo an earlier use of this command.")


def show_releases(rows: list[lifecycle.ListedRelease], *, as_json: bool, empty: str) -> None:
    """Print a table of releases, with a "yanked" column only if one of them is yanked."""
    columns = COLUMNS if any(row.yanked for row in rows) else COLUMNS[:-1]
    show_rows(rows, columns, as_json=as_json, empty_message=empty)


@declare.command("pkg releases", "List the releases of a package in a depot", synonyms="versions")
@click.argument("ident", metavar="ORIGIN/NAME[/VERSION]")
@_limit_option
@depot_options
@json_option
def releases(ident: str, limit: int, *, as_json: bool, **at: Any) -> None:
    """List a package's releases in a depot, newest first, with their channels and targets."""
    package = Ident.parse(ident)
    depot = create_depot_client(**at)
    rows, total = run_with_depot(
        depot, lambda depot: lifecycle.releases(depot, package, limit=limit)
    )
    if not rows:
        raise NotFoundError(
            f"package {package}",
            f"not found at {depot.url}, or you do not have access to it",
            next=f"stead pkg search {package.name}",
        )
    show_releases(rows, as_json=as_json, empty="")
    if total > len(rows):
        say(f"{total - len(rows)} more not shown; to see them, use --limit {total}")


@declare.command("pkg visibility", "Make a package private or public", affects_others=True)
@click.argument("ident", metavar="IDENT|ORIGIN")
@click.argument("visibility", type=click.Choice(["public", "private"]))
@depot_options
@json_option
def visibility(ident: str, visibility: str, *, as_json: bool, **at: Any) -> None:
    """Make a package private or public.

    A private package is visible only to the members of its origin.

    Pass ORIGIN/NAME to change all existing and future releases of a package, or
    ORIGIN/NAME/VERSION/RELEASE to change a single release. Pass ORIGIN to set the default for the
    origin's new packages.
    """
    if "/" not in ident:
        result = {"origin": ident, "default_package_visibility": visibility}
        message = f"new packages of {ident} will be {visibility}"
        apply_change(
            lambda depot: lifecycle.set_default_visibility(depot, ident, visibility),
            message,
            result,
            at,
            as_json=as_json,
        )
        return
    package = Ident.parse(ident)
    if package.version is not None and not package.is_full:
        raise FormatError(
            f"package {package}",
            "has a version but no release",
            next="use ORIGIN/NAME or ORIGIN/NAME/VERSION/RELEASE",
        )

    async def change_visibility(depot: Depot) -> None:
        await lifecycle.set_visibility(depot, package, visibility)
        keys = key_cache(root=None, cache_key_path=None)
        await sign_visibility_change(depot, keys, package, warn, private=visibility == "private")

    apply_change(
        change_visibility,
        f"{package} is {visibility}",
        {"package": str(package), "visibility": visibility},
        at,
        as_json=as_json,
    )


@declare.command(
    "pkg yank", "Prevent hosts from selecting a published release", affects_others=True
)
@click.argument("ident", metavar="IDENT")
@click.option(
    "-r",
    "--reason",
    default="",
    metavar="TEXT",
    help="Reason to show to users who still install the release.",
)
@_undo_option
@depot_options
@json_option
def yank(ident: str, reason: str, *, undo: bool, as_json: bool, **at: Any) -> None:
    """Prevent hosts from selecting the release IDENT (ORIGIN/NAME/VERSION/RELEASE).

    Every channel falls back to the previous release. Packages that depend on this exact release can
    still install it.
    """
    release = Ident.parse_full(ident)
    keys = key_cache(root=None, cache_key_path=None)

    async def change_yank_status(depot: Depot) -> str:
        """Return a message if restoring the release needs more approvals, and "" otherwise."""
        if not undo:
            await lifecycle.add_notice(depot, release, reason)
            await sign_release_removal(depot, keys, release, warn)
        elif outstanding_approvals := await apply_or_approve(
            lifecycle.remove_notice(depot, release)
        ):
            return f"{release}: {outstanding_approvals} (stead pkg yank {release} --undo)"
        else:
            await sign_release_restore(depot, keys, release, warn)
        return ""

    pending_reason = run_with_depot(create_depot_client(**at), change_yank_status)
    status = "is no longer yanked" if undo else "is yanked"
    show_outcome(
        {"package": str(release), "yanked": not undo or bool(pending_reason)},
        pending_reason or f"{release} {status}",
        as_json=as_json,
    )


@declare.command("pkg deprecate", "Mark a package as deprecated", affects_others=True)
@click.argument("ident", metavar="ORIGIN/NAME")
@click.argument("successor", required=False, metavar="[SUCCESSOR]")
@click.option(
    "-r",
    "--reason",
    default="",
    metavar="TEXT",
    help="Reason to show to users who install the package.",
)
@_undo_option
@depot_options
@json_option
def deprecate(
    ident: str, successor: str | None, reason: str, *, undo: bool, as_json: bool, **at: Any
) -> None:
    """Mark a package as deprecated, optionally in favor of SUCCESSOR (ORIGIN/NAME).

    The package keeps working, but everyone who installs it sees a notice.
    """
    package = Ident.parse(ident)
    successor_ident = Ident.parse(successor) if successor else None
    if package.version is not None:
        raise UsageError(
            f"package {package}",
            "only a whole package can be deprecated, not a single version",
            next=f"stead pkg deprecate {package.family}",
        )
    result = {
        "package": str(package),
        "deprecated": not undo,
        "successor": None if successor_ident is None or undo else str(successor_ident),
    }
    if undo:
        apply_change(
            lambda depot: lifecycle.remove_notice(depot, package),
            f"{package} is no longer deprecated",
            result,
            at,
            as_json=as_json,
        )
    else:
        message = f"{package} is deprecated"
        if successor_ident:
            message += f" in favor of {successor_ident}"
        apply_change(
            lambda depot: lifecycle.add_notice(depot, package, reason, successor_ident),
            message,
            result,
            at,
            as_json=as_json,
        )


@declare.command("pkg delete", "Delete a release from a depot", affects_others=True)
@click.argument("ident", metavar="IDENT")
@click.argument("target", required=False)
@click.option(
    "--running",
    is_flag=True,
    help=(
        "Delete the release even if hosts are running it, for example because it contains a secret."
    ),
)
@depot_options
@json_option
def delete(ident: str, target: str | None, *, running: bool, as_json: bool, **at: Any) -> None:
    """Delete the release IDENT (ORIGIN/NAME/VERSION/RELEASE) from a depot.

    Only the package for TARGET (default: this host's target) is deleted. The command names the
    targets that remain.

    The depot refuses if the release is in the stable channel, is running on a host (see `stead pkg
    where`) or is a dependency of another package. After the deletion, only an identical file can be
    published under the same ident.
    """
    release = Ident.parse(ident)
    target_name = resolve_target(target)
    if not release.is_full:
        advice = (
            f"stead pkg releases {release.family}; to remove it from this host: "
            f"stead pkg uninstall {release}"
        )
        raise FormatError(
            f"package {release}",
            "is not a fully qualified identifier (ORIGIN/NAME/VERSION/RELEASE)",
            next=advice,
        )

    async def delete_release(depot: Depot) -> None:
        await lifecycle.delete(depot, release, target_name, running=running)
        keys = key_cache(root=None, cache_key_path=None)
        await sign_release_removal(depot, keys, release, warn, target=target_name)
        for remaining in await find_targets(depot, release):
            warn(
                f"{release} is still published for {remaining}; to delete it too: "
                f"stead pkg delete {release} {remaining}"
            )

    result = {"package": str(release), "target": target_name, "deleted": True}
    apply_change(
        delete_release, f"deleted {release} for {target_name}", result, at, as_json=as_json
    )


def _format_timestamp(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


@declare.command(
    "pkg where",
    "Show the hosts that run a release or a third-party component",
    synonyms="hosts running runs used-by",
)
@click.argument("ident", metavar="IDENT|COMPONENT")
@depot_options
@json_option
def where(ident: str, *, as_json: bool, **at: Any) -> int:
    """Show the hosts that run IDENT (ORIGIN/NAME[/VERSION[/RELEASE]]).

    The list includes hosts that run a release with IDENT as a runtime dependency.

    A COMPONENT is [TYPE:]NAME[RANGE], such as 'openssl<3.5.1' or 'pypi:django>=5,<5.2.2'. It is
    also found inside images and lock files. The exit code is 12 until none is left.

    The data comes from rings whose supervisors were started with --report-releases. You see only
    the hosts that run releases from your own origins.
    """
    if (
        "/" not in ident
        or ident[0] == "@"
        or ":" in ident.split("/", maxsplit=1)[0]
        or {*"<=>"} & {*ident}
    ):
        from depot.client.inventory import search_component  # Other commands need no SBOMs.

        return search_component(create_depot_client(**at), ident, as_json=as_json)
    package = Ident.parse(ident)
    depot = create_depot_client(**at)
    usage = run_with_depot(depot, lambda depot: lifecycle.find_running(depot, package))
    # "needs" lists the idents that match IDENT among a running release and its dependencies.
    rows = [
        {
            "host": host,
            "ring": release.ring or None,
            "package": release.package,
            "needs": release.needs,
            "since": _format_timestamp(since) if since else None,
            "reported_at": release.reported_at,
        }
        for release in usage.releases
        for host, since in release.hosts.items()
    ]
    origins = ", ".join(usage.origins)
    if usage.reported:
        empty = (
            f"no reporting host runs {package} or a release that depends on it (searched origins: "
            f"{origins})"
        )
    else:
        empty = (
            f"no ring reports its running releases of {origins} to {depot.url}; "
            "to enable reporting, run on the ring's hosts: stead sup run --report-releases"
        )
    show_rows(
        rows, ("host", "ring", "package", "needs", "since"), as_json=as_json, empty_message=empty
    )
    return 0


@declare.command("pkg prune", "Delete the old, unused releases of an origin", affects_others=True)
@click.argument("origin", metavar="ORIGIN")
@click.option(
    "--keep",
    type=click.IntRange(min=1),
    default=10,
    show_default=True,
    help="Number of newest releases to keep for each package.",
)
@click.option(
    "--older-than",
    metavar="TIME",
    default="90d",
    show_default=True,
    help="Delete only releases older than TIME, such as 12h, 30d or 1y.",
)
@click.option("--dry-run", is_flag=True, help="Only list what would be deleted.")
@depot_options
@json_option
def prune(
    origin: str, keep: int, older_than: str, *, dry_run: bool, as_json: bool, **at: Any
) -> None:
    """Delete the old, unused releases of ORIGIN.

    A release is kept if it is in any channel other than unstable, is running on a host (see `stead
    pkg where`) or is a dependency of a remaining package. The files of deleted releases are removed
    a day later.
    """
    from rich.filesize import decimal

    age_s = parse_expiry_s(older_than)
    pruned = run_with_depot(
        create_depot_client(**at),
        lambda depot: lifecycle.prune(depot, origin, keep=keep, age_s=age_s, dry_run=dry_run),
    )
    show_rows(
        pruned.releases,
        ("package", "target", "size"),
        as_json=as_json,
        empty_message=f"{origin} has no releases to delete",
    )
    if pruned.releases:
        count = len(pruned.releases)
        noun, past_verb = ("release", "was") if count == 1 else ("releases", "were")
        verb = "would be" if dry_run else past_verb
        say(f"{count} {noun} ({decimal(pruned.size)}) {verb} deleted")
