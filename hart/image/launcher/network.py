"""Connect an instance's network namespace to the host with pasta.

pasta runs as the service's user and uses ordinary sockets, so the firewall and the holder treat
them like those of a native service. One pasta carries the outgoing connections from the start. A
second one, with its own interface, opens the host's ports once the image listens. If they opened
earlier, probes would pass and clients would be reset while the image is starting.
"""

from __future__ import annotations

import fcntl
import os
import socket
import struct
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from ipaddress import IPv4Address, ip_address
from pathlib import Path
from typing import Final

from hart.image.launch import Request
from hart.image.namespaces import CLONE_NEWNET
from steadlib.linux.enter_view import call
from steadlib.linux.listeners import read_listeners
from steadlib.linux.netlink import CREATE_EXCLUSIVE, change_kernel, pack_attributes

# Networks rarely use this range, because it is Docker's default.
HOST_ADDRESS, OUTBOUND_ADDRESS, DNS_ADDRESS = "172.17.255.1", "172.17.255.2", "172.17.255.3"
INBOUND_GATEWAY, INBOUND_ADDRESS = "172.17.255.9", "172.17.255.10"
PREFIX_LENGTH: Final = 29
INBOUND_INTERFACE: Final = "eth1"
INBOUND_TABLE: Final = 100
MTU: Final = 65520
COMMON_OPTIONS: Final = (
    "--foreground",
    "--quiet",
    f"--netmask={PREFIX_LENGTH}",
    "-unone",
    "-Unone",
)

# pasta ignores the given addresses if it finds no interface with a route, unless one is named.
IPV4_OPTIONS: Final = ("--ipv4-only", "--interface=lo")

# Constants from the kernel's headers.
TUNSETIFF, TUNSETPERSIST, IFF_TAP_NO_PI, IFF_UP = 0x400454CA, 0x400454CB, 0x1002, 1
RTM_NEWLINK, RTM_NEWADDR, RTM_NEWROUTE, RTM_NEWRULE = 16, 20, 24, 32
IFLA_MTU, IFA_LOCAL, RTA_GATEWAY, FRA_SRC = 4, 2, 5, 2
RTPROT_STATIC, RTN_UNICAST, FR_ACT_TO_TBL = 4, 1, 1


def read_host_file(path: str) -> str:
    with suppress(FileNotFoundError):
        return Path(path).read_text(errors="replace")
    return ""


def has_ipv6_default_route() -> bool:
    routes = map(str.split, read_host_file("/proc/net/ipv6_route").splitlines())
    return any(length == "00" and interface != "lo" for _, length, *_, interface in routes)


def translate_resolver(resolv_conf: str) -> tuple[str, str]:
    """Return the image's resolv.conf, and the server on the host's loopback that it needs."""
    lines, local_server = [], ""
    for line in resolv_conf.splitlines():
        match line.split():
            case ["nameserver", server, *_] if server.startswith("127.") or server == "::1":
                if not local_server:
                    local_server = "127.0.0.1" if server == "::1" else server
                    lines.append(f"nameserver {DNS_ADDRESS}")
            case _:
                lines.append(line)
    return "".join(f"{line}\n" for line in lines), local_server


def translate_hosts(hosts: str, hostname: str, names: Mapping[str, str] | None = None) -> str:
    """Return the image's /etc/hosts, which has the host's entries for other machines."""
    lines = [
        "127.0.0.1 localhost",
        f"{INBOUND_ADDRESS} {hostname}",
        f"{HOST_ADDRESS} host.docker.internal host.containers.internal",
        *(line for line in hosts.splitlines() if not line.lstrip().startswith(("127.", "::1"))),
    ]
    if names:  # Resolvers return all entries for a name, so the plan's must be the only one.
        lines = [" ".join(word for word in line.split() if word not in names) for line in lines]
        lines = [line for line in lines if " " in line]
        lines += [f"{address} {name}" for name, address in names.items()]
    return "".join(f"{line}\n" for line in lines)


