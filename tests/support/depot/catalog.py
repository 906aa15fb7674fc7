"""DESCRIBE ME."""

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


def new(text: str, target: str = LINUX, **fields: object) -> ArtifactMetadata:
    made = ArtifactMetadata(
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
    return replace(made, **fields)  # type: ignore[arg-type]


class Story:
    """Changes by alice, one microsecond apart."""

    def __init__(self, kept: Catalog) -> None:
        self.kept = kept
        self._ticks = itertools.count(1_000_000)
        self.alice = DepotAccount(id=0, name="alice", created_us=0)

    async def start(self) -> None:
        self.alice = await self.change(lambda writer: writer.ensure_account("alice"))
        await self.change(lambda writer: writer.add_origin("acme", self.alice.id))

    async def change(self, act: object) -> object:  # the test says what comes back
        return await self.kept.write(act, by="alice", at_us=next(self._ticks))  # type: ignore[arg-type]

    async def publish(self, text: str, target: str = LINUX, **fields: object) -> Package:
        made = await self.change(
            lambda writer: writer.add_package(new(text, target, **fields), self.alice.id)
        )
        assert isinstance(made, Package)
        return made

    async def promote(self, package: Package, channel: str) -> bool:
        def act(writer: SqliteWriter) -> bool:
            into = writer.reader.get_channel("acme", channel) or writer.add_channel(
                "acme", channel, self.alice.id
            )
            return writer.promote(into, package)

        return bool(await self.change(act))

    async def latest(
        self, text: str, channel: str | None = None, target: str = LINUX
    ) -> str | None:
        found = await self.kept.read(
            lambda reader: reader.get_latest_release(Ident.parse(text), target, channel=channel)
        )
        return str(found.ident) if found else None
