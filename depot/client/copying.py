"""Copy packages from one depot to another.

A copy includes both package formats, dependencies, keys, attestations, yank and deprecation
notices, and the channel's signed state. The files are staged in a local directory, which can also
travel as a transfer file (see transfer_file.py).

- Releases are selected and verified in the same way as on a host that installs from the channel.
  Those already in the destination's channel are skipped.
- Notices are copied for every release of the selected packages, not only for the selected releases.
  An earlier copy may have transferred a release that has been yanked since. A notice that exists
  only in the destination is kept.
- A package that is new to the destination is made private if it is private in the source.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from depot.channels import UNSTABLE
from depot.client import lifecycle
from depot.client.api import Depot
from depot.client.artifacts import Artifacts, Noticed
from depot.client.download_closure import PackageSelection, download_with_dependencies
from depot.client.install import Event, silent
from depot.client.local_install import Candidate
from depot.client.responses import Notice
from depot.client.signed_channels.follower import ChannelTrust
from depot.client.transfer_file import Transfer
from depot.client.upload import Event as UploadEvent
from depot.client.upload import Publisher
from hart.archive.package_format import PackageFormat, other_format
from hart.artifact import checksum
from hart.evidence.bundle import beside as get_attestations_path
from hart.ident import Ident
from hart.keys.cache import KeyCache
from hart.version import ident_key
from steadlib.errors import NotFoundError, TrustError
from steadlib.files import make_dirs, write_atomic


def enable_channel_verification(
    source: Depot, directory: Path, target: str, accepted_states_dir: Path | None = None
) -> None:
    """Make a depot client verify signed channel states and save them in a directory.

    `accepted_states_dir` is the directory of states that this host has already accepted.
    """
    keys = KeyCache(directory / "keys")
    artifacts = Artifacts(
        source,
        directory / "artifacts",
        keys,
        target,
        silent,
        trust_depot_keys=True,
        is_for_other_hosts=True,
    )
    source.trust = ChannelTrust(
        directory / "states",
        keys,
        trust_key=artifacts.trust_key,
        extra_dir=accepted_states_dir,
        strict=True,
    )


async def select_releases(
    source: Depot, names: Sequence[str], channel: str, target: str
) -> list[Ident]:
    """Resolve names to the releases that hosts would install from a channel.

    Each name is either an ident (`ORIGIN/NAME…`) or an origin, which stands for all of its packages
    in the channel.
    """
    releases = []
    for name in names:
        if "/" in name:
            ident = Ident.parse(name)
            record = await source.latest(ident, channel=channel, target=target)
            if record is None:
                raise NotFoundError(
                    f"package {name}",
                    f"is not in channel {channel} of {source.url} for {target}",
                    next="stead pkg search",
                )
            releases.append(record.ident)
            continue
        newest_releases = await source.heads(name, channel=channel, target=target)
        if not newest_releases:
            raise NotFoundError(
                f"origin {name}",
                f"has no packages for {target} in channel {channel}",
                next=f"stead origin info {name}",
            )
        releases += newest_releases
    return releases


async def find_missing(
    destination: Depot, releases: Sequence[Ident], channel: str, platform: str
) -> list[Ident]:
    """Return the releases that are not yet in the destination's channel."""
    records = await asyncio.gather(
        *(destination.latest(ident, channel=channel, target=platform) for ident in releases)
    )
    return [ident for ident, record in zip(releases, records, strict=True) if record is None]


async def find_demoted_at_source(
    source: Depot, destination: Depot, releases: Sequence[Ident], channel: str, platform: str
) -> list[Ident]:
    """Return releases that the source has demoted but the destination still serves.

    Only releases that are newer than the copied ones and still exist in the source are included.
    """
    newest_in_source = {ident.family: ident for ident in releases}
    demoted: list[Ident] = []
    for origin in sorted({ident.origin for ident in releases}):
        for destination_release in await destination.heads(
            origin, channel=channel, target=platform
        ):
            source_release = newest_in_source.get(destination_release.family)
            if (
                source_release is not None
                and ident_key(destination_release) > ident_key(source_release)
                and await source.package(destination_release, target=platform) is not None
            ):
                demoted.append(destination_release)
    return demoted


