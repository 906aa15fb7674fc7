"""A test host that installs packages from a simulated depot."""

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
    create_trusted_keys,
    ident,
    make_package,
)

APP, LIB, BASE = ident("acme/app"), ident("acme/lib"), ident("base/libc")
FAST_SETTINGS = ClientSettings(backoff=Backoff(tries=2, connect_tries=1, first_s=0.001))


@pytest_asyncio.fixture
async def simulator() -> AsyncIterator[Simulator]:
    async with Simulator() as depot:
        yield depot


class Host:
    """An installation root whose key cache trusts the given origins."""

    def __init__(self, directory: Path, simulator: Simulator, *trusted: str) -> None:
        self.build_dir = directory / "made"
        self.tree = InstalledTree(Root(directory / "root"))
        self.keys = create_trusted_keys(directory / "root/cache/keys", *trusted)
        self.simulator = simulator
        self.settings = FAST_SETTINGS
        self.events: list[Event] = []

    def publish(self, name: str, *channels: str, **options: Any) -> Path:
        path = make_package(self.build_dir, name, **options)
        self.simulator.add(path, *channels)
        return path

    def publish_app(self) -> None:
        """Publish acme/app, its dependency acme/lib, and their dependency base/libc."""
        self.publish("base/libc")
        self.publish("acme/lib", needs=(BASE,))
        self.publish("acme/app", needs=(LIB, BASE))

    async def install(
        self,
        package: str | Ident,
        *,
        channel: str = "stable",
        offline: bool = False,
        **options: Any,
    ) -> InstallReport:
        name = Ident.parse(package) if isinstance(package, str) else package
        common = {"channel": channel, "target": TARGET, "progress": self.events.append, **options}
        if offline:
            return await install(None, self.tree, self.keys, name, **common)
        async with Depot(self.simulator.url, pace=self.settings) as depot:
            return await install(depot, self.tree, self.keys, name, **common)

    async def install_file(self, path: Path, **options: Any) -> InstallReport:
        async with Depot(self.simulator.url, pace=self.settings) as depot:
            return await install_file(
                depot,
                self.tree,
                self.keys,
                path,
                target=TARGET,
                progress=self.events.append,
                **options,
            )

    def events_of_type(self, kind: type) -> list[Any]:
        """Return the recorded progress events of one type."""
        return [event for event in self.events if isinstance(event, kind)]

    @property
    def installed(self) -> set[str]:
        return {str(package.ident) for package in self.tree.list()}

    def cache_path(self, release: Ident) -> Path:
        """Return the path of a release in the artifact cache."""
        return self.tree.root.artifacts / release.archive_name(TARGET)
