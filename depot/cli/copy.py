"""The `stead depot copy` command, which copies packages directly or through a file.

Notices are copied along with the packages. A notice reports that a release was yanked (withdrawn).
"""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import click

from depot.cli.install import DEFAULT_CHANNEL
from depot.cli.publish import UploadOutput
from depot.cli.remote_install import InstallReporter
from depot.client import copying, transfer_file
from depot.client.api import Depot
from depot.client.artifacts import Downloaded, Downloading, Noticed
from depot.client.command_options import option_or_env, resolve_target
from depot.client.install import Event
from depot.client.targets import find_targets
from depot.client.transfer_file import Transfer
from hart.cli.keys import choose_origin, key_cache
from hart.ident import Ident
from hart.keys.cache import KeyCache, SecretSigningKey
from hart.root import Root
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, warn
from steadlib.cli.options import cache_options, json_option
from steadlib.errors import NotFoundError, TrustError, UsageError
from steadlib.files import fsync_dir, translate_os_errors


class FetchResult(NamedTuple):
    """The packages obtained from the source of a copy.

    `refused` lists the releases that were skipped because hosts would refuse to install them.
    `demoted_at_source` lists the releases that the source has removed from the channel but the
    destination has not.
    """

    transfer: Transfer
    refused: Sequence[str] = ()
    demoted_at_source: Sequence[Ident] = ()


@declare.command("depot copy", "Copy packages between depots, directly or through a file")
@click.argument("source", metavar="FROM")
@click.argument("target", metavar="TO")
@click.argument("packages", nargs=-1, metavar="[PACKAGE|ORIGIN]...")
@click.option(
    "-c",
    "--channel",
    metavar="CHANNEL",
    help="Channel to copy from [default: STEAD_CHANNEL, HAB_BLDR_CHANNEL or stable].",
)
@click.option(
    "-t",
    "--platform",
    metavar="TARGET",
    help="Platform of the packages [default: this host's platform].",
)
@click.option(
    "--origin", metavar="ORIGIN", help="Origin whose key signs the file [default: STEAD_ORIGIN]."
)
@cache_options
@json_option
def copy(
    source: str,
    target: str,
    packages: tuple[str, ...],
    channel: str | None,
    platform: str | None,
    origin: str | None,
    root: str | None,
    cache_key_path: str | None,
    *,
    as_json: bool,
) -> None:
    """Copy the newest releases in a channel from one depot to another.

    Name an ORIGIN to copy all of its packages, or name individual packages. Dependencies are
    included, and releases that the destination already has are skipped.

    FROM and TO are depot URLs. To reach an air-gapped network, use a file for one of them:

    \b
        stead depot copy https://depot.example.org acme.stead acme
        stead depot copy acme.stead http://127.0.0.1:9636

    Set STEAD_TOKEN to the token for TO. If FROM needs a token, set STEAD_UPSTREAM_TOKEN.
    """
    source_is_url = source.startswith(("http://", "https://"))
    target_is_url = target.startswith(("http://", "https://"))
    _check_arguments(packages, source_is_url=source_is_url, target_is_url=target_is_url)
    keys = key_cache(root, cache_key_path)
    channel_name = option_or_env(channel, "STEAD_CHANNEL", "HAB_BLDR_CHANNEL") or DEFAULT_CHANNEL
    signer: SecretSigningKey | None = None
    if not target_is_url:
        example_command = f"stead depot copy {source} {target} … --origin ORIGIN"
        signer = keys.latest_secret(choose_origin(origin, example_command=example_command))

    with tempfile.TemporaryDirectory(prefix="stead-copy-") as staging_path:
        staging_dir = Path(staging_path)
        new_notice_count = 0
        if source_is_url:
            # The directory of the signed channel states that this host has already accepted.
            states_dir = Root.choose(root, os.environ).channels
            copied = asyncio.run(
                _fetch_missing(
                    source,
                    target if target_is_url else None,
                    packages,
                    channel_name,
                    resolve_target(platform),
                    staging_dir,
                    states_dir,
                )
            )
        else:
            copied = FetchResult(_read_transfer_file(Path(source), staging_dir, keys))
        if signer is not None:
            _write_transfer_file(Path(target), staging_dir, copied.transfer, signer)
        else:
            new_notice_count = asyncio.run(_publish_transfer(target, copied.transfer, staging_dir))
    _report_copy(source, target, copied, new_notice_count, as_json=as_json)


def _check_arguments(packages: Sequence[str], *, source_is_url: bool, target_is_url: bool) -> None:
    """Raise UsageError unless one side is a depot, and packages are named only for a depot."""
    if not source_is_url and not target_is_url:
        raise UsageError(
            "stead depot copy",
            "neither FROM nor TO is the URL of a depot",
            next="stead depot copy https://DEPOT FILE ORIGIN",
        )
    if source_is_url != bool(packages):
        if source_is_url:
            problem = "specify what to copy: an origin, or packages as ORIGIN/NAME"
        else:
            problem = "packages cannot be selected when FROM is a file; omit the package arguments"
        raise UsageError("stead depot copy", problem, next="stead depot copy --help")


