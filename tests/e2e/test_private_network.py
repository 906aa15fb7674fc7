"""End-to-end tests of the private network, a WireGuard tunnel between supervisors.

Each host has its own network namespace. FRONT runs the reverse proxy, BACK runs the application
`shop`, and OUTSIDER runs a proxy without a tunnel.
"""

from __future__ import annotations

import hashlib
import json
import os
import random
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.toml import dumps
from supervisor.model.private_network import NETWORK_GROUP, NETWORK_SERVICE
from tests.support.fleet.tunnel_ring import (
    BACK,
    FRONT,
    OUTSIDER,
    TUNNEL_ADDRESSES,
    Ring,
    running_ring,
)
from tests.support.network_isolation import capture
from tests.support.supervisor.real_supervisor import (
    RealSupervisor,
)

pytestmark = [
    pytest.mark.slow,
    pytest.mark.network,
    pytest.mark.timeout(1400),
    pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces require root"),
]

APPLICATION = """
import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Client", self.client_address[0])
        self.end_headers()
        self.wfile.write(body)
    def log_message(self, *_): pass
http.server.ThreadingHTTPServer(("0.0.0.0", 8000), Handler).serve_forever()
"""


@pytest.fixture
def ring(tmp_path: Path) -> Iterator[Ring]:
    with running_ring(tmp_path, APPLICATION) as ring:
        yield ring


def read_bound_address(host: RealSupervisor) -> str:
    """Return the address of `shop` in the rendered configuration of the client service."""
    return json.loads((host.root.service("client") / "config/service.json").read_text())["shop"]


def test_traffic_moves_into_the_tunnel_and_out_of_it_without_a_failed_request(ring: Ring) -> None:
    front, back, _ = ring.hosts
    front.load("t/client", binds=["shop:shop.default"])
    # Without the tunnel, all 100 marked requests are readable in a packet capture.
    assert ring.count_visible_markers() == 100

    with ring.requests():
        ring.move_traffic(is_used=True)
        front.until(
            "the client uses the tunnel address",
            lambda: read_bound_address(front) == TUNNEL_ADDRESSES[1],
        )
        back.until(
            "shop has the tunnel address",
            lambda: back.service_status("shop")["address"] == TUNNEL_ADDRESSES[1],
        )
        # Restarting a supervisor or the tunnel services must not fail a request.
        back.kill_supervisor()
        for host in (front, back):
            pid = host.service_status(NETWORK_SERVICE)["pid"]
            host.send_command("restart", name=NETWORK_SERVICE)
            host.until_restarted(NETWORK_SERVICE, pid)
    assert ring.count_visible_markers() == 0
    # `post` returns the client address that `shop` saw. The outsider still connects directly.
    assert ring.post(OUTSIDER)[0] == ring.net.address(OUTSIDER)

    # A large transfer works on a path with a small MTU.
    ring.set_path_mtu(1280)
    body = random.Random(1).randbytes(5_000_000)
    _, echo = ring.post(FRONT, body, to=(TUNNEL_ADDRESSES[BACK], 8000))
    assert hashlib.sha256(echo).digest() == hashlib.sha256(body).digest()
    ring.set_path_mtu(1500)

    with ring.requests():
        ring.move_traffic(is_used=False)
        front.until(
            "the client uses the public address",
            lambda: read_bound_address(front) == ring.net.address(BACK),
        )
        front.send_command("config apply", group=NETWORK_GROUP, body=b"", replace=True)
        listing = ["ip", "-n", ring.net.space(FRONT), "route", "show", "root", "10.213.0.0/20"]
        front.until("the tunnel routes are removed", lambda: not subprocess.check_output(listing))


