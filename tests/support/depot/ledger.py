"""Clients that publish, promote, demote and delete without end, and a ledger of what the depot has
acknowledged to them.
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
from tests.support.depot.running_depot import parts
from tests.support.waiting import until_async


@dataclass(frozen=True, slots=True)
class Release:
    """What the depot has of one. `checksum` None: nothing."""

    checksum: str | None
    stable: bool = False


class Ledger:
    """One for a whole test; clients come and go."""

    def __init__(self, workspace: Path, seed: int) -> None:
        self.releases = dict[Ident, Release]()  # acknowledged
        # before and after a request that got no answer
        self.doubtful = dict[Ident, tuple[Release, Release]]()
        self.acknowledged = 0
        self.answers = Counter[int]()
        self._free = list[Artifact]()
        self._workspace, self._chance, self._count = workspace, random.Random(seed), 0

    async def work(self, client: Client) -> None:
        """Until the server is gone: with new releases, and with those that no other client changes
        just now.
        """
        while True:
            made = (
                self._new()
                if not self._free or self._chance.random() < 0.5
                else self._free.pop(self._chance.randrange(len(self._free)))
            )
            now = self.releases.get(made.ident, Release(None))
            published, promoted = Release(made.checksum), Release(made.checksum, stable=True)
            if now == published:
                route, after = self._chance.choice(
                    [(routes.PROMOTE, promoted), (routes.PACKAGE_DELETE, Release(None))]
                )
            else:
                route, after = (routes.DEMOTE if now == promoted else routes.UPLOAD), published
            await self._change(client, made, route, after)
            self._free.append(made)

    def _new(self) -> Artifact:
        self._count += 1
        return artifact(
            self._workspace,
            ident(release=f"{20260101000000 + self._count}"),
            content=self._chance.randbytes(5_000),
        )

    async def more(self, count: int) -> None:
        """Returns after so many further acknowledgements."""
        wanted = self.acknowledged + count
        await until_async(
            "more changes are acknowledged", lambda: self.acknowledged >= wanted, interval_s=0.002
        )

    async def refused(self) -> None:
        """Returns after a client was asked to try again later."""
        before = self.answers[503]
        await until_async("a request fails with 503", lambda: self.answers[503] > before)

    async def _change(
        self, client: Client, made: Artifact, route: routes.Route, after: Release
    ) -> None:
        before = self.releases.get(made.ident, Release(None))
        try:
            status = await self._request(client, made, route)
        except (aiohttp.ClientError, OSError, asyncio.CancelledError):
            self.doubtful[made.ident] = before, after
            raise
        self.answers[status] += 1
        if status == 503:  # nothing has changed; the file of a deleted release may just be removed
            await asyncio.sleep(0.05)
            return
        assert status in (200, 201, 204), f"{route.method} {made.ident}: {status}"
        self.releases[made.ident] = after
        self.acknowledged += 1

    async def _request(self, client: Client, made: Artifact, route: routes.Route) -> int:
        if route is routes.UPLOAD:
            return await client.upload(made)
        place = {} if route is routes.PACKAGE_DELETE else {"channel": channels.STABLE}
        return await client.status(route, **parts(made.ident), **place)

    async def differences(self, store: Store) -> list[str]:
        """Where the catalog is not as acknowledged."""
        found = list[str]()
        for of, release in self.releases.items():
            package = await store.read(lambda reader, of=of: reader.get_package(of, "x86_64-linux"))
            now = (
                Release(None)
                if package is None
                else Release(package.artifact.checksum, stable=channels.STABLE in package.channels)
            )
            if now not in self.doubtful.get(of, (release,)):
                found.append(f"{of} was acknowledged as {release} and is {now}")
        return found