def _report_copy(
    source: str, destination: str, copied: FetchResult, notice_count: int, *, as_json: bool
) -> None:
    """Print what was copied, then raise TrustError if any release was skipped."""
    transfer = copied.transfer
    if as_json:
        details = {
            "channel": transfer.channel,
            "target": transfer.target,
            "notices": notice_count,
            "refused": copied.refused,
        }
        show_json({"packages": [str(ident) for ident in transfer.releases], **details})
    elif transfer.releases or notice_count or copied.refused:
        say(f"copied {_describe_counts(len(transfer.releases), notice_count)} to {destination}")
    else:
        say(f"{destination} is already up to date")
    for stale_release in copied.demoted_at_source:
        advice = (
            f"to roll back its hosts as well: stead pkg demote {stale_release} {transfer.channel} "
            f"--url {destination}"
        )
        warn(
            f"{stale_release} is still in channel {transfer.channel} at {destination}, but was "
            f"removed from that channel at {source}; {advice}"
        )
    if copied.refused:
        raise TrustError(
            f"package {', '.join(copied.refused)}",
            "was not copied because hosts would reject it",
            next="rebuild the package with a valid key",
        )


def _describe_counts(packages: int, notices: int) -> str:
    """Return a phrase such as "2 packages and 1 notice"."""
    text = "1 package" if packages == 1 else f"{packages} packages"
    if notices:
        text += " and 1 notice" if notices == 1 else f" and {notices} notices"
    return text


def _make_client(url: str, token_variable: str) -> Depot:
    return Depot(
        url,
        token=os.environ.get(token_variable) or None,
        proxy=option_or_env(None, "STEAD_PROXY"),
        token_from=token_variable,
    )


async def _fetch_missing(
    source_url: str,
    destination_url: str | None,
    packages: Sequence[str],
    channel: str,
    platform: str,
    directory: Path,
    states_dir: Path,
) -> FetchResult:
    """Download the releases that the destination lacks into a directory.

    `destination_url` is None if the destination is a file, which receives all selected releases.
    """
    async with _make_client(source_url, "STEAD_UPSTREAM_TOKEN") as source_depot:
        copying.enable_channel_verification(source_depot, directory, platform, states_dir)
        newest_releases = await copying.select_releases(source_depot, packages, channel, platform)
        releases = newest_releases
        demoted_at_source: list[Ident] = []
        if destination_url is not None:
            async with _make_client(destination_url, "STEAD_TOKEN") as destination_depot:
                releases = await copying.find_missing(
                    destination_depot, newest_releases, channel, platform
                )
                demoted_at_source = await copying.find_demoted_at_source(
                    source_depot, destination_depot, newest_releases, channel, platform
                )
        await _warn_about_other_targets(source_depot, releases, platform)
        with InstallReporter() as reporter:

            def watch(event: Event) -> None:
                # Omit the events about keys. This host does not start trusting any key, because the
                # destination depot verifies the packages.
                if isinstance(event, Downloading | Downloaded | Noticed):
                    reporter(event)

            requested = Transfer(releases=releases, channel=channel, target=platform)
            transfer = await copying.fetch(
                source_depot,
                requested,
                directory,
                KeyCache(directory / "keys"),
                watch,
                notice_releases=newest_releases,
            )
        yanked = {notice.package for notice in transfer.notices}
        return FetchResult(
            transfer=transfer,
            refused=[str(ident) for ident in releases if ident not in transfer.releases],
            demoted_at_source=[ident for ident in demoted_at_source if str(ident) not in yanked],
        )


async def _warn_about_other_targets(depot: Depot, releases: Sequence[Ident], platform: str) -> None:
    targets = {target for release in releases for target in await find_targets(depot, release)}
    for target in sorted(targets - {platform}):
        warn(f"the packages for {target} are not copied; to copy them, use --platform {target}")


async def _publish_transfer(destination_url: str, transfer: Transfer, directory: Path) -> int:
    """Upload the staged packages, and return the number of notices that were new to the depot."""
    async with _make_client(destination_url, "STEAD_TOKEN") as destination_depot:
        with ExitStack() as output:
            return await copying.publish(
                destination_depot, transfer, directory, UploadOutput(output, destination_depot.url)
            )


def _read_transfer_file(path: Path, directory: Path, keys: KeyCache) -> Transfer:
    if not path.exists():
        raise NotFoundError(
            str(path),
            "no such file",
            next="check the path; the URL of a depot begins with https://",
        )
    with translate_os_errors(path), path.open("rb") as file:
        transfer = transfer_file.read(file, directory, keys.public, thing=str(path))
    say(f"{path} is signed with key {transfer.signer}")
    return transfer


def _write_transfer_file(
    path: Path, directory: Path, transfer: Transfer, key: SecretSigningKey
) -> None:
    """Write the transfer file atomically, so that even a power loss cannot truncate it."""
    partial_path = path.with_name(f"{path.name}.part")
    try:
        with translate_os_errors(partial_path):
            with partial_path.open("wb") as out:
                transfer_file.write(directory, transfer, out, key)
                out.flush()
                os.fsync(out.fileno())
            partial_path.replace(path)
            fsync_dir(path.parent)
    finally:
        partial_path.unlink(missing_ok=True)
