"""Hosts whose addresses are only IPv6, come late, or change: real supervisors in namespaces of
their own.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from tests.support.fleet.namespaces import possible
from tests.support.ring.cable import Cable, cable
from tests.support.ring.real_ring import APP, DB, healths
from tests.support.supervisor.real_supervisor import Supervised, lay_package, supervised

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(bool(possible()), reason="needs network namespaces"),
]

KEY = generate_ring_key("prod", "20260101000000")
SELF = {**DB, "config/db.conf": "{{sys.ip}}\n", "hooks/reconfigure": "#!/bin/sh\ntrue\n"}


@pytest.fixture
def wire() -> Iterator[Cable]:
    with cable() as made:
        yield made


def root(path: Path, number: int) -> Root:
    made = Root(path / f"h{number}")
    if not made.path.exists():
        KeyCache(made.keys).store(KEY)
    return made


def advertised(host: Supervised) -> str:
    found: str = host.ask("ring status")["advertised"]
    return found


def living(host: Supervised) -> int:
    return list(healths(host).values()).count("alive")


def test_hosts_with_ipv6_only_find_and_feed_each_other(tmp_path: Path, wire: Cable) -> None:
    """By default: nobody has to name an address."""
    wire.give(0, "fd00:7::1/64")
    wire.give(1, "fd00:7::2/64")
    a, b = root(tmp_path, 0), root(tmp_path, 1)
    lay_package(a, "t/db/1/20260101000000", files=DB)
    lay_package(b, "t/app/1/20260101000000", files=APP)
    with (
        supervised(a, "--no-mdns", within=wire.within(0)) as first,
        supervised(b, "--no-mdns", "--peer=fd00:7::1", within=wire.within(1)) as second,
    ):
        assert (advertised(first), advertised(second)) == ("[fd00:7::1]:9638", "[fd00:7::2]:9638")
        first.until("both are there", lambda: living(first) == living(second) == 2)
        first.load("t/db")
        second.load("t/app", binds=["db:db.default"])
        assert (b.service("app") / "config" / "app.conf").read_text() == "db=fd00:7::1:7000\n"


def test_an_address_that_comes_late_and_changes_is_followed(tmp_path: Path, wire: Cable) -> None:
    """Other hosts never hear of a loopback address, and a service is restarted only when its own
    files ask for it.
    """
    wire.give(1, "10.7.0.2/24")
    a, b = root(tmp_path, 0), root(tmp_path, 1)
    lay_package(a, "t/db/1/20260101000000", files=SELF)
    rendered = a.service("db") / "config" / "db.conf"
    with (
        supervised(b, "--no-mdns", within=wire.within(1)) as second,
        supervised(a, "--no-mdns", "--peer=10.7.0.2", within=wire.within(0)) as first,
    ):

        def where() -> set[str]:
            return {row["address"] for row in second.ask("ring members")["rows"]}

        assert "has no address" in first.ask("ring status")["alone"]
        pid = first.load("t/db")["pid"]
        assert rendered.read_text() == "127.0.0.1\n"
        wire.give(0, "10.7.0.1/24")
        second.until("it has come", lambda: living(second) == 2)
        assert where() == {"10.7.0.2:9638", "10.7.0.1:9638"}
        first.until("it is rendered", lambda: rendered.read_text() == "10.7.0.1\n")
        wire.take(0, "10.7.0.1/24")
        wire.give(0, "10.7.0.9/24")
        second.until(
            "its new address is known",
            lambda: where() == {"10.7.0.2:9638", "10.7.0.9:9638"} and living(second) == 2,
        )
        first.until("it is rendered again", lambda: rendered.read_text() == "10.7.0.9\n")
        assert first.row("db")["pid"] == pid
