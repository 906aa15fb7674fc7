"""The `stead pipeline show` command, which tracks releases from build to deployment."""

from __future__ import annotations

import asyncio
import os

import click

from depot.messages import PipelineRelease
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from steadlib.cli import declare
from steadlib.cli.console import show_json, show_rows, warn
from steadlib.cli.options import json_option, root_option
from steadlib.errors import NotFoundError, SteadError, with_next
from steadlib.limits import PIPELINE_RELEASES, PIPELINE_RELEASES_MAX
from supervisor.cli.options import choose_root
from supervisor.client.sending import send
from supervisor.features.pipeline.core import pipeline
from supervisor.features.pipeline.messages import ListRunningReleases, RunningRelease
from supervisor.service.depot.depot_access import Depots


@declare.command(
    "pipeline show",
    "Show the progress of a package's releases from build to deployment",
    scope="ring",
    synonyms="status list ls get info describe releases",
)
@click.argument("package", metavar="ORIGIN/NAME")
@click.option(
    "-l",
    "--limit",
    type=click.IntRange(1, PIPELINE_RELEASES_MAX),
    default=PIPELINE_RELEASES,
    show_default=True,
    help="Number of recent releases to show. Older releases are shown only if they are running.",
)
@click.option(
    "-u",
    "--url",
    metavar="URL",
    help="Depot URL [default: STEAD_DEPOT_URL]. Private packages require STEAD_TOKEN.",
)
@root_option
@json_option
def show(package: str, limit: int, url: str | None, root: str | None, *, as_json: bool) -> None:
    """Show the progress of a package's latest releases from build to deployment.

    For each release, show whether it was built, tested and approved, which channels contain it, and
    which hosts run it. The hosts are taken from the ring of the local supervisor, or of the host
    selected with `stead --on`.
    """
    family = Ident.parse(package).family  # ORIGIN/NAME, without version and release.
    errors_by_source: dict[str, str] = {}  # Maps each data source that failed to its error message.
    published: list[PipelineRelease] = []
    services: list[RunningRelease] = []
    errors: list[SteadError] = []
    try:
        published = asyncio.run(fetch_depot_releases(family, url, root, limit))
    except SteadError as error:
        errors.append(error)
        errors_by_source["depot"] = with_next(error)
    try:
        services = send(root, ListRunningReleases(package=str(family))).rows
    except SteadError as error:
        errors.append(error)
        errors_by_source["hosts"] = with_next(error)
    if len(errors) == 2:  # Both data sources failed.
        warn(errors_by_source["hosts"])
        raise errors[0]
    rows = pipeline.merge_releases(published, services)
    if not rows and not errors:
        raise NotFoundError(
            f"package {family}",
            "is not in the depot and is not running on any host",
            next=f"stead pkg search {family.name}",
        )
    if as_json:
        show_json({"package": str(family), "releases": rows, "missing": errors_by_source})
        return
    for source, text in errors_by_source.items():
        warn(f"no data from the {source}: {text}")
    columns = ("release", "built", "by", "tests", "channels", "runs on")
    columns_by_source = {"depot": ("by", "tests", "channels"), "hosts": ("runs on",)}
    visible_columns = [
        column
        for column in columns
        if not any(column in columns_by_source[source] for source in errors_by_source)
    ]
    show_rows(
        [pipeline.format_release_row(row) for row in rows],
        visible_columns,
        as_json=False,
        empty_message=f"no host runs {family}",
    )


async def fetch_depot_releases(
    package: Ident, url: str | None, root: str | None, limit: int
) -> list[PipelineRelease]:
    stead_root = choose_root(root)
    depots = Depots(
        InstalledTree(stead_root), KeyCache.choose(stead_root, os.environ), os.environ, switch=False
    )
    return await depots.fetch_pipeline(url, package, limit=limit)
