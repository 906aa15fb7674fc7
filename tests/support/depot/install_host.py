"""DESCRIBE ME."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest_asyncio

from depot.client.api import Depot
from depot.client.install import Event, InstallReport, install, install_file
from depot.client.requests import ClientSettings
from depot.client.retry import Backoff
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.root import Root
from tests.support.depot.simulator import (
    TARGET,
    Simulator,
    ident,
    make_package,
    trusting,
)

APP, LIB, BASE = ident("acme/app"), ident("acme/lib"), ident("base/libc")
BRISK = ClientSettings(
    connect_s=2, read_s=0.3, request_s=2, backoff=Backoff(tries=2, connect_tries=1, first_s=0.001)
)


@pytest_asyncio.fixture
async def simulator() -> AsyncIterator[Simulator]:
    async with Simulator() as made:
        yield made


class Host:
    """A root with its key cache, and one depot."""

    def __init__(self, directory: Path, simulator: Simulator, *trusted: str) -> None:
        self.made = directory / "made"
        self.tree = InstalledTree(Root(directory / "root"))
        self.keys = trusting(directory / "root/cache/keys", *trusted)
        self.simulator = simulator
        self.events: list[Event] = []

    def publish(self, name: str, *channels: str, **more: Any) -> Path:
        path = make_package(self.made, name, **more)
        self.simulator.add(path, *channels)
        return path

    def publish_app(self) -> None:
        """acme/app needs acme/lib needs base/libc, in this order in TDEPS."""
        self.publish("base/libc")
        self.publish("acme/lib", needs=(BASE,))
        self.publish("acme/app", needs=(LIB, BASE))

    async def install(
        self, wanted: str | Ident, *, channel: str = "stable", offline: bool = False, **more: Any
    ) -> InstallReport:
        name = Ident.parse(wanted) if isinstance(wanted, str) else wanted
        common = {"channel": channel, "target": TARGET, "progress": self.events.append, **more}
        if offline:
            return await install(None, self.tree, self.keys, name, **common)
        async with Depot(self.simulator.url, pace=BRISK) as depot:
            return await install(depot, self.tree, self.keys, name, **common)

    async def install_file(self, path: Path, **more: Any) -> InstallReport:
        async with Depot(self.simulator.url, pace=BRISK) as depot:
            return await install_file(
                depot,
                self.tree,
                self.keys,
                path,
                target=TARGET,
                progress=self.events.append,
                **more,
            )

    def told(self, kind: type) -> list[Any]:
        return [event for event in self.events if isinstance(event, kind)]

    @property
    def installed(self) -> set[str]:
        return {str(package.ident) for package in self.tree.list()}

    def cached(self, who: Ident) -> Path:
        return self.tree.root.artifacts / who.archive_name(TARGET)
