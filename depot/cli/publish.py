"""Commands that upload and search for packages in a depot.

The names and arguments match Habitat's.

A command's extra keyword arguments are the options that select the depot, `--url` and `--auth`.

An origin can sign the list of releases in a channel, so that hosts need not trust the depot. After
a command has changed such a channel, `sign_channel_change` signs the new list.
"""

from __future__ import annotations

import os
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import click

from depot.cli.promotion import warn_if_not_newest
from depot.cli.release import show_releases
from depot.client import lifecycle
from depot.client.api import Depot
from depot.client.command_options import create_depot_client, depot_options, run_with_depot
from depot.client.signed_channels.signer import sign_channel_change
from depot.client.upload import (
    Event,
    EvidenceSkipped,
    FormatSkipped,
    KeyUploaded,
    Published,
    Publisher,
    Sending,
)
from hart.cli.keys import key_cache
from hart.root import Root
from steadlib.cli import declare
from steadlib.cli.console import get_output_width, progress_bar, say, show_json, show_rows, warn
from steadlib.cli.options import cache_options, json_option

SEARCH_LIMIT = 50  # The default number of results, which matches Habitat's client.


@declare.command(
    "pkg upload", "Publish artifacts to a depot", affects_others=True, synonyms="push publish"
)
@click.argument(
    "files", nargs=-1, required=True, type=click.Path(path_type=Path), metavar="FILE..."
)
@click.option(
    "-c",
    "--channel",
    metavar="CHANNEL",
    help="Also promote to CHANNEL, which is created if missing. Every upload is added to unstable.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Upload even if the depot already has the package, to repair a damaged copy.",
)
@depot_options
@cache_options
@json_option
def upload(
    files: tuple[Path, ...],
    channel: str | None,
    root: str | None,
    cache_key_path: str | None,
    *,
    force: bool,
    as_json: bool,
    **at: Any,
) -> None:
    """Publish artifacts to a depot.

    The origin's public key and any missing dependencies are uploaded first. A package that was
    built in both Habitat's and Stead's format is uploaded in both formats.
    """
    keys = key_cache(root, cache_key_path)
    search_dirs = [Root.choose(root, os.environ).artifacts]
    depot = create_depot_client(**at)

    async def publish_files(depot: Depot) -> list[Published]:
        with ExitStack() as stack:
            publisher = Publisher(
                depot,
                keys,
                search_dirs,
                channel=channel,
                force=force,
                watch=UploadOutput(stack, depot.url),
            )
            results = [published for file in files for published in await publisher.publish(file)]
        for result in results:
            if result.channel is not None:
                await sign_channel_change(
                    depot,
                    keys,
                    result.uploaded.ident,
                    result.channel,
                    result.uploaded.target,
                    is_in_channel=True,
                    warn=warn,
                )
        # If several releases of a package were uploaded, only one of them can be the newest.
        idents = {result.uploaded.ident for result in results}
        for result in results:
            if result.channel is not None:
                await warn_if_not_newest(
                    depot, result.uploaded.ident, result.channel, result.uploaded.target, idents
                )
        return results

    published = run_with_depot(depot, publish_files)
    if as_json:
        show_json(
            [
                {
                    "package": str(entry.uploaded.ident),
                    "target": entry.uploaded.target,
                    "checksum": entry.uploaded.checksum,
                    "new": entry.uploaded.new,
                    "channels": sorted({"unstable", entry.channel or "unstable"}),
                    "formats": entry.formats,
                    "in_channel": None if channel is None else entry.channel is not None,
                }
                for entry in published
            ]
        )


class UploadOutput:
    """A callback that prints the progress of an upload to stderr."""

    def __init__(self, stack: ExitStack, url: str) -> None:
        self.url = url
        self._bar: Any = None
        self._bars = ExitStack()
        stack.enter_context(self._bars)

    def __call__(self, event: Event) -> None:
        match event:
            case KeyUploaded(key=key):
                say(f"uploaded public key {key}")
            case Sending(ident=ident, done=done, total=total):
                if self._bar is None:
                    self._bar = self._bars.enter_context(progress_bar(f"uploading {ident.family}"))
                self._bar(done, total)
            case FormatSkipped(ident=ident):
                say(
                    f"{ident}: uploaded in Habitat's package format only, because this depot does "
                    "not support Stead's format"
                )
            case EvidenceSkipped(ident=ident):
                say(f"{ident}: skipped the attestations, because this depot does not support them")
            case Published(
                uploaded=uploaded,
                channel=channel,
                formats=formats,
                evidence=has_new_attestations,
                waits=pending_reason,
            ):
                self._bars.close()
                self._bar = None
                if uploaded.new:
                    outcome = "published"
                elif has_new_attestations:
                    outcome = "already published; added new attestations"
                else:
                    outcome = "already published"
                message = f"{uploaded.ident}: {outcome} at {self.url}"
                if len(formats) > 1:
                    message += " in both formats"
                if channel:
                    message += f", in channel {channel}"
                elif pending_reason:
                    message += f"; {pending_reason}"
                say(message)


@declare.command("pkg search", "Find packages in a depot", synonyms="find lookup")
@click.argument("term")
@click.option(
    "-l",
    "--limit",
    type=click.IntRange(min=1),
    default=SEARCH_LIMIT,
    show_default=True,
    help="Maximum number of results.",
)
@click.option(
    "-r",
    "--releases",
    is_flag=True,
    help="List all releases of the matching packages, with their channels and targets.",
)
@depot_options
@json_option
def search(
    term: str, limit: int, url: str | None, auth: str | None, *, releases: bool, as_json: bool
) -> None:
    """Search a depot for packages by a word in their origin or name.

    The results include the newest release of each package.
    """
    empty = f"no package matches {term!r}"
    depot = create_depot_client(url, auth)
    # Request one extra result to find out whether there are more than `limit`.
    if releases:
        rows = run_with_depot(depot, lambda depot: lifecycle.search(depot, term, limit=limit + 1))
        show_releases(rows[:limit], as_json=as_json, empty=empty)
        count = len(rows)
    else:
        packages = run_with_depot(depot, lambda depot: lifecycle.find(depot, term, limit=limit + 1))
        # When a program reads the output, print only one name per line.
        columns = ("package",) if get_output_width() is None else ("package", "newest")
        show_rows(packages[:limit], columns, as_json=as_json, empty_message=empty)
        count = len(packages)
    if count > limit:
        say(f"more packages match; to see them, use --limit {limit * 10}")
