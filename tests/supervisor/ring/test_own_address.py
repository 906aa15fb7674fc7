"""End-to-end tests for hosts with IPv6-only, late or changing addresses.

Two real supervisors run in network namespaces that are connected by a veth pair.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from tests.support.fleet.namespaces import find_namespace_obstacle
from tests.support.ring.real_ring import APP, DB, get_member_health
from tests.support.ring.veth_pair import VethPair, veth_pair
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(bool(find_namespace_obstacle()), reason="needs network namespaces"),
]

KEY = generate_ring_key("prod", "20260101000000")
DB_WITH_OWN_IP = {**DB, "config/db.conf": "{{sys.ip}}\n", "hooks/reconfigure": "#!/bin/sh\ntrue\n"}


@pytest.fixture
def link() -> Iterator[VethPair]:
    with veth_pair() as pair:
        yield pair


def make_root(path: Path, number: int) -> Root:
    root = Root(path / f"h{number}")
    if not root.path.exists():
        KeyCache(root.keys).store(KEY)
    return root


def get_advertised_address(host: RealSupervisor) -> str:
    address: str = host.send_command("ring status")["advertised"]
    return address


def count_alive(host: RealSupervisor) -> int:
    return list(get_member_health(host).values()).count("alive")


def test_ipv6_only_hosts_form_a_ring_and_resolve_binds(tmp_path: Path, link: VethPair) -> None:
    """The hosts detect their own addresses without any option."""
    link.add_address(0, "fd00:7::1/64")
    link.add_address(1, "fd00:7::2/64")
    a, b = make_root(tmp_path, 0), make_root(tmp_path, 1)
    install_package(a, "t/db/1/20260101000000", files=DB)
    install_package(b, "t/app/1/20260101000000", files=APP)
    with (
        run_supervisor(a, "--no-mdns", within=link.within(0)) as first,
        run_supervisor(b, "--no-mdns", "--peer=fd00:7::1", within=link.within(1)) as second,
    ):
        assert (get_advertised_address(first), get_advertised_address(second)) == (
            "[fd00:7::1]:9638",
            "[fd00:7::2]:9638",
        )
        first.until("both hosts are alive", lambda: count_alive(first) == count_alive(second) == 2)
        first.load("t/db")
        second.load("t/app", binds=["db:db.default"])
        assert (b.service("app") / "config" / "app.conf").read_text() == "db=fd00:7::1:7000\n"


def test_late_and_changed_addresses_are_advertised_and_rendered(
    tmp_path: Path, link: VethPair
) -> None:
    """Peers never see a loopback address, and the service is reconfigured without a restart."""
    link.add_address(1, "10.7.0.2/24")
    a, b = make_root(tmp_path, 0), make_root(tmp_path, 1)
    install_package(a, "t/db/1/20260101000000", files=DB_WITH_OWN_IP)
    rendered = a.service("db") / "config" / "db.conf"
    with (
        run_supervisor(b, "--no-mdns", within=link.within(1)) as second,
        run_supervisor(a, "--no-mdns", "--peer=10.7.0.2", within=link.within(0)) as first,
    ):

        def list_addresses() -> set[str]:
            return {row["address"] for row in second.send_command("ring members")["rows"]}

        # `alone` explains why the host has no peers.
        assert "has no address" in first.send_command("ring status")["alone"]
        pid = first.load("t/db")["pid"]
        assert rendered.read_text() == "127.0.0.1\n"
        link.add_address(0, "10.7.0.1/24")
        second.until("the first host has joined", lambda: count_alive(second) == 2)
        assert list_addresses() == {"10.7.0.2:9638", "10.7.0.1:9638"}
        first.until("the address is rendered", lambda: rendered.read_text() == "10.7.0.1\n")
        link.remove_address(0, "10.7.0.1/24")
        link.add_address(0, "10.7.0.9/24")
        second.until(
            "the new address is known",
            lambda: (
                list_addresses() == {"10.7.0.2:9638", "10.7.0.9:9638"} and count_alive(second) == 2
            ),
        )
        first.until("the new address is rendered", lambda: rendered.read_text() == "10.7.0.9\n")
        assert first.service_status("db")["pid"] == pid
