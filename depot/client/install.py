"""Install a package and its dependencies from a depot, the artifact cache or a file.

Dependencies are installed first, so an installed package always has all of them, even if the
process is killed with SIGKILL.

In this module, a record is the depot's description of a release, `tdeps` are a package's transitive
dependencies, and a `Candidate` is a verified artifact file with its metadata.

Related modules:

- release_choice.py chooses the release and the installation order.
- artifacts.py downloads and verifies artifacts, and hart/installed/tree.py unpacks them.
- install_hook.py runs install hooks.
- local_install.py installs a file whose key and dependencies are already present.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from depot.channel_state import ChannelState
from depot.client.api import Depot
from depot.client.artifacts import (
    ArtifactEvent,
    Artifacts,
    KeyMissingError,
    Noticed,
    build_not_in_channel_error,
)
from depot.client.delta_update import DeltaUpdate
from depot.client.early_install import install_while_downloading
from depot.client.local_install import Candidate, InstallReport, from_file
from depot.client.release_choice import (
    InstallChoice,
    ReleaseSource,
    choose_release,
    parse_cached_idents,
    sort_for_install,
)
from depot.client.responses import RemotePackage
from depot.client.signed_channels.follower import ChannelTrust
from depot.client.signed_channels.seen_states import ChannelStateStore
from hart.ident import Ident
from hart.installed.c_library import get_host_glibc, require_glibc
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.keys.cache import KeyCache
from hart.version import ident_key
from steadlib.errors import InputError, NotFoundError, TrustError
from steadlib.files import translate_os_errors


@dataclass(frozen=True, slots=True, kw_only=True)
class Resolved:
    """An event that reports which release will be installed, and why."""

    choice: InstallChoice


@dataclass(frozen=True, slots=True, kw_only=True)
class Installed:
    ident: Ident


Event = Resolved | ArtifactEvent | Installed
type Watch = Callable[[Event], None]


def silent(_event: Event, /) -> None:
    """Ignore a progress event."""


async def newest(depot: Depot, wanted: Ident, *, channel: str, target: str) -> Ident | None:
    """Return the newest release in a channel that matches `wanted`, or None."""
    head = await depot.latest(wanted, channel=channel, target=target)
    return None if head is None else head.ident


async def install(
    depot: Depot | None,
    tree: InstalledTree,
    keys: KeyCache,
    wanted: Ident,
    *,
    channel: str,
    target: str,
    progress: Watch = silent,
    trust_depot_keys: bool = False,
    ignore_local: bool = False,
    needs_archive: bool = False,
) -> InstallReport:
    """Install the newest release of `wanted` from a channel, dependencies first.

    If `depot` is None, install from the artifact cache. A delta update adds nothing to that cache,
    unless `needs_archive` is true.

    Raise NotFoundError if the package is not in the channel or a dependency is missing. TrustError,
    UnavailableError and StorageError are also possible. An error never leaves a package partially
    installed, and the next call resumes any partial downloads.
    """
    artifacts = Artifacts(
        depot, tree.root.artifacts, keys, target, progress, trust_depot_keys=trust_depot_keys
    )
    if depot is not None:
        depot.trust = ChannelTrust(
            tree.root.channels, keys, trust_key=artifacts.trust_key if trust_depot_keys else None
        )
    choice, record = await _resolve(
        artifacts, tree, keys, wanted, channel=channel, ignore_local=ignore_local
    )
    return await _install(
        artifacts, tree, choice, progress, record=record, needs_archive=needs_archive
    )


async def install_file(
    depot: Depot | None,
    tree: InstalledTree,
    keys: KeyCache,
    artifact: Path,
    *,
    target: str,
    progress: Watch = silent,
    trust_depot_keys: bool = False,
) -> InstallReport:
    """Install a package from an artifact file.

    Missing dependencies are taken from the file's directory, the artifact cache or the depot.
    """
    cache = tree.root.artifacts
    ChannelStateStore(tree.root.channels, keys).import_states(artifact)
    artifacts = Artifacts(
        depot,
        cache,
        keys,
        target,
        progress,
        trust_depot_keys=trust_depot_keys,
        local_dir=artifact.parent,
    )
    if depot is not None:
        depot.trust = ChannelTrust(
            tree.root.channels, keys, trust_key=artifacts.trust_key if trust_depot_keys else None
        )
    # The rest of the file is verified during the installation.
    candidate = await artifacts.check(artifact, expected=None, whole=False)
    choice = from_file(candidate.metadata.ident, artifact)
    return await _install(artifacts, tree, choice, progress, candidate=candidate)


async def obtain(
    depot: Depot | None, tree: InstalledTree, keys: KeyCache, ident: Ident, *, target: str
) -> Path:
    """Return the path of a verified artifact of this exact release, without installing it.

    The artifact is downloaded if it is not in the cache.
    """
    artifacts = Artifacts(depot, tree.root.artifacts, keys, target, silent, trust_depot_keys=False)
    candidate = await artifacts.obtain(ident)
    return candidate.path


async def _resolve(
    artifacts: Artifacts,
    tree: InstalledTree,
    keys: KeyCache,
    requested_ident: Ident,
    *,
    channel: str,
    ignore_local: bool,
) -> tuple[InstallChoice, RemotePackage | None]:
    """Choose the release to install, and include its record if it comes from the depot."""
    if requested_ident.is_full:
        requested = InstallChoice(
            ident=requested_ident, source=ReleaseSource.REQUESTED, reason="exact release requested"
        )
        return requested, None
    installed = tree.find(requested_ident)
    installed_ident = None if installed is None else installed.ident
    if artifacts.depot is None:
        signed_state = ChannelStateStore(tree.root.channels, keys).load_newest(
            requested_ident.origin, channel
        )
        return await _resolve_offline(
            artifacts, requested_ident, installed_ident, signed_state
        ), None
    record = await artifacts.depot.latest(requested_ident, channel=channel, target=artifacts.target)
    choice = choose_release(
        None if record is None else record.ident,
        installed_ident,
        channel=channel,
        ignore_local=ignore_local,
    )
    if choice is None:
        raise await build_not_in_channel_error(
            artifacts.depot,
            requested_ident,
            channel=channel,
            target=artifacts.target,
            command="install",
        )
    return choice, record if choice.source is ReleaseSource.DEPOT else None


async def _resolve_offline(
    artifacts: Artifacts,
    requested_ident: Ident,
    installed_ident: Ident | None,
    signed_state: ChannelState | None,
) -> InstallChoice:
    """Choose the newest release that is installed or has a valid artifact in the cache.

    `signed_state` is the channel's signed list of releases, as this host last saw it. A cached
    release that the list does not offer is skipped.
    """
    cache = artifacts.cache
    demotion_note = ""
    with translate_os_errors(cache):
        # Only the file names are matched, so there is no need for Path objects.
        names = os.listdir(cache) if cache.is_dir() else []  # noqa: PTH208
    for ident in parse_cached_idents(names, requested_ident, artifacts.target):
        if installed_ident is not None and ident_key(ident) <= ident_key(installed_ident):
            break
        if signed_state is not None and not signed_state.offers(ident, artifacts.target):
            demotion_note = demotion_note or f"; {ident} is no longer in the channel"
            continue
        try:
            await artifacts.check(cache / ident.archive_name(artifacts.target), ident)
        except KeyMissingError:
            raise
        except TrustError, InputError:
            continue  # The file is corrupt or belongs to another package with a similar name.
        return InstallChoice(
            ident=ident, source=ReleaseSource.CACHE, reason="newest in the artifact cache"
        )
    if installed_ident is None:
        raise NotFoundError(
            f"package {requested_ident}",
            f"is neither installed nor in {cache}{demotion_note}",
            next="specify a depot with --url and omit --offline, or pass a .hart file",
            package=str(requested_ident),
        )
    return InstallChoice(
        ident=installed_ident, source=ReleaseSource.INSTALLED, reason="newest installed release"
    )


async def _install(
    artifacts: Artifacts,
    tree: InstalledTree,
    choice: InstallChoice,
    on_event: Watch,
    *,
    candidate: Candidate | None = None,
    record: RemotePackage | None = None,
    needs_archive: bool = False,
) -> InstallReport:
    """Obtain a package and its dependencies, then install them in dependency order.

    The caller passes what it already has: `candidate` if the package comes from a local file, or
    `record` if the depot has described the release. Otherwise they are fetched when needed.
    """
    on_event(Resolved(choice=choice))
    if (installed := tree.find(choice.ident)) is not None:
        return InstallReport(package=installed, new=[], choice=choice)
    deltas = DeltaUpdate(artifacts, tree, needs_archive)

    def report_installed(idents: list[Ident]) -> list[Ident]:
        for ident in idents:
            on_event(Installed(ident=ident))
        return idents

    if candidate is None and artifacts.depot is not None and not artifacts.has_file(choice.ident):
        record = record or await artifacts.depot.package(choice.ident, target=artifacts.target)
    elif candidate is None:
        candidate = await artifacts.obtain(choice.ident, record)
    if candidate is None and record is not None:
        for text in record.notices:
            on_event(Noticed(text=text))
        require_glibc(record.ident, record.c_library, get_host_glibc())
        # Try two faster methods first: applying a delta, and unpacking during the download.
        if package := await deltas.apply(record):
            new = report_installed(deltas.installed)
            return InstallReport(package=package, new=new, choice=choice)
        if not artifacts.has_file(choice.ident) and all(map(tree.find, record.tdeps)):
            if package := await install_while_downloading(artifacts, tree, record):
                new = report_installed([*deltas.installed, choice.ident])
                return InstallReport(package=package, new=new, choice=choice)
            # The installation during the download failed. Verify the downloaded file, so that the
            # error says what is wrong with it.
            candidate = await artifacts.check_download(choice.ident)
    candidate = candidate or await artifacts.obtain(choice.ident, record)
    await deltas.apply_to_dependencies(candidate.metadata.tdeps)
    new = report_installed(deltas.installed)
    candidates = await artifacts.obtain_closure(
        candidate, is_present=lambda ident: tree.find(ident) is not None
    )
    new += await _install_in_order(artifacts, tree, candidates, on_event)
    return InstallReport(package=tree.get(choice.ident), new=new, choice=choice)


async def _install_in_order(
    artifacts: Artifacts, tree: InstalledTree, candidates: dict[Ident, Candidate], on_event: Watch
) -> list[Ident]:
    """Install verified artifacts, dependencies first, and return their idents in that order."""
    newly_installed: list[Ident] = []
    # Collect warnings so that they are reported here and not from the worker thread.
    notices: list[str] = []
    for ident in sort_for_install(
        {ident: artifact.metadata.tdeps for ident, artifact in candidates.items()}
    ):
        await asyncio.to_thread(
            tree.install,
            candidates[ident].path,
            artifacts.keys.public,
            expect=ident,
            report=notices.append,
        )
        for text in notices:
            on_event(Noticed(text=text))
        notices.clear()
        newly_installed.append(ident)
        on_event(Installed(ident=ident))
    return newly_installed


async def install_update(
    artifacts: Artifacts, tree: InstalledTree, record: RemotePackage
) -> InstalledPackage | None:
    """Install a release from a delta, or return None if that is not possible."""
    return None if artifacts.depot is None else await DeltaUpdate(artifacts, tree).apply(record)
