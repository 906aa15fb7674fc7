"""The places at which visitors must be able to reach a fleet. Hosts appear under their labels."""

from msgspec import Struct


class PublicHost(Struct, frozen=True, kw_only=True):
    entry: str  # Its key in [hosts], or "" if it claims its roles itself.
    address: str  # Its IP address in the ring.
    other_addresses: tuple[str, ...] = ()  # Those of its network interfaces.


class PublicSite(Struct, frozen=True, kw_only=True):
    """A domain that the reverse proxies of `hosts` serve."""

    group: str
    domain: str
    path: str = "/"
    hosts: tuple[str, ...]
    fingerprint: str = ""  # The SHA-256 of its certificate, if it has one.
    checks_page: bool = True  # Whether status 400 or 5xx is a failure.
    is_complete: bool = True  # Whether all hosts that should serve it do so.
    is_restricted: bool = False  # Whether only some networks may visit it.


class PublicPort(Struct, frozen=True, kw_only=True):
    """A TCP port that `publish` opens to everyone."""

    group: str
    host: str
    port: int


class Entrances(Struct, frozen=True, kw_only=True, omit_defaults=True):
    hosts: dict[str, PublicHost] = {}
    sites: list[PublicSite] = []
    ports: list[PublicPort] = []
    http_port: int = 80
    https_port: int = 443
    has_front: bool = False  # Whether the file declares a load balancer or a CDN.
    balancer_url: str = ""  # That of the load balancer in the fleet's AWS stack.
