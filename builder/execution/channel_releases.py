"""Choose the releases of a build's dependencies from a depot channel.

Installed packages are only a cache, so the channel decides among the releases that the depot has.
Two exceptions let a developer try a library before promoting it, and the build reports both:

- An installed release that the depot lacks is used if it is newer than the channel's release.
- If the channel has no matching release, one that was built here is used, unless it is yanked.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from builder.execution.builddir import get_build_path
from builder.execution.options import Options
from depot.address import get_plaintext_token_warning
from depot.client.api import Depot
from depot.client.signed_channels.follower import ChannelTrust
from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.version import ident_key


def open_depot(options: Options, say: Callable[[str], None]) -> Depot:
    """Return a client for the build's depot that verifies signed channels."""
    assert options.depot_url is not None
    depot = Depot(options.depot_url, token=options.token, proxy=options.proxy)
    depot.trust = ChannelTrust(options.root.channels, options.keys)
    if depot.has_token and (warning := get_plaintext_token_warning(depot.url)):
        say(warning)
    return depot


async def choose_from_channel(
    dependencies: Sequence[Ident], options: Options, say: Callable[[str], None]
) -> dict[Ident, Ident | None]:
    """Map each dependency to its release, or to None if no release may be used."""
    async with open_depot(options, say) as depot:
        return {
            dependency: await _choose_release(depot, dependency, options, say)
            for dependency in dependencies
        }


async def is_yanked(
    package: InstalledPackage, options: Options, say: Callable[[str], None]
) -> bool:
    async with open_depot(options, say) as depot:
        record = await depot.package(package.ident, target=package.metadata.target)
    return record is not None and bool(record.yanked)


async def _choose_release(
    depot: Depot, dependency: Ident, options: Options, say: Callable[[str], None]
) -> Ident | None:
    tree = InstalledTree(options.root)
    channel = options.channel
    head = await depot.latest(dependency, channel=channel, target=tree.target)
    for package in reversed(tree.list(dependency)):
        ident = package.ident
        if head is not None and ident_key(ident) <= ident_key(head.ident):
            break
        record = await depot.package(ident, target=tree.target)
        if record is None:
            say(f"using the local release {ident}, which is not in {depot.url}")
            return ident
        if record.yanked:
            say(f"not using the installed {ident}, which was yanked")
        elif head is None and get_build_path(options.root, ident).is_dir():
            say(f"using the locally built {ident}, because channel {channel} has no {dependency}")
            return ident
        else:
            say(f"not using the installed {ident}, which is not in channel {channel}")
    return None if head is None else head.ident
