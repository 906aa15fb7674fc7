"""The `stead pkg download` command, which takes the same arguments as Habitat's.

`depot/client/download_closure.py` selects the packages and defines the directory layout.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import click

from depot.cli.install import DEFAULT_CHANNEL
from depot.cli.remote_install import InstallReporter
from depot.client.api import Depot
from depot.client.command_options import (
    create_depot_client,
    depot_options,
    option_or_env,
    resolve_target,
    run_with_depot,
)
from depot.client.download_closure import (
    PackageSelection,
    download_with_dependencies,
    parse_package_list,
)
from depot.client.local_install import Candidate
from hart.cli.keys import key_cache
from hart.ident import Ident
from hart.root import Root
from steadlib.cli import declare
from steadlib.cli.console import show_outcome
from steadlib.cli.options import cache_options, json_option
from steadlib.errors import NotFoundError, UsageError
from steadlib.files import read_optional
from steadlib.limits import TOML_MAX


@declare.command(
    "pkg download", "Download packages with their dependencies and keys, without installing them"
)
@click.argument("idents", nargs=-1, metavar="[IDENT]...")
@click.option(
    "-c",
    "--channel",
    metavar="CHANNEL",
    help="Channel to download from [default: STEAD_CHANNEL, HAB_BLDR_CHANNEL or stable].",
)
@click.option(
    "--download-directory",
    metavar="DIR",
    help="Directory for artifacts/, keys/ and channels/ [default: ROOT/cache].",
)
@click.option(
    "-t",
    "--target",
    metavar="TARGET",
    help="Platform of the packages [default: this host's platform].",
)
@click.option(
    "--file",
    "lists",
    multiple=True,
    metavar="FILE",
    help="Read IDENTs from FILE: one per line, or TOML. Repeatable.",
)
@click.option(
    "--ignore-missing-seeds", is_flag=True, help="Skip packages that are not in the channel."
)
@click.option(
    "--format",
    "format_",
    type=click.Choice(["habitat", "stead"]),
    default="habitat",
    show_default=True,
    help=(
        "Package format to download if the depot has both. The stead format installs faster, but "
        "Habitat cannot read it."
    ),
)
@click.option(
    "--fetch-keys",
    is_flag=True,
    help=(
        "Trust missing signing keys on first use. Applies when DIR contains this host's key cache."
    ),
)
@click.option(
    "--verify",
    is_flag=True,
    help="Ignored; accepted for compatibility with Habitat. Artifacts are always verified.",
)
@depot_options
@cache_options
@json_option
def download(
    idents: tuple[str, ...],
    root: str | None,
    cache_key_path: str | None,
    *,
    verify: bool,
    as_json: bool,
    **options: Any,
) -> None:
    """Download packages with their dependencies and signing keys, without installing them.

    To install them on a host that has no access to a depot, run:

    \b
        stead origin key import < DIR/keys/ORIGIN-REVISION.pub
        stead pkg install --offline DIR/artifacts/FILE.hart
    """
    directory = options["download_directory"]
    download_dir = (
        Path(directory).absolute() if directory else Root.choose(root, os.environ).path / "cache"
    )
    channel = (
        option_or_env(options["channel"], "STEAD_CHANNEL", "HAB_BLDR_CHANNEL") or DEFAULT_CHANNEL
    )
    selections = _parse_selections(
        idents, options["lists"], channel=channel, target=resolve_target(options["target"])
    )
    if not any(selection.idents for selection in selections):
        raise UsageError(
            "stead pkg download",
            "no package was specified",
            next="stead pkg download ORIGIN/NAME, or --file FILE",
        )
    trusted_keys = key_cache(root, cache_key_path)

    async def download_all(depot: Depot) -> dict[tuple[Ident, str], Candidate]:
        """Return the verified artifacts, keyed by ident and target."""
        depot.reads_stead = options["format_"] == "stead"
        candidates: dict[tuple[Ident, str], Candidate] = {}
        with InstallReporter() as reporter:
            for selection in selections:
                collected = await download_with_dependencies(
                    depot,
                    selection,
                    download_dir,
                    trusted_keys,
                    on_event=reporter,
                    fetch_keys=options["fetch_keys"],
                    skip_missing=options["ignore_missing_seeds"],
                    accepted_states_dir=Root.choose(root, os.environ).channels,
                )
                candidates |= {
                    (ident, selection.target): candidate for ident, candidate in collected.items()
                }
        return candidates

    files = run_with_depot(create_depot_client(options["url"], options["auth"]), download_all)
    count_phrase = "1 package is" if len(files) == 1 else f"{len(files)} packages are"
    show_outcome(
        [
            {"package": str(ident), "target": target, "path": str(artifact.path)}
            for (ident, target), artifact in files.items()
        ],
        f"{count_phrase} in {download_dir / 'artifacts'}; the signing keys are in "
        f"{download_dir / 'keys'}",
        as_json=as_json,
    )


def _parse_selections(
    idents: tuple[str, ...], list_files: tuple[str, ...], *, channel: str, target: str
) -> list[PackageSelection]:
    selections = [
        PackageSelection(idents=tuple(map(Ident.parse, idents)), channel=channel, target=target)
    ]
    for name in list_files:
        data = read_optional(Path(name), limit=TOML_MAX)
        if data is None:
            raise NotFoundError(name, "no such file", next="check the path")
        selections += parse_package_list(data, name, channel=channel, target=target)
    return selections
