"""Tests for the depot's built-in TLS support."""

from __future__ import annotations

import asyncio
import os
import ssl
from pathlib import Path
from urllib.parse import urlsplit

import aiohttp
import pytest

from tests.support.certificates.loopback import needs_openssl, replace_files, self_signed
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.running_depot import RunningDepot, running_depot

pytestmark = [pytest.mark.asyncio, needs_openssl]


@pytest.mark.slow
async def test_packages_are_served_over_tls(tmp_path: Path) -> None:
    """Small and large files take different code paths.

    Repeated downloads skip the hashing.
    """
    tls = self_signed(tmp_path, "depot")
    async with running_depot(tmp_path / "data", tls=tls) as depot:
        context = ssl.create_default_context(cafile=tls.certificate)
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context)) as session:
            over_tls = RunningDepot(depot.store, depot.url, depot.prefix, session)
            assert depot.url.startswith("https://")
            token = await over_tls.create_acme_origin()
            for size in (100, 3_000_000):
                package = artifact(tmp_path / "w", ident(f"p{size}"), content=os.urandom(size))
                assert (await over_tls.upload(package, token)).status == 201
                for _ in range(3):
                    response = await over_tls.request(f"/depot/pkgs/{package.ident}/download")
                    assert (response.status, response.data == package.data) == (200, True)


async def test_a_renewed_certificate_is_used_without_a_restart(tmp_path: Path) -> None:
    tls = self_signed(tmp_path, "first")
    async with running_depot(tmp_path / "data", tls=tls) as depot:
        replace_files(tls, self_signed(tmp_path, "second"))
        certificate = await asyncio.to_thread(
            ssl.get_server_certificate, (urlsplit(depot.url).hostname, depot.port)
        )
        assert certificate.strip() == tls.certificate.read_text().strip()
