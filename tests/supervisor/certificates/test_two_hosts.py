"""Tests in which two real supervisors share certificates from Pebble, an ACME test CA.

The test domain resolves to both hosts. Exit code 6 means a conflict, and 7 means "unavailable".
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from datetime import datetime
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

import pytest

from supervisor.base import clock
from tests.support import forked
from tests.support.certificates.pebble import BINDING, Pebble, pebble
from tests.support.certificates.rate_limiter import RETRY_AFTER_S, rate_limiting_proxy
from tests.support.ring.pair import two_hosts
from tests.support.supervisor.real_supervisor import RECONFIGURE, RealSupervisor, install_package

pytestmark = pytest.mark.network
NAME = "www.example.com"


class ChallengeHandler(SimpleHTTPRequestHandler):
    """A handler that serves HTTP-01 challenge responses, like a host's web server."""

    def translate_path(self, path: str) -> str:
        return str(Path(self.directory) / "challenges" / path.rpartition("/")[2])

    def log_message(self, *_: Any) -> None: ...


@pytest.fixture
def authority(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Pebble]:
    with pebble(tmp_path / "pebble", needs_binding=getattr(request, "param", False)) as server:
        yield server


@pytest.fixture
def hosts(tmp_path: Path, authority: Pebble) -> Iterator[tuple[RealSupervisor, RealSupervisor]]:
    with two_hosts(
        tmp_path,
        lambda root: install_package(
            root, "t/web/1.0/20260101000000", files={"hooks/reconfigure": RECONFIGURE}
        ),
    ) as hosts:
        servers = []
        for number, host in enumerate(hosts, 1):
            host.load("t/web")
            handler = partial(ChallengeHandler, directory=str(get_data_dir(host)))
            servers.append(ThreadingHTTPServer((f"127.0.0.{number}", authority.http_port), handler))
            Thread(target=servers[-1].serve_forever, daemon=True).start()
        authority.point(NAME, "127.0.0.1", "127.0.0.2")
        yield hosts
        for server in servers:
            server.shutdown()
            server.server_close()


def get_data_dir(host: RealSupervisor) -> Path:
    return host.root.path / "svc" / "web" / "data"


def read_chain(host: RealSupervisor) -> str:
    path = get_data_dir(host) / "certificates" / NAME / "fullchain.pem"
    return path.read_text() if path.exists() else ""


def stead(host: RealSupervisor, *args: str, code: int = 0) -> str:
    result = forked.stead("certificate", *args, f"--root={host.root.path}")
    assert result.returncode == code, result.stderr
    return result.stdout + result.stderr


def wait_for_replication(first: RealSupervisor, second: RealSupervisor) -> None:
    """Wait until both hosts have the same service group records."""

    def documents(host: RealSupervisor) -> list[tuple[str, str]]:
        return sorted(
            (row["key"], row["version"])
            for row in host.send_command("ring records", prefix="group/")["rows"]
        )

    second.until("the records are replicated", lambda: documents(first) == documents(second))


def test_both_hosts_get_the_certificate_and_the_surviving_host_renews_it(
    hosts: tuple[RealSupervisor, RealSupervisor], authority: Pebble
) -> None:
    first, second = hosts
    members = ",".join(str(host.send_command("sup status")["member_id"]) for host in hosts)
    stead(
        first,
        "authority",
        "web",
        authority.directory,
        "--agree-tos",
        "--trust",
        str(authority.trust),
        "--for",
        members,
    )
    wait_for_replication(first, second)
    assert "Pebble" in stead(second, "add", "web", NAME)
    for host in hosts:
        host.until("the host has the certificate", lambda host=host: read_chain(host))
        host.until(
            "the service is reconfigured",
            lambda host=host: "hup" in (get_data_dir(host) / "notes").read_text(),
        )
    original_chain = read_chain(first)
    assert read_chain(second) == original_chain
    first.until(
        "the request is done",
        lambda: json.loads(stead(first, "list", "--json"))[0]["state"] == "renews automatically",
    )

    member_id = str(second.send_command("sup status")["member_id"])
    # The listing warns while the second host has no access to the group's secrets.
    for option, expects_warning in (("--remove", True), ("--add", False)):
        result = forked.stead(
            "config", "secret-readers", "web", option, member_id, f"--root={first.root.path}"
        )
        assert result.returncode == 0, result.stderr
        assert ("cannot read it" in stead(first, "list")) is expects_warning

    wait_for_replication(first, second)
    # The second host renews the certificate on its own.
    assert first.stop() == 0
    authority.point(NAME, "127.0.0.2")
    stead(second, "renew", "web", NAME)
    second.until(
        "the second host has a new certificate",
        lambda: read_chain(second) not in ("", original_chain),
    )


def test_unresolvable_domain_is_reported_and_does_not_block_a_valid_one(
    hosts: tuple[RealSupervisor, RealSupervisor], authority: Pebble
) -> None:
    first, _ = hosts
    members = ",".join(str(host.send_command("sup status")["member_id"]) for host in hosts)
    stead(
        first,
        "authority",
        "web",
        authority.directory,
        "--agree-tos",
        "--trust",
        str(authority.trust),
        "--for",
        members,
    )
    authority.fail_lookups("wrong.example.com")
    output = stead(first, "add", "web", "wrong.example.com", code=7)
    assert "the CA cannot connect to http://wrong.example.com" in output
    assert "next attempt after" in output
    assert "Pebble" in stead(first, "add", "web", NAME)


@pytest.mark.parametrize("authority", [True], indirect=True, ids=["with an account binding"])
def test_rate_limit_stops_orders_on_all_hosts_and_keeps_the_certificate(
    hosts: tuple[RealSupervisor, RealSupervisor], authority: Pebble, tmp_path: Path
) -> None:
    first, second = hosts
    members = ",".join(str(host.send_command("sup status")["member_id"]) for host in hosts)
    (tmp_path / "eab.key").write_text(f"{BINDING['key']}\n")
    binding = ("--eab-kid", BINDING["kid"], "--eab-key", str(tmp_path / "eab.key"))
    with rate_limiting_proxy(authority) as proxy:
        stead(
            first,
            "authority",
            "web",
            proxy.directory,
            "--agree-tos",
            "--trust",
            str(authority.trust),
            "--for",
            members,
            *binding,
        )
        assert "Pebble" in stead(first, "add", "web", NAME)
        for host in hosts:
            host.until("the host has the certificate", lambda host=host: read_chain(host))
        original_chain, started_at = read_chain(first), clock.wall()
        proxy.limited = "/order-plz"
        proxy.paths.clear()
        output = stead(first, "renew", "web", NAME, code=7)
        assert "the CA's rate limit was reached: too many certificates already issued" in output
        (stamp,) = re.findall(r"next attempt after (.+)", output)
        assert datetime.fromisoformat(stamp).timestamp() >= int(started_at) + RETRY_AFTER_S
        second.until(
            "the second host knows about the rate limit",
            lambda: "rate limit" in second.send_command("certificate list")["rows"][0]["state"],
        )
        for host in hosts:
            assert "the CA is rate-limiting requests until" in stead(
                host, "renew", "web", NAME, code=6
            )
            assert "rate limit" in stead(host, "add", "web", NAME, code=7)
            assert read_chain(host) == original_chain
    # Only the first renewal attempt reached the CA.
    assert proxy.paths == ["/dir", "/nonce-plz", "/order-plz"]
