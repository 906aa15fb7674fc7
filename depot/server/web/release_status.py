"""The status of a release in each channel, for display on the web pages.

This module computes which release hosts install now, and which they would install after a promotion
or demotion. See `SqliteReader.list_available_releases` for which releases are installable,
actions.py for the changes and approval.py for channel rules.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from depot.channels import UNSTABLE
from depot.server.database.catalog import Package
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.trust_records import get_stored_state
from depot.server.lifecycle import approval
from depot.server.lifecycle.approval import ChannelRules, get_rules
from hart.ident import Ident
from hart.version import ident_key

# The number of channels shown on a page. Channels that contain the release are always shown.
MAX_CHANNELS_SHOWN: Final = 12


class ReleaseStatus(Struct, frozen=True, kw_only=True):
    """The status of one release in one channel."""

    channel: str
    current_release: Ident | None  # The release that hosts currently get from the channel.
    release_if_demoted: (
        Ident | None
    )  # The release that hosts get if this release is not in the channel.
    release_if_promoted: (
        Ident | None
    )  # The release that hosts get if this release is in the channel.
    is_in_channel: bool  # Whether this release is in the channel.
    # Whether the origin signs the channel's list of releases. If so, hosts ignore any change that
    # the depot makes until the list is signed again.
    signed: bool = False
    rules: ChannelRules = field(default_factory=ChannelRules)
    # The accounts that have approved the release while it awaits further approvals.
    approvers: tuple[str, ...] = ()

    @property
    def is_unstable(self) -> bool:
        """Whether the channel is `unstable`, from which releases cannot be demoted."""
        return self.channel == UNSTABLE


def compute_status(
    release: Ident,
    channel: str,
    newest_releases: Iterable[Ident],
    *,
    is_in_channel: bool,
    yanked: bool,
) -> ReleaseStatus:
    """Compute a release's status from the channel's two newest installable releases."""
    others = [ident for ident in newest_releases if ident != release]
    release_if_demoted = max(others, key=ident_key, default=None)
    release_if_promoted = release_if_demoted if yanked else max([release, *others], key=ident_key)
    return ReleaseStatus(
        channel=channel,
        current_release=release_if_promoted if is_in_channel else release_if_demoted,
        release_if_demoted=release_if_demoted,
        release_if_promoted=release_if_promoted,
        is_in_channel=is_in_channel,
    )


def list_newest_idents(
    reader: SqliteReader, package_ident: Ident, target: str, channel: str, count: int = 1
) -> list[Ident]:
    """Return the newest releases of a package that hosts can install from a channel."""
    return [
        package.ident
        for package in reader.list_available_releases(
            package_ident.family, target, channel=channel, count=count
        )
    ]


def get_current_releases(
    reader: SqliteReader, package_ident: Ident, target: str, channels: Collection[str]
) -> dict[str, Ident]:
    """Map each channel to the release that hosts get, omitting channels that have none."""
    releases_by_channel = {
        channel: list_newest_idents(reader, package_ident, target, channel)
        for channel in list(channels)[:MAX_CHANNELS_SHOWN]
    }
    return {channel: idents[0] for channel, idents in releases_by_channel.items() if idents}


def list_statuses(
    reader: SqliteReader, package: Package, channels: Collection[str], *, yanked: bool
) -> list[ReleaseStatus]:
    """Return a release's status in each displayed channel, in the order of `channels`."""
    displayed = set(list(channels)[:MAX_CHANNELS_SHOWN]) | set(package.channels)
    origin = package.ident.origin
    target = package.artifact.target
    statuses: list[ReleaseStatus] = []
    for name in channels:
        if name not in displayed:
            continue
        newest_releases = list_newest_idents(reader, package.ident, target, name, count=2)
        status = compute_status(
            package.ident,
            name,
            newest_releases,
            is_in_channel=name in package.channels,
            yanked=yanked,
        )
        signed = get_stored_state(reader, origin, name) is not None
        rules = get_rules(reader, origin, name)
        approval_key = approval.PendingRelease(name, str(package.ident), target)
        approvers = approval.get_approvers(reader, origin, approval_key).get(approval_key, ())
        statuses.append(replace(status, signed=signed, rules=rules, approvers=approvers))
    return statuses


def get_approvers_by_release(
    reader: SqliteReader, origin: str, target: str
) -> dict[tuple[str, str], tuple[str, ...]]:
    """Return the approvers of each pending release, keyed by `(channel, ident)`."""
    return {
        (release.channel, release.ident): accounts
        for release, accounts in approval.get_approvers(reader, origin).items()
        if release.target == target
    }


def select_pending(
    approvers_by_release: Mapping[tuple[str, str], tuple[str, ...]],
    current_releases: Mapping[str, Iterable[Ident]],
) -> dict[tuple[str, str], tuple[Ident, tuple[str, ...]]]:
    """Return the newest pending release and its approvers for each channel and package.

    `approvers_by_release` comes from `get_approvers_by_release`, and `current_releases` holds each
    channel's current releases. A release is included only if it is newer than the channel's current
    one.
    """
    newest_by_channel = {
        (channel, ident.name): ident
        for channel, idents in current_releases.items()
        for ident in idents
    }
    newest_pending = dict[tuple[str, str], tuple[Ident, tuple[str, ...]]]()
    for (channel, ident_text), accounts in approvers_by_release.items():
        ident = Ident.parse(ident_text)
        newest_so_far = newest_by_channel.get((channel, ident.name))
        is_newer = newest_so_far is None or ident_key(ident) > ident_key(newest_so_far)
        if channel in current_releases and is_newer:
            newest_by_channel[channel, ident.name] = ident
            newest_pending[channel, ident.name] = ident, accounts
    return newest_pending
