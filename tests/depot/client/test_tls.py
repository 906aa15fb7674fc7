"""Depots behind `https://`: whom commands trust."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.depot.tls_server import certificate, pytestmark, url

__all__ = ["certificate", "pytestmark", "url"]  # Fixtures.


def stead(*words: str, url: str, trusted: str, home: Path) -> subprocess.CompletedProcess[str]:
    env = {
        **os.environ,
        "STEAD_ROOT": str(home),
        "STEAD_DEPOT_URL": url,
        "SSL_CERT_FILE": trusted,
        "SSL_CERT_DIR": str(home / "none"),
    }
    return subprocess.run(
        [sys.executable, "-m", "stead", *words],
        env=env,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def test_a_depot_is_trusted_by_the_hosts_authorities_or_ssl_cert_file(
    url: str, certificate: str, tmp_path: Path
) -> None:
    """There is an answer, though not a depot's; without the authority there is none."""
    known = stead("pkg", "search", "x", url=url, trusted=certificate, home=tmp_path)
    assert "there is no depot at" in known.stderr
    unknown = stead("pkg", "search", "x", url=url, trusted=str(tmp_path / "none"), home=tmp_path)
    assert (unknown.returncode, "its TLS certificate is not trusted" in unknown.stderr) == (
        4,
        True,
    ), unknown.stderr


def test_doctor_trusts_whom_other_commands_trust(
    url: str, certificate: str, tmp_path: Path
) -> None:
    """It asks with a connection of its own."""
    done = stead("doctor", "--json", url=url, trusted=certificate, home=tmp_path)
    levels = {row["check"]: row["level"] for row in json.loads(done.stdout)}
    assert levels["depot"] == "ok", done.stdout


@pytest.mark.parametrize(
    ("trusted", "host", "cause"),
    [
        (True, "127.0.0.1", "a web server"),
        (False, "127.0.0.1", "not trusted"),
        (True, "localhost", "not trusted"),
    ],
)
def test_the_client_checks_authority_and_name(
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
    done = subprocess.run(
        [sys.executable, "-c", code],
        env=env,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert cause in done.stderr.splitlines()[-1]
