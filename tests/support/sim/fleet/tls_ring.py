"""A fake ACME certificate authority (CA) for a simulated fleet, with checks of TLS key access."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

from steadlib.errors import DeniedError
from steadlib.messages import from_plain
from supervisor.base import clock
from supervisor.certificates.certificate_watch import check_certificates
from supervisor.certificates.core.order_messages import OrderEvent
from supervisor.certificates.pem import new_key
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.secrets import sealed
from tests.support.certificates.self_signed import certificate_for

CA = "https://ca.test/directory"
TOKEN = "abcdefghijklmnopqrstuvwxyz"


class Ring:
    """The fleet and its CA. `orders` holds the host and the domain of each order."""

    def __init__(self, fleet):
        self.fleet, self.orders, self.lifetime_s = fleet, [], 90 * 86_400
        self.challenged = {}  # The hosts that served the challenge of each domain's last order.

    @asynccontextmanager
    async def begin_order(self, request, _):
        """Replace the ACME client: record the order, pose a challenge and issue a certificate."""
        if request.renewal_of:
            events = [{"renewal": {"at": 0, "retry_s": 0}}]
        else:
            self.orders.append((asyncio.get_running_loop().machine.name, request.name))
            key = new_key()
            certificate = {
                "chain": certificate_for(request.name, key=key).decode(),
                "key": key.decode(),
                "begins": clock.wall(),
                "ends": clock.wall() + self.lifetime_s,
                "issuer": request.directory,
            }
            events = [{"answers": {TOKEN: request.name}}, {"certificate": certificate}]

        async def get_next():
            return from_plain(events.pop(0), OrderEvent, thing="event")

        async def confirm():
            self.challenged[request.name] = self.list_hosts_with(f"challenges/{TOKEN}")

        yield SimpleNamespace(next=get_next, confirm_challenges=confirm)

    def list_hosts_with(self, path):
        """Return the hosts that have this file in the reverse proxy's data directory."""
        return [
            host.name
            for host in self.fleet.hosts
            if (host.root.service("web-server") / "data" / path).exists()
        ]

    def list_readers(self, key):
        """Return the hosts that can decrypt a secret of the reverse proxy."""
        names = []
        for host in self.fleet.hosts:
            try:
                sealed.read(
                    host.internals.records, host.internals.ring.identity.key, f"{PROXY_GROUP}/{key}"
                )
            except DeniedError:
                continue
            names.append(host.name)
        return names

    def assert_key_holders(self, domain, *hosts):
        """Assert that exactly these hosts have a domain's key, and that no host has a problem."""
        self.fleet.wait(25)
        name, names = domain.replace("*", "_"), [host.name for host in hosts]
        assert self.list_readers(f"certificate.{name}") == names
        assert self.list_hosts_with(f"certificates/{name}/privkey.pem") == names
        for host in self.fleet.hosts:
            assert not list(check_certificates(host.internals))
            assert not any(row["warning"] for row in host.send_command("certificate list")["rows"])

    def list_orders(self, domain):
        """Return the name of the host that placed each order for a domain."""
        return [host for host, name in self.orders if name == domain]