def list_outbound_options(request: Request, local_dns_server: str) -> list[str]:
    dns = [f"--dns-forward={DNS_ADDRESS}", f"--dns-host={local_dns_server}"]
    return [
        *COMMON_OPTIONS,
        *(() if has_ipv6_default_route() else IPV4_OPTIONS),
        *("--config-net", "--ns-ifname=eth0", "--tcp-ports=none"),
        *(f"--address={OUTBOUND_ADDRESS}", f"--gateway={HOST_ADDRESS}"),
        *("--no-map-gw", f"--map-host-loopback={HOST_ADDRESS}"),
        f"--tcp-ns={','.join(map(str, request.outbound_ports)) or 'none'}",
        *(dns if local_dns_server else ()),
    ]


def list_inbound_options(request: Request, main_port: int) -> list[str]:
    prefix = ""
    with suppress(ValueError):
        prefix = f"{IPv4Address(request.listen_address.replace('localhost', '127.0.0.1'))}/"
    return [
        *COMMON_OPTIONS,
        *IPV4_OPTIONS,
        *(f"--ns-ifname={INBOUND_INTERFACE}", "--tcp-ns=none"),
        *(f"--address={INBOUND_ADDRESS}", f"--gateway={INBOUND_GATEWAY}"),
        *(
            f"--tcp-ports={prefix}{host_port}:{image_port or main_port}"
            for host_port, image_port in request.inbound_ports
        ),
    ]


def list_open_ports(namespaces: Path, excluded: Sequence[int]) -> tuple[list[int], list[int]]:
    """Return the image's ports that can be forwarded, and those that are open only on loopback."""
    reachable, local = set[int](), set[int]()
    for listener in read_listeners(process=str(namespaces)):
        address = ip_address(listener.host)
        address = getattr(address, "ipv4_mapped", None) or address
        if listener.port not in excluded:
            (local if address.is_loopback else reachable).add(listener.port)
    return sorted(reachable), sorted(local - reachable)


def create_inbound_interface(namespaces: Path) -> None:
    """Create the interface of the second pasta, and route the replies to its clients through it."""
    with enter_network(namespaces):
        _configure_interface()


@contextmanager
def enter_network(namespaces: Path) -> Iterator[None]:
    with open("/proc/self/ns/net", "rb") as own, (namespaces / "ns/net").open("rb") as target:
        call("network namespace", "setns", target.fileno(), CLONE_NEWNET)
        try:
            yield
        finally:
            call("network namespace", "setns", own.fileno(), CLONE_NEWNET)


def _configure_interface() -> None:
    with open(os.open("/dev/net/tun", os.O_RDWR), "rb", buffering=0) as tap:
        fcntl.ioctl(
            tap, TUNSETIFF, struct.pack("16sH22x", INBOUND_INTERFACE.encode(), IFF_TAP_NO_PI)
        )
        fcntl.ioctl(tap, TUNSETPERSIST, 1)
    index, family = socket.if_nametoindex(INBOUND_INTERFACE), socket.AF_INET
    address, gateway = socket.inet_aton(INBOUND_ADDRESS), socket.inet_aton(INBOUND_GATEWAY)
    link = struct.pack("=4xiII", index, IFF_UP, IFF_UP)
    change_kernel(RTM_NEWLINK, 0, link + pack_attributes({IFLA_MTU: struct.pack("=I", MTU)}))
    route = struct.pack("=B3xBBxB4x", family, INBOUND_TABLE, RTPROT_STATIC, RTN_UNICAST)
    rule = struct.pack("=BxBxB2xB4x", family, 32, INBOUND_TABLE, FR_ACT_TO_TBL)
    for kind, header, attributes in (
        (RTM_NEWADDR, struct.pack("=BB2xI", family, PREFIX_LENGTH, index), {IFA_LOCAL: address}),
        (RTM_NEWROUTE, route, {RTA_GATEWAY: gateway}),
        (RTM_NEWRULE, rule, {FRA_SRC: address}),
    ):
        change_kernel(kind, CREATE_EXCLUSIVE, header + pack_attributes(attributes))