def test_a_broken_link_is_diagnosed_and_reported_until_it_is_repaired(ring: Ring) -> None:
    front = ring.hosts[FRONT]
    ring.move_traffic(is_used=True)
    # This MTU is too small for the tunnel's packets.
    ring.set_path_mtu(1100)
    ring.await_link("mtu")
    ring.set_path_mtu(1500)

    # Like ufw and firewalld, the first rule drops only new connections.
    for match, state in (
        ("iifname stead0 ct state new", "filtered"),
        ("udp dport 9639", "unreachable"),
    ):
        ring.await_link("up")
        front.until(
            "the network service is healthy",
            lambda: not front.service_status(NETWORK_SERVICE)["degraded"],
        )
        rules = f"table ip t {{ chain c {{ type filter hook input priority 0; {match} drop; }}; }}"
        subprocess.run([*ring.net.within(BACK), "nft", rules], check=True)
        broken_at = time.monotonic()
        front.until("the broken link is detected", lambda: ring.list_link_states() != ["up"])
        assert time.monotonic() - broken_at < 10
        ring.await_link(state)
        front.until(
            "the network service is degraded",
            lambda: front.service_status(NETWORK_SERVICE)["degraded"],
        )
        subprocess.run([*ring.net.within(BACK), "nft", "delete table ip t"], check=True)
    ring.await_link("up")
    assert ring.post(FRONT)[0] == TUNNEL_ADDRESSES[FRONT]


def test_nothing_leaves_unencrypted_after_a_reboot_without_the_tunnel(ring: Ring) -> None:
    ring.move_traffic(is_used=True)
    front = ring.hosts[FRONT]
    key = ring.read_status(FRONT)["public_key"]
    front.send_command("stop", name=NETWORK_SERVICE)
    front.stop()
    # Simulate a reboot, which removes the tunnel's interface and its route.
    ring.ip(FRONT, "link del stead0")
    ring.ip(FRONT, "route del unreachable 10.213.0.0/20")

    with capture(f"{ring.net.mark}v{FRONT}") as frames:
        front = ring.hosts[FRONT] = ring.start(FRONT)
        front.until_listed("web-server", "ready")
        with pytest.raises(OSError, match="Errno 113"):  # No route to host
            ring.connect(FRONT, TUNNEL_ADDRESSES[BACK], 8000)
    # These bytes of an Ethernet frame are the IPv4 destination address.
    assert not any(socket.inet_aton(TUNNEL_ADDRESSES[BACK]) == frame[30:34] for frame in frames)

    front.send_command("start", name=NETWORK_SERVICE)
    front.until("requests pass", lambda: ring.post(FRONT)[0] == TUNNEL_ADDRESSES[FRONT])
    assert ring.read_status(FRONT)["public_key"] == key


@pytest.mark.parametrize("key", ["endpoint", "fallbacks"])
def test_a_link_falls_back_while_its_preferred_path_is_broken(ring: Ring, key: str) -> None:
    """A second address is configured either as the preferred endpoint or as a fallback."""
    front, hosts = ring.hosts[FRONT], {}
    ring.move_traffic(is_used=True)
    for number, address in ((FRONT, "100.64.0.1"), (BACK, "100.64.0.2")):
        ring.ip(number, f"address add {address}/24 dev {ring.net.mark}p{number}")
        hosts[ring.get_id(number)] = {key: address if key == "endpoint" else [address]}
    front.send_command("config apply", group=NETWORK_GROUP, body=dumps({"hosts": hosts}).encode())
    paths = ["100.64.0.2", ring.net.address(BACK)]
    preferred, fallback = paths if key == "endpoint" else reversed(paths)

    def await_path(endpoint: str, failed: str = "") -> None:
        # The status names the preferred endpoint only while that endpoint is broken.
        links = {ring.get_id(BACK): {"endpoint": endpoint, "state": "up", "preferred": failed}}
        front.until(f"{endpoint} is used", lambda: ring.read_status(FRONT)["links"] == links)

    await_path(preferred)
    match = f"ip daddr {preferred} udp dport 9639"  # The other direction still works.
    rules = f"table ip t {{ chain c {{ type filter hook input priority 0; {match} drop; }}; }}"
    subprocess.run([*ring.net.within(BACK), "nft", rules], check=True)
    await_path(fallback, preferred)
    with ring.requests():
        assert ring.count_visible_markers() == 0
        subprocess.run([*ring.net.within(BACK), "nft", "delete table ip t"], check=True)
        await_path(preferred)
