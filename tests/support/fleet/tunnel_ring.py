"""Three real supervisors in network namespaces, for tests of Stead's private network.

The private network is a WireGuard tunnel between two hosts: FRONT, which runs the reverse proxy,
and BACK, which runs the application `shop`. OUTSIDER runs a proxy but has no tunnel.
"""

from __future__ import annotations

import http.client
import json
import re
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from hart.toml import dumps
from supervisor.features.private_network.rules import STATUS_FILE
from supervisor.model.private_network import NETWORK_GROUP, NETWORK_SERVICE
from tests.support.fleet.namespaces import Network, ip, network
from tests.support.network_isolation import capture, entered, loopback_only
from tests.support.release_builds import build_included
from tests.support.supervisor.real_supervisor import (
    STEAD,
    RealSupervisor,
    config_template,
    install_package,
    run_supervisor,
)

RING_KEY = generate_ring_key("prod", "20260101000000")
TUNNEL_ADDRESSES = ("10.213.0.1", "10.213.0.2")
# wireguard-go has a control socket in /run, which hosts must not share.
OWN_RUN_DIRECTORY = ("sh", "-ec", 'mount -t tmpfs tmpfs /run; exec "$@"', "sh")
FRONT, BACK, OUTSIDER = range(3)


class Ring:
    """Three hosts. BACK runs `shop`, the others run a proxy, and OUTSIDER has no tunnel."""

    def __init__(self, net: Network, directory: Path, stack: ExitStack) -> None:
        self.net, self._directory, self._stack = net, directory, stack
        self.hosts: list[RealSupervisor] = []

    def start(self, number: int) -> RealSupervisor:
        return self._stack.enter_context(
            run_supervisor(
                Root(self._directory / f"h{number}"),
                f"--listen-gossip={self.net.address(number)}:9638",
                f"--peer={self.net.address(0 if number else 1)}:9638",
                *("--ring=prod", "--http-disable", "--own-user"),
                within=(*self.net.within(number), *OWN_RUN_DIRECTORY),
                stead=STEAD,
            )
        )

    def ip(self, number: int, command: str) -> None:
        ip("-n", self.net.space(number), *command.split())

    def read_status(self, number: int) -> dict:
        path = self.hosts[number].root.service(NETWORK_SERVICE) / STATUS_FILE
        return json.loads(path.read_text())

    def get_id(self, number: int) -> str:
        return self.hosts[number].send_command("sup status")["member_id"]

    def configure(self, *, is_used: bool) -> None:
        """Configure the tunnel. `is_used` selects whether traffic to `shop` goes through it."""
        ids = [self.get_id(FRONT), self.get_id(BACK)]
        hosts = {
            ids[number]: {"address": address, "public-key": self.read_status(number)["public_key"]}
            for number, address in enumerate(TUNNEL_ADDRESSES)
        }
        shop = {"peers": ids, "users": ids if is_used else [], "groups": ["shop.default"]}
        table = {"range": "10.213.0.0/20", "hosts": hosts, "networks": {"shop": shop}}
        self.hosts[FRONT].send_command(
            "config apply", group=NETWORK_GROUP, body=dumps(table).encode()
        )

    def list_link_states(self) -> list[str]:
        return [link["state"] for link in self.read_status(FRONT)["links"].values()]

    def await_link(self, state: str) -> None:
        self.hosts[FRONT].until(f"the link is {state}", lambda: self.list_link_states() == [state])

    def move_traffic(self, *, is_used: bool) -> None:
        """Move the traffic into or out of the tunnel, and wait until the proxy follows."""
        self.configure(is_used=is_used)
        source = TUNNEL_ADDRESSES[FRONT] if is_used else self.net.address(FRONT)
        self.hosts[FRONT].until(
            "the proxy uses the new route", lambda: self.post(FRONT)[0] == source
        )

    def connect(self, number: int, address: str, port: int) -> socket.socket:
        with entered(Path("/run/netns", self.net.space(number))):
            return socket.create_connection((address, port), timeout=120)

    def post(
        self, number: int, body: bytes = b"hello", to: tuple[str, int] = ("127.0.0.1", 80)
    ) -> tuple[str | None, bytes]:
        """Send a POST request from a host, by default to its own proxy.

        Return the client address that `shop` saw, and the echoed body.
        """
        with closing(http.client.HTTPConnection("shop.test")) as connection:
            connection.sock = self.connect(number, *to)
            connection.request("POST", "/", body)
            response = connection.getresponse()
            return response.getheader("Client"), response.read()

    def count_visible_markers(self) -> int:
        """Send 100 marked requests, and count those that cross the network unencrypted."""
        with capture(f"{self.net.mark}v{FRONT}") as frames:
            for number in range(100):
                marker = b"MARKER-%04d" % number
                assert self.post(FRONT, marker)[1] == marker
        assert len(frames) >= 200
        return len(set(re.findall(rb"MARKER-\d{4}", b"".join(frames))))

    @contextmanager
    def requests(self) -> Iterator[None]:
        """Send requests to both proxies during the block, and require that all succeed."""
        responses, is_over = list[object](), threading.Event()

        def send() -> None:
            while not is_over.wait(0.01):
                try:
                    responses.extend(self.post(number)[1] for number in (FRONT, OUTSIDER))
                except (OSError, http.client.HTTPException) as error:
                    responses.append(error)

        (thread := threading.Thread(target=send)).start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()
        assert set(responses) == {b"hello"}

    def set_path_mtu(self, mtu: int) -> None:
        """Drop larger packets silently, without the hosts knowing the limit."""
        for number in (FRONT, BACK):
            self.ip(number, f"link set {self.net.mark}p{number} gso_max_segs 1")
        ip("link", "set", f"{self.net.mark}v{BACK}", "mtu", str(mtu))


@contextmanager
def running_ring(tmp_path: Path, application: str) -> Iterator[Ring]:
    """Start the hosts and their tunnel, with this Python program as `shop`."""
    packages = {name: build_included(name) for name in ("web-server", NETWORK_SERVICE)}
    with loopback_only(), network(3) as net, ExitStack() as stack:
        ring = Ring(net, tmp_path, stack)
        for number in range(3):
            root = Root(tmp_path / f"h{number}")
            for name, directory in packages.items():
                keys = KeyCache(directory / "keys")
                InstalledTree(root).install(directory / f"{name}.hart", keys.public)
            KeyCache(root.keys).store(RING_KEY)
            shop = {
                "service.py": application,
                "service.toml": "[ready]\ntcp = '127.0.0.1:8000'\n",
                "config/service.json": "",
            }
            install_package(
                root, "t/shop/1/20260101000000", files=shop, metafiles={"EXPORTS": "port=port\n"}
            )
            client = {
                "config/service.json": config_template(', "shop": "{{bind.shop.first.sys.ip}}"')
            }
            install_package(
                root, "t/client/1/20260101000000", files=client, metafiles={"BINDS": "shop=port\n"}
            )
            # Leaked packets would take this route.
            ring.ip(number, f"route add default via {net.address(BACK if number != BACK else 0)}")
            ring.hosts.append(ring.start(number))
        front, back, outsider = ring.hosts
        back.apply("shop.default", 1, 'port = 8000\nweb.domains = "shop.test"\n')
        back.load("t/shop")
        for host in (front, outsider):
            host.load("stead/web-server")
        for host in (front, back):
            host.load(f"stead/{NETWORK_SERVICE}")
        front.until("shop is routed", lambda: ring.post(FRONT)[0] and ring.post(OUTSIDER)[0])
        ring.configure(is_used=False)
        ring.await_link("up")
        yield ring
