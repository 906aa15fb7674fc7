"""Two real supervisors, and Pebble as their authority. All names lead to both, as they do with two
addresses in DNS.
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
from tests.support.certificates.rate_limiter import RETRY_AFTER_S, limiting_front
from tests.support.ring.pair import two_hosts
from tests.support.supervisor.real_supervisor import RECONFIGURE, Supervised, lay_package

pytestmark = pytest.mark.network
NAME = "www.example.com"


class Site(SimpleHTTPRequestHandler):
    """Answers to challenges as the web server of a host does."""

    def translate_path(self, path: str) -> str:
        return str(Path(self.directory) / "challenges" / path.rpartition("/")[2])

    def log_message(self, *_: Any) -> None: ...


@pytest.fixture
def authority(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Pebble]:
    with pebble(tmp_path / "pebble", needs_binding=getattr(request, "param", False)) as found:
        yield found


@pytest.fixture
def hosts(tmp_path: Path, authority: Pebble) -> Iterator[tuple[Supervised, Supervised]]:
    with two_hosts(
        tmp_path,
        lambda root: lay_package(
            root, "t/web/1.0/20260101000000", files={"hooks/reconfigure": RECONFIGURE}
        ),
    ) as hosts:
        servers = []
        for number, host in enumerate(hosts, 1):
            host.load("t/web")
            handler = partial(Site, directory=str(data(host)))
            servers.append(ThreadingHTTPServer((f"127.0.0.{number}", authority.http_port), handler))
            Thread(target=servers[-1].serve_forever, daemon=True).start()
        authority.point(NAME, "127.0.0.1", "127.0.0.2")
        yield hosts
        for server in servers:
            server.shutdown()
            server.server_close()


def data(host: Supervised) -> Path:
    return host.root.path / "svc" / "web" / "data"


def chain(host: Supervised) -> str:
    path = data(host) / "certificates" / NAME / "fullchain.pem"
    return path.read_text() if path.exists() else ""


def stead(host: Supervised, *words: str, code: int = 0) -> str:
    done = forked.stead("certificate", *words, f"--root={host.root.path}")
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


def until_told(one: Supervised, two: Supervised) -> None:
    """Both have the same documents of groups."""

    def documents(host: Supervised) -> list[tuple[str, str]]:
        return sorted(
            (row["key"], row["version"])
            for row in host.ask("ring records", prefix="group/")["rows"]
        )

    two.until("it has what the other host knows", lambda: documents(one) == documents(two))


def test_both_hosts_get_a_certificate_and_the_last_one_renews_it(
    hosts: tuple[Supervised, Supervised], authority: Pebble
) -> None:
    one, two = hosts
    members = ",".join(str(host.ask("sup status")["member_id"]) for host in hosts)
    stead(
        one,
        "authority",
        "web",
        authority.directory,
        "--agree-tos",
        "--trust",
        str(authority.trust),
        "--for",
        members,
    )
    until_told(one, two)
    assert "Pebble" in stead(two, "add", "web", NAME)
    for host in hosts:
        host.until("both have it", lambda host=host: chain(host))
        host.until(
            "both are reconfigured", lambda host=host: "hup" in (data(host) / "notes").read_text()
        )
    first = chain(one)
    assert chain(two) == first
    one.until(
        "the request is done",
        lambda: json.loads(stead(one, "list", "--json"))[0]["state"] == "renews automatically",
    )

    own = str(two.ask("sup status")["member_id"])
    for option, said in (("--remove", True), ("--add", False)):
        done = forked.stead(
            "config", "secret-readers", "web", option, own, f"--root={one.root.path}"
        )
        assert done.returncode == 0, done.stderr
        assert ("cannot read it" in stead(one, "list")) is said

    until_told(one, two)
    assert one.stop() == 0
    authority.point(NAME, "127.0.0.2")
    stead(two, "renew", "web", NAME)
    two.until("the other host has another one", lambda: chain(two) not in ("", first))


def test_a_wrong_name_gets_a_reason_and_a_right_one_its_certificate(
    hosts: tuple[Supervised, Supervised], authority: Pebble
) -> None:
    one, _ = hosts
    members = ",".join(str(host.ask("sup status")["member_id"]) for host in hosts)
    stead(
        one,
        "authority",
        "web",
        authority.directory,
        "--agree-tos",
        "--trust",
        str(authority.trust),
        "--for",
        members,
    )
    authority.forget("wrong.example.com")
    told = stead(one, "add", "web", "wrong.example.com", code=7)
    assert "the CA cannot connect to http://wrong.example.com" in told
    assert "next attempt after" in told
    assert "Pebble" in stead(one, "add", "web", NAME)


@pytest.mark.parametrize("authority", [True], indirect=True, ids=["with an account binding"])
def test_after_a_rate_limit_no_host_asks_and_the_certificate_stays(
    hosts: tuple[Supervised, Supervised], authority: Pebble, tmp_path: Path
) -> None:
    one, two = hosts
    members = ",".join(str(host.ask("sup status")["member_id"]) for host in hosts)
    (tmp_path / "eab.key").write_text(f"{BINDING['key']}\n")
    binding = ("--eab-kid", BINDING["kid"], "--eab-key", str(tmp_path / "eab.key"))
    with limiting_front(authority) as front:
        stead(
            one,
            "authority",
            "web",
            front.directory,
            "--agree-tos",
            "--trust",
            str(authority.trust),
            "--for",
            members,
            *binding,
        )
        assert "Pebble" in stead(one, "add", "web", NAME)
        for host in hosts:
            host.until("both have it", lambda host=host: chain(host))
        first, began = chain(one), clock.wall()
        front.limited = "/order-plz"
        front.paths.clear()
        told = stead(one, "renew", "web", NAME, code=7)
        assert "the CA's rate limit was reached: too many certificates already issued" in told
        (stamp,) = re.findall(r"next attempt after (.+)", told)
        assert datetime.fromisoformat(stamp).timestamp() >= int(began) + RETRY_AFTER_S
        two.until(
            "the other host knows it",
            lambda: "rate limit" in two.ask("certificate list")["rows"][0]["state"],
        )
        for host in hosts:
            assert "the CA is rate-limiting requests until" in stead(
                host, "renew", "web", NAME, code=6
            )
            assert "rate limit" in stead(host, "add", "web", NAME, code=7)
            assert chain(host) == first
    assert front.paths == ["/dir", "/nonce-plz", "/order-plz"]
