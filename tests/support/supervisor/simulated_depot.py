"""An in-memory depot (package server) for simulated hosts.

Downloads complete instantly. Install hooks are not simulated and run as usual.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path

from depot.client.artifacts import Downloading
from depot.client.install import Watch
from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.keys.cache import KeyCache
from hart.metafiles import Metadata
from hart.root import Root
from hart.version import ident_key
from steadlib.errors import NotFoundError, UnavailableError
from supervisor.base import clock
from supervisor.service.depot.depot_access import Depots
from tests.support.supervisor.real_supervisor import install_package


class SimulatedDepot:
    """The releases and channels of a depot, which a test can also make unreachable."""

    def __init__(self) -> None:
        self.is_reachable = True
        self.files: dict[str, Mapping[str, str]] = {}  # Keyed by release.
        self._channels: dict[str, set[str]] = {}

    def publish(
        self, ident: str, channel: str = "stable", *, files: Mapping[str, str] | None = None
    ) -> None:
        self.files[ident] = files or {}
        self.promote(ident, channel)

    def promote(self, ident: str, channel: str = "stable") -> None:
        self._channels.setdefault(channel, set()).add(ident)

    def demote(self, ident: str, channel: str = "stable") -> None:
        self._channels[channel].remove(ident)

    def head(self, wanted: Ident, channel: str) -> Ident | None:
        """Return the latest release in `channel` that matches `wanted`."""
        if not self.is_reachable:
            raise UnavailableError("depot", "no depot is listening")
        releases = [
            ident
            for text in self._channels.get(channel, ())
            if (ident := Ident.parse_full(text)).satisfies(wanted)
        ]
        return max(releases, key=ident_key, default=None)


class SimulatedDepots(Depots):
    """A host's depot client, backed by a SimulatedDepot."""

    def __init__(self, host: Depots, depot: SimulatedDepot) -> None:
        super().__init__(host.tree, host.keys, {}, switch=False)
        self._depot = depot

    async def fetch_latest(self, url: str | None, wanted: Ident, *, channel: str) -> Ident | None:
        return self._depot.head(wanted, channel)

    async def poll_latest(
        self, url: str | None, wanted: Ident, *, channel: str, known: Ident | None, wait_s: float
    ) -> Ident | None:
        return self._depot.head(wanted, channel)

    async def fetch_metadata(
        self, url: str | None, ident: Ident, channel: str, keys: KeyCache, scratch: Path
    ) -> Metadata:
        depots = Depots(InstalledTree(Root(scratch), self.tree.target), keys, {}, switch=False)
        package = await SimulatedDepots(depots, self._depot).install(url, ident, channel=channel)
        return package.metadata

    async def fetch_file(
        self, url: str | None, release: Ident, name: str, keys: KeyCache, scratch: Path
    ) -> bytes | None:
        await self.fetch_metadata(url, release, "stable", keys, scratch)
        text = self._depot.files[str(release)].get(name)
        return None if text is None else text.encode()

    async def has_release(self, url: str | None, release: Ident) -> bool:
        self._depot.head(release, "stable")  # This raises if the depot is unreachable.
        return str(release) in self._depot.files

    async def is_in_channel(self, url: str | None, release: Ident, *, channel: str) -> bool:
        return self._depot.head(release, channel) is not None

    async def check_channel(self, url: str | None, origin: str, channel: str) -> str:
        return ""

    async def _fetch(
        self, url: str | None, wanted: Ident, channel: str, progress: Watch
    ) -> InstalledPackage:
        head = self._depot.head(wanted, channel)  # This raises if the depot is unreachable.
        ident = wanted if wanted.is_full else head
        if ident is None:
            raise NotFoundError(f"package {wanted}", f"is not in channel {channel}", channels={})
        if not self.tree.root.package(ident).exists():
            if str(ident) not in self._depot.files:
                raise NotFoundError(f"package {ident}", "is not in the depot")
            files = self._depot.files[str(ident)]
            for release in (*map(Ident.parse, files.get("TDEPS", "").split()), ident):
                self._download(release, progress)
        return self.tree.get(ident)

    def _download(self, ident: Ident, progress: Watch) -> None:
        root = self.tree.root
        if root.package(ident).exists():
            return
        progress(Downloading(ident=ident, done=0, total=None))
        root.artifacts.mkdir(parents=True, exist_ok=True)
        (root.artifacts / ident.archive_name(self.tree.target)).touch()
        install_package(root, str(ident), files=self._depot.files[str(ident)])
        (root.package(ident) / "IDENT").touch()  # Newer files would count as added by the service.


class LongPollingDepots(SimulatedDepots):
    """A host's access to a depot that delays its response until the channel changes."""

    async def poll_latest(
        self, url: str | None, wanted: Ident, *, channel: str, known: Ident | None, wait_s: float
    ) -> Ident | None:
        deadline = clock.now() + wait_s
        while True:
            head = self._depot.head(wanted, channel)
            if head != known or clock.now() >= deadline:
                return head
            await asyncio.sleep(1.0)
