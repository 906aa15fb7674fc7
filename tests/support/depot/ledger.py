"""A random workload for crash tests, with a record of the changes that the depot acknowledged.

Clients upload, promote, demote and delete releases. Afterwards, the test compares the record with
the depot's catalog.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import aiohttp

from depot import channels, routes
from depot.server.store import Store
from hart.ident import Ident
from tests.support.depot.artifacts import Artifact, artifact, ident
from tests.support.depot.client import Client
from tests.support.depot.running_depot import ident_params
from tests.support.waiting import until_async


@dataclass(frozen=True, slots=True)
class Release:
    """The state of a release in the depot. `checksum` is None if the release does not exist."""

    checksum: str | None
    stable: bool = False


class Ledger:
    """The expected state of every release, shared by all clients of a test."""

    def __init__(self, workspace: Path, seed: int) -> None:
        self.releases = dict[Ident, Release]()  # The last acknowledged states.
        # If a request got no response, both the old and the new state are acceptable.
        self.unacknowledged = dict[Ident, tuple[Release, Release]]()
        self.acknowledged = 0
        self.status_counts = Counter[int]()
        self._idle_packages = list[Artifact]()
        self._workspace, self._rng, self._count = workspace, random.Random(seed), 0

    async def run_workload(self, client: Client) -> None:
        """Make random changes until the connection fails.

        No two clients change a release at once.
        """
        while True:
            package = (
                self._build_package()
                if not self._idle_packages or self._rng.random() < 0.5
                else self._idle_packages.pop(self._rng.randrange(len(self._idle_packages)))
            )
            current = self.releases.get(package.ident, Release(None))
            published, promoted = Release(package.checksum), Release(package.checksum, stable=True)
            if current == published:
                route, after = self._rng.choice(
                    [(routes.PROMOTE, promoted), (routes.PACKAGE_DELETE, Release(None))]
                )
            else:
                route, after = (routes.DEMOTE if current == promoted else routes.UPLOAD), published
            await self._change(client, package, route, after)
            self._idle_packages.append(package)

    def _build_package(self) -> Artifact:
        self._count += 1
        return artifact(
            self._workspace,
            ident(release=f"{20260101000000 + self._count}"),
            content=self._rng.randbytes(5_000),
        )

    async def wait_for_changes(self, count: int) -> None:
        """Wait until the depot has acknowledged `count` more changes."""
        target_count = self.acknowledged + count
        await until_async(
            "more changes are acknowledged",
            lambda: self.acknowledged >= target_count,
            interval_s=0.002,
        )

    async def wait_for_503(self) -> None:
        """Wait until another request fails with 503."""
        before = self.status_counts[503]
        await until_async("a request fails with 503", lambda: self.status_counts[503] > before)

    async def _change(
        self, client: Client, package: Artifact, route: routes.Route, after: Release
    ) -> None:
        before = self.releases.get(package.ident, Release(None))
        try:
            status = await self._request(client, package, route)
        except aiohttp.ClientError, OSError, asyncio.CancelledError:
            self.unacknowledged[package.ident] = before, after
            raise
        self.status_counts[status] += 1
        # Nothing changed. The depot may be removing the file of a deleted release.
        if status == 503:
            await asyncio.sleep(0.05)
            return
        assert status in (200, 201, 204), f"{route.method} {package.ident}: {status}"
        self.releases[package.ident] = after
        self.acknowledged += 1

    async def _request(self, client: Client, package: Artifact, route: routes.Route) -> int:
        if route is routes.UPLOAD:
            return await client.upload(package)
        channel_param = {} if route is routes.PACKAGE_DELETE else {"channel": channels.STABLE}
        return await client.status(route, **ident_params(package.ident), **channel_param)

    async def find_mismatches(self, store: Store) -> list[str]:
        """Describe each release whose catalog state differs from the acknowledged state."""
        mismatches = list[str]()
        for release_id, release in self.releases.items():
            package = await store.read(
                lambda reader, release_id=release_id: reader.get_package(release_id, "x86_64-linux")
            )
            current = (
                Release(None)
                if package is None
                else Release(package.artifact.checksum, stable=channels.STABLE in package.channels)
            )
            if current not in self.unacknowledged.get(release_id, (release,)):
                mismatches.append(f"{release_id} was acknowledged as {release} and is {current}")
        return mismatches