async def fetch(
    source: Depot,
    transfer: Transfer,
    directory: Path,
    trusted_keys: KeyCache,
    on_event: Callable[[Event], None],
    *,
    notice_releases: Collection[Ident] = (),
) -> Transfer:
    """Download the transfer's releases and everything they need into a directory.

    Also fetch the notices for those packages, and for the releases in `notice_releases` and their
    dependencies. Return an updated transfer that omits any release that hosts would refuse to
    install.
    """
    if source.trust is None:
        enable_channel_verification(source, directory, transfer.target)
        # Listing a channel makes the client verify and save its signed state.
        for origin in {ident.origin for ident in transfer.releases}:
            await source.heads(origin, channel=transfer.channel, target=transfer.target)
    source.reads_stead = False  # Download Habitat's format first, because every host can read it.
    selection = PackageSelection(
        idents=tuple(transfer.releases), channel=transfer.channel, target=transfer.target
    )
    refused: dict[Ident, TrustError] = {}
    candidates = await download_with_dependencies(
        source,
        selection,
        directory,
        trusted_keys,
        on_event=on_event,
        fetch_keys=True,
        refused=refused,
    )
    source.reads_stead = True
    private = await _fetch_additional_files(source, candidates, transfer.target)
    for ident, error in refused.items():
        on_event(Noticed(text=f"skipping {ident}: {error}"))
    packages = await _list_notice_packages(source, candidates, notice_releases, transfer.target)
    return replace(
        transfer,
        releases=[ident for ident in transfer.releases if ident not in refused],
        notices=await _fetch_notices(source, packages),
        private=sorted(private, key=str),
    )


async def _fetch_additional_files(
    source: Depot, candidates: Mapping[Ident, Candidate], platform: str
) -> set[Ident]:
    """Download the attestations and the Stead-format files of the downloaded releases.

    Return the packages (ORIGIN/NAME) that turn out to be private.
    """
    private: set[Ident] = set()
    for ident, candidate in candidates.items():
        record = await source.package(ident, target=platform)
        # A different checksum means that the depot also has the release in Stead's format.
        if record is not None and record.checksum != await asyncio.to_thread(
            checksum, candidate.path
        ):
            format_dir = other_format(candidate.path, PackageFormat.STEAD).parent
            make_dirs(format_dir)
            await source.download_record(record, into=format_dir)
        if record is not None and record.visibility != "public":
            private.add(ident.family)
        if (attestations := await source.evidence(ident, platform)) is not None:
            write_atomic(get_attestations_path(candidate.path), attestations)
    return private


async def _list_notice_packages(
    source: Depot, downloaded: Collection[Ident], notice_releases: Collection[Ident], platform: str
) -> set[Ident]:
    """Return the packages (ORIGIN/NAME) of all the given releases and their dependencies.

    `downloaded` already includes the dependencies of its releases. Dependencies are therefore
    looked up only for the releases in `notice_releases` that were not downloaded.
    """
    records = await asyncio.gather(
        *(
            source.package(ident, target=platform)
            for ident in notice_releases
            if ident not in downloaded
        )
    )
    packages = {ident.family for ident in (*notice_releases, *downloaded)}
    for record in records:
        if record is not None:
            packages.update(dependency.family for dependency in record.tdeps)
    return packages


async def _fetch_notices(source: Depot, packages: Collection[Ident]) -> list[Notice]:
    matching: list[Notice] = []
    for origin in sorted({ident.origin for ident in packages}):
        notices = await lifecycle.notices(source, origin)
        matching += [
            notice
            for notice in (notices.notices.values() if notices else ())
            if Ident.parse(notice.package).family in packages
        ]
    return matching


async def publish(
    destination: Depot, transfer: Transfer, directory: Path, on_event: Callable[[UploadEvent], None]
) -> int:
    """Upload the staged packages to a depot and promote the releases to their channel.

    Missing origins are created. Return the number of notices that were new to the depot.
    """
    keys = KeyCache(directory / "keys")
    for origin in sorted({entry.key.name for entry in keys.list()}):  # Keys are named by origin.
        try:
            await destination.origin(origin)
        except NotFoundError:
            await destination.create_origin(origin)
    for package in transfer.private:
        await lifecycle.create_as_private(destination, package)
    publisher = Publisher(
        destination,
        keys,
        [directory / "artifacts"],
        channel=transfer.channel,
        force=False,
        watch=on_event,
    )
    for ident in transfer.releases:
        await publisher.publish(directory / "artifacts" / ident.archive_name(transfer.target))
    for path in sorted((directory / "states").glob("*.json")):
        origin = path.name.partition(".")[0]
        await destination.send_channel_state(origin, transfer.channel, path.read_bytes())
    return await _publish_notices(destination, transfer)


async def _publish_notices(destination: Depot, transfer: Transfer) -> int:
    notices_by_origin: dict[str, Mapping[str, Notice]] = {}
    new_count = 0
    for notice in transfer.notices:
        ident = Ident.parse(notice.package)
        if ident.origin not in notices_by_origin:
            existing = await lifecycle.notices(destination, ident.origin)
            notices_by_origin[ident.origin] = existing.notices if existing else {}
        if notices_by_origin[ident.origin].get(notice.package) == notice:
            continue
        # A notice can be added only if the destination has the package.
        if await destination.latest(ident, channel=UNSTABLE, target=transfer.target):
            successor = Ident.parse(notice.successor) if notice.successor else None
            await lifecycle.add_notice(destination, ident, notice.reason, successor)
            new_count += 1
    return new_count
