"""The closed ports of an isolated service, and the clients that may connect to them.

A host publishes this in the service's fact, because only a client's host can tell which of its
users opens a connection.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

from msgspec import Struct

from hart.metafiles import port_number
from steadlib.fields import Fields
from supervisor.model.spec.publication import ALL_PORTS, ANY_SOURCE, Publication

TCP: Final = "tcp"
UDP: Final = "udp"
# The maximum number of ports, and of publications, in a fact, whose size is limited.
FACT_ENTRIES_MAX: Final = 48


class Port(NamedTuple):
    """A TCP or UDP port. An empty `address` stands for all addresses of the host."""

    protocol: str
    number: int
    address: str = ""


class Rejection(NamedTuple):
    """A rejected connection from `address` to a service, or from it to the metadata service."""

    address: str
    port: int
    is_to_metadata: bool = False


class Exposure(Struct, frozen=True, kw_only=True):
    """The closed ports of a service. `web_ports` are those that the reverse proxy may use."""

    ports: tuple[Port, ...] = ()
    publications: tuple[Publication, ...] = ()
    web_ports: tuple[int, ...] = ()

    def find_open_ports(
        self, own_group: str, *, group: str, binds: Collection[str], receives_routes: bool
    ) -> set[int]:
        """Return the ports that a client in `group` may use, which may include ALL_PORTS."""
        if group == own_group or own_group in binds:
            return {ALL_PORTS}
        ports = {item.port for item in self.publications if item.source == group}
        return ports.union(self.web_ports) if receives_routes else ports

    def to_wire(self) -> dict[str, list[str]]:
        # If the list is cut off, networks are lost first, which only makes clients stricter.
        publications = sorted(
            self.publications, key=lambda item: not item.is_group and item.source != ANY_SOURCE
        )
        ports = self.ports[:FACT_ENTRIES_MAX]
        return {
            TCP: [str(port.number) for port in ports if port.protocol == TCP],
            UDP: [str(port.number) for port in ports if port.protocol == UDP],
            "publish": [str(item) for item in publications[:FACT_ENTRIES_MAX]],
            "web": [str(number) for number in self.web_ports],
        }

    @classmethod
    def from_wire(cls, value: object, subject: str) -> Exposure:
        """Parse the published form. Raise InputError if it is invalid."""
        fields = Fields(value, subject)

        def read_ports(key: str) -> tuple[int, ...]:
            return tuple(filter(None, map(port_number, fields.texts(key, []))))

        return cls(
            ports=tuple(Port(name, number) for name in (TCP, UDP) for number in read_ports(name)),
            publications=tuple(sorted(map(Publication.parse, fields.texts("publish", [])))),
            web_ports=read_ports("web"),
        )
