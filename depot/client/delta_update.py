"""Obtain a release and its dependencies as deltas from the installed releases.

A delta that fails for any reason is skipped. The caller then downloads the whole package, which
reports any real problem. Dependencies are always taken from signed metadata, because a depot's
record could name any package.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import BinaryIO, cast

from msgspec import Struct, field

from depot.client.artifacts import Artifacts, DeltaDownloaded, Downloading, Noticed
from depot.client.responses import RemotePackage
from hart.archive.patch import rank_bases
from hart.artifact import verify
from hart.ident import Ident
from hart.installed.relocation import restore_originals
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.package_patch import restore_package
from steadlib.errors import NotFoundError, SteadError
from steadlib.files import make_dirs, open_atomic, translate_os_errors


class DeltaUpdate(Struct):
    """The deltas of one installation. `installed` lists the releases that they have added.

    With `needs_archive`, a delta adds the release's archive to the cache instead of installing it.
    """

    artifacts: Artifacts
    tree: InstalledTree
    needs_archive: bool = False
    installed: list[Ident] = field(default_factory=list)
    _attempted: set[Ident] = field(default_factory=set)

    async def apply(self, record: RemotePackage) -> InstalledPackage | None:
        """Try the delta of a release, and return the package if it is now installed."""
        self._attempted.add(record.ident)
        releases = {package.ident: package for package in self.tree.list(record.ident.family)}
        if not releases:
            return None
        if not self.needs_archive and not all(self.tree.find(dep.family) for dep in record.tdeps):
            return None  # A new dependency has no delta, and would have to be installed first.
        previous = releases[rank_bases(record.ident, releases)[0]]
        with suppress(SteadError):
            async with self._download(record, previous) as delta:
                if not self.needs_archive:
                    return await self._install(record.ident, delta, previous)
                await asyncio.to_thread(self._restore_archive, record.ident, delta, previous)
        return None

    async def apply_to_dependencies(self, tdeps: Sequence[Ident]) -> None:
        depot = self.artifacts.depot
        for ident in reversed(tdeps):  # A package is listed before its own dependencies.
            if ident in self._attempted or self.tree.find(ident) or self.artifacts.has_file(ident):
                continue
            if depot is None or self.tree.find(ident.family) is None:
                continue
            if record := await depot.package(ident, target=self.artifacts.target):
                # This event also lets a supervisor record the release as its own download.
                self.artifacts.on_event(Downloading(ident=ident, done=0, total=None))
                await self.apply(record)

    @asynccontextmanager
    async def _download(
        self, record: RemotePackage, previous: InstalledPackage
    ) -> AsyncIterator[BinaryIO]:
        """Yield a delta, and report it once it has been applied."""
        depot, cache = self.artifacts.depot, self.artifacts.cache
        assert depot is not None
        make_dirs(cache)
        with translate_os_errors(cache), tempfile.TemporaryFile(dir=cache) as file:
            size = await depot.update(record, previous.ident, cast("BinaryIO", file))
            yield cast("BinaryIO", file)
        self.artifacts.on_event(
            DeltaDownloaded(ident=record.ident, since=previous.ident, size=size)
        )

    async def _install(
        self, ident: Ident, delta: BinaryIO, previous: InstalledPackage
    ) -> InstalledPackage:
        notices: list[str] = []

        def install() -> InstalledPackage:
            delta.seek(0)
            return self.tree.install_stream(
                delta,
                self.artifacts.keys.public,
                thing=str(ident),
                expect=ident,
                report=notices.append,
                previous=previous,
            )

        try:
            package = await asyncio.to_thread(install)
        except NotFoundError as error:
            if not isinstance(missing := error.data.get("missing"), list):
                raise
            await self.apply_to_dependencies([Ident.parse_full(text) for text in missing])
            package = await asyncio.to_thread(install)
        for text in notices:
            self.artifacts.on_event(Noticed(text=text))
        self.installed.append(ident)
        return package

    def _restore_archive(self, ident: Ident, delta: BinaryIO, previous: InstalledPackage) -> None:
        delta.seek(0)
        verify(delta, self.artifacts.keys.public, thing=str(ident), whole=False)
        delta.seek(0)
        path = self.artifacts.cache / ident.archive_name(self.artifacts.target)
        with (
            restore_originals(previous.path, previous.metadata) as originals,
            open_atomic(path, mode=0o644) as file,
        ):
            file.writelines(restore_package(delta, originals))
