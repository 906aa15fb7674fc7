"""Tests that a mirror can serve the releases listed in the signed channel states that it serves.

A channel state is a signed list of the channel's releases, from which hosts choose what to install.
A mirror is a depot that caches an upstream depot.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from depot import routes
from depot.client.api import Depot
from depot.server.database.trust_records import get_revoked_keys
from depot.server.mirror import upstream
from steadlib.errors import TrustError, UnavailableError
from tests.support.depot.revocation import GOOD_RELEASE
from tests.support.depot.running_depot import running_depot
from tests.support.depot.tcp_relay import TcpRelay
from tests.support.depot.trust import NEW_KEY, OLD_KEY, AcmeOrigin, run_acme_origin

pytestmark = [pytest.mark.asyncio, pytest.mark.slow]


@asynccontextmanager
async def running_mirror(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[tuple[AcmeOrigin, AcmeOrigin, TcpRelay]]:
    """Yield an upstream, a mirror that has web 1.0 of a signed channel, and their connection."""
    monkeypatch.setattr(upstream, "RECHECK_INTERVAL_S", 0.0)
    monkeypatch.setattr(upstream, "REFRESH_WAIT_S", 60.0)
    async with run_acme_origin(tmp_path) as acme:
        await acme.laptop.run("origin sign", "acme", "stable")
        await acme.publish("1.0")
        relay = TcpRelay(int(acme.depot.url.rpartition(":")[2]))
        await relay.connect()
        try:
            url = f"http://127.0.0.1:{relay.port}"
            async with running_depot(tmp_path / "mirror", upstream=url) as depot:
                mirror = AcmeOrigin(tmp_path / "site", depot, "")
                assert await mirror.computer("first").install_latest() == "1.0"
                async with asyncio.timeout(15):
                    yield acme, mirror, relay
        finally:
            await relay.cut()


def break_downloads(monkeypatch: pytest.MonkeyPatch, *, hangs: bool) -> asyncio.Event:
    """Make each download of a version 2.0 hang or fail. Return an event for the first attempt."""
    download_record, attempted = Depot.download_record, asyncio.Event()

    async def download(depot: Depot, record: Any, **options: Any) -> Path:
        if record.ident.version != "2.0":
            return await download_record(depot, record, **options)
        attempted.set()
        if hangs:
            await asyncio.Event().wait()
        raise UnavailableError("storage", "is not responding")

    monkeypatch.setattr(Depot, "download_record", download)
    return attempted


async def test_refreshing_a_state_prefetches_new_releases_and_their_dependencies(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_mirror(tmp_path, monkeypatch) as (acme, mirror, relay):
        library = (await acme.publish("1.0", name="library", channel=None)).ident
        await acme.publish("2.0", deps=(library,), tdeps=(library,))
        await acme.publish("1.0", name="other")
        # Installing an unrelated package refreshes the state, which prefetches web 2.0.
        await mirror.computer("first").run("pkg install", "acme/other")
        monkeypatch.setattr(upstream, "REFRESH_WAIT_S", 0.05)
        async with relay.stalled():
            assert await mirror.computer("new").install_latest() == "2.0"


async def test_a_hanging_download_delays_a_release_but_not_a_revocation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_mirror(tmp_path, monkeypatch) as (acme, mirror, _):
        await acme.publish("2.0", key=NEW_KEY)
        break_downloads(monkeypatch, hangs=True)
        monkeypatch.setattr(upstream, "REFRESH_WAIT_S", 0.2)
        assert await mirror.computer("new").install_latest() == "1.0"

        # OLD_KEY signed web 1.0 (GOOD_RELEASE). Each request makes the mirror check its upstream.
        await acme.laptop.run("origin key revoke", OLD_KEY.key)
        while not await mirror.depot.store.read(lambda reader: get_revoked_keys(reader, "acme")):
            await mirror.depot.request(routes.KEY_LATEST, origin="acme")
        with pytest.raises(TrustError):
            await mirror.computer("last").run("pkg install", GOOD_RELEASE, "--fetch-keys")


async def test_a_release_that_cannot_be_downloaded_does_not_freeze_the_channel(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_mirror(tmp_path, monkeypatch) as (acme, mirror, _):
        await acme.publish("2.0")
        await acme.publish("1.0", name="other")
        attempted = break_downloads(monkeypatch, hangs=False)
        # This succeeds only if the mirror serves the new state, despite failing to fetch web 2.0.
        await mirror.computer("first").run("pkg install", "acme/other")
        assert attempted.is_set()
