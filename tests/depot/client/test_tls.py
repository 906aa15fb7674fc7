"""Tests for TLS certificate verification when connecting to a depot.

The test server always returns 404, so a "no depot" error shows that the handshake succeeded.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.depot.tls_server import certificate, pytestmark, url

__all__ = ["certificate", "pytestmark", "url"]  # Fixtures.


def stead(*arguments: str, url: str, ca_file: str, home: Path) -> subprocess.CompletedProcess[str]:
    env = {
        **os.environ,
        "STEAD_ROOT": str(home),
        "STEAD_DEPOT_URL": url,
        "SSL_CERT_FILE": ca_file,
        "SSL_CERT_DIR": str(home / "none"),
    }
    return subprocess.run(
        [sys.executable, "-m", "stead", *arguments],
        env=env,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def test_certificate_is_trusted_only_if_it_is_in_ssl_cert_file(
    url: str, certificate: str, tmp_path: Path
) -> None:
    with_ca = stead("pkg", "search", "x", url=url, ca_file=certificate, home=tmp_path)
    assert "there is no depot at" in with_ca.stderr
    without_ca = stead("pkg", "search", "x", url=url, ca_file=str(tmp_path / "none"), home=tmp_path)
    # Exit code 4 means that a verification failed.
    assert (without_ca.returncode, "its TLS certificate is not trusted" in without_ca.stderr) == (
        4,
        True,
    ), without_ca.stderr


def test_doctor_uses_the_same_trust_store_as_other_commands(
    url: str, certificate: str, tmp_path: Path
) -> None:
    """`stead doctor` opens its own connection instead of using the depot client."""
    result = stead("doctor", "--json", url=url, ca_file=certificate, home=tmp_path)
    levels = {row["check"]: row["level"] for row in json.loads(result.stdout)}
    assert levels["depot"] == "ok", result.stdout


@pytest.mark.parametrize(
    ("trusted", "host", "cause"),
    [
        # The handshake succeeds, and the client then finds a web server instead of a depot.
        (True, "127.0.0.1", "a web server"),
        (False, "127.0.0.1", "not trusted"),
        # The certificate is not valid for this name.
        (True, "localhost", "not trusted"),
    ],
)
def test_client_verifies_the_ca_and_the_host_name(
    url: str, certificate: str, trusted: bool, host: str, cause: str
) -> None:
    code = f"""
import asyncio
from depot.client.api import Depot
from hart.ident import Ident
depot = Depot({url.replace("127.0.0.1", host)!r}, sleep=lambda _: asyncio.sleep(0))
async def ask():
    async with depot:
        await depot.latest(Ident.parse("t/web"), channel="stable", target="x86_64-linux")
asyncio.run(ask())
"""
    env = {
        **os.environ,
        "SSL_CERT_FILE": certificate if trusted else os.devnull,
        "SSL_CERT_DIR": os.devnull,
    }
    result = subprocess.run(
        [sys.executable, "-c", code],
        env=env,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert cause in result.stderr.splitlines()[-1]
