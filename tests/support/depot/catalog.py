"""Helpers for tests that use the depot's catalog (its metadata database) without a server."""

from __future__ import annotations

import itertools
from dataclasses import replace

from depot.server.database.catalog import (
    ArtifactMetadata,
    DepotAccount,
    Package,
)
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.storage.interfaces import Catalog
from hart.ident import Ident

LINUX, ARM = "x86_64-linux", "aarch64-linux"


def open_postgres(url: str) -> Catalog:
    from depot.server.storage import postgres

    return postgres.open_postgres(url)


def make_metadata(text: str, target: str = LINUX, **fields: object) -> ArtifactMetadata:
    """Return artifact metadata for the ident `text`, with `fields` overriding the defaults."""
    defaults = ArtifactMetadata(
        ident=Ident.parse(text),
        target=target,
        checksum="00" * 32,
        size=1,
        key_name="acme-20260102030405",
        package_type="Standard",
        is_a_service=True,
        deps=("core/glibc/1/20260101000000",),
        tdeps=(),
        build_deps=(),
        build_tdeps=(),
        exposes=(80,),
        manifest="m",
        config="c",
    )
    return replace(defaults, **fields)  # type: ignore[arg-type]


class CatalogDriver:
    """A wrapper that writes to a catalog as the account alice, one microsecond apart."""

    def __init__(self, catalog: Catalog) -> None:
        self.catalog = catalog
        self._ticks = itertools.count(1_000_000)
        self.alice = DepotAccount(id=0, name="alice", created_us=0)

    async def start(self) -> None:
        """Create the account alice and her origin acme."""
        self.alice = await self.change(lambda writer: writer.ensure_account("alice"))
        await self.change(lambda writer: writer.add_origin("acme", self.alice.id))

    async def change(self, act: object) -> object:
        """Run `act` in a write transaction and return its result."""
        return await self.catalog.write(act, by="alice", at_us=next(self._ticks))  # type: ignore[arg-type]

    async def publish(self, text: str, target: str = LINUX, **fields: object) -> Package:
        package = await self.change(
            lambda writer: writer.add_package(make_metadata(text, target, **fields), self.alice.id)
        )
        assert isinstance(package, Package)
        return package

    async def promote(self, package: Package, channel: str) -> bool:
        """Add a package to a channel, creating it if needed. Return whether it was added."""

        def act(writer: SqliteWriter) -> bool:
            destination = writer.reader.get_channel("acme", channel) or writer.add_channel(
                "acme", channel, self.alice.id
            )
            return writer.promote(destination, package)

        return bool(await self.change(act))

    async def latest(
        self, text: str, channel: str | None = None, target: str = LINUX
    ) -> str | None:
        """Return the ident of the latest release that matches `text`, if any."""
        package = await self.catalog.read(
            lambda reader: reader.get_latest_release(Ident.parse(text), target, channel=channel)
        )
        return str(package.ident) if package else None
