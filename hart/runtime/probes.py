"""Define the kinds of readiness probes and health checks.

Each kind is a key of `[ready]` or `[health]` in service.toml, or of `[service.ready]` or
`[service.health]` in plan.toml. A table specifies one kind, and `[health]` allows only the kinds
that Stead polls. The key's value is a template unless the kind defines a `read` function.

Probes are run by supervisor/service/health_checks/probe.py. They are separate from the `ready` and
`health-check` hooks and from the package checks in hart/checks/core/kinds.py.
"""

from __future__ import annotations

import re
import urllib.parse
from collections.abc import Callable, Mapping
from contextlib import suppress
from enum import StrEnum
from ipaddress import IPv6Address
from typing import Any, Final

from msgspec import Struct

from steadlib.errors import FormatError
from steadlib.limits import (
    HEALTH_FAILURES,
    HEALTH_SUCCESSES,
    HEALTH_TIMEOUT_S,
    READY_DEADLINE_S,
    READY_FD_MAX,
    READY_INTERVAL_S,
)

READY_TIMEOUT_S: Final = 2.0  # Timeout of one readiness probe, which runs on the same host.
# A URL whose IPv6 address lacks brackets, such as `http://::1:8080/health`.
UNBRACKETED_IPV6_URL: Final = re.compile(
    r"(?i)http://(?P<host>[0-9a-f:.]*:[0-9a-f:.]*:[0-9a-f.]*):(?P<port>[0-9]+)"
    r"(?P<rest>(?:[/?#].*)?)\Z"
)
# Default interval for `[health]`. A hook is run less often because it starts a process.
HEALTH_TABLE_INTERVAL_S: Final = 10.0

READY_DEFAULTS: Final = {
    "interval_s": READY_INTERVAL_S,
    "timeout_s": READY_TIMEOUT_S,
    "deadline_s": READY_DEADLINE_S,
}
HEALTH_DEFAULTS: Final = {
    "interval_s": HEALTH_TABLE_INTERVAL_S,
    "timeout_s": HEALTH_TIMEOUT_S,
    "failures": float(HEALTH_FAILURES),  # Consecutive failures that make a service unhealthy.
    "successes": float(HEALTH_SUCCESSES),  # Consecutive successes that make it healthy again.
    "splay_s": HEALTH_TABLE_INTERVAL_S,  # The maximum random delay, which spreads out the checks.
    "restart_after": 0.0,  # 0 means that failed checks never restart the service.
}


class Address(Struct, frozen=True):
    host: str
    port: int
    path: str = "/"
    header: str = ""  # The value of the Host header.


def parse_http_address(url: str) -> Address:
    """Parse a probe's URL, or raise FormatError unless it is plain HTTP with a host.

    An IPv6 address without brackets is accepted, because `sys.ip` may render as one.
    """
    unbracketed = UNBRACKETED_IPV6_URL.match(url.strip())
    if unbracketed is not None:
        with suppress(ValueError):
            url = f"http://[{IPv6Address(unbracketed['host'])}]:{unbracketed['port']}{unbracketed['rest']}"
    try:
        parts = urllib.parse.urlsplit(url.strip())
        port = parts.port or 80
    except ValueError as error:
        raise FormatError(f"http probe {url!r}", str(error)) from None
    has_space_or_control = any(char <= " " for char in url.strip())
    if parts.scheme != "http" or not parts.hostname or has_space_or_control:
        raise FormatError(f"http probe {url!r}", "is not http://HOST:PORT/PATH")
    path = parts.path or "/"
    if parts.query:
        path += f"?{parts.query}"
    _credentials, _, host_header = parts.netloc.rpartition("@")
    return Address(parts.hostname, port, path, host_header)


def parse_tcp_address(text: str) -> Address:
    """Parse `HOST:PORT`, where the host may be an IPv6 address such as `[::1]`."""
    host, _, port = text.strip().rpartition(":")
    if not host or not port.isdecimal() or not 0 < int(port) < 65536:
        raise FormatError(f"tcp probe {text!r}", "is not HOST:PORT")
    return Address(host.strip("[]"), int(port))


def parse_notify_setting(value: object) -> str:
    """Validate `notify = true`, which selects systemd's sd_notify protocol and has no target."""
    if value is not True:
        raise ValueError("must be true or omitted")
    return ""


def parse_descriptor_setting(value: object) -> str:
    """Validate `fd = N`, the descriptor to which the service writes a newline when it is ready."""
    if type(value) is not int or not 3 <= value <= READY_FD_MAX:
        raise ValueError(f"must be an integer between 3 and {READY_FD_MAX}")
    return str(value)


class ProbeKind(StrEnum):
    HTTP = "http"
    TCP = "tcp"
    EXEC = "exec"
    NOTIFY = "notify"
    FD = "fd"


class ProbeRules(Struct, frozen=True, kw_only=True):
    """The behavior of one kind of probe.

    - `address` parses the rendered target into the address at which the service should listen.
    - `missing` is the message shown until a service has reported its own readiness. It is empty for
      kinds that Stead polls.
    - `read` converts the TOML value to a string, or raises a ValueError that states the
      requirement.
    - `value` converts that string back to the TOML value.
    """

    address: Callable[[str], Address] | None = None
    is_command: bool = False
    missing: str = ""
    read: Callable[[object], str] | None = None
    value: Callable[[str], Any] = str


PROBES: Final[Mapping[ProbeKind, ProbeRules]] = {
    ProbeKind.HTTP: ProbeRules(address=parse_http_address),
    ProbeKind.TCP: ProbeRules(address=parse_tcp_address),
    ProbeKind.EXEC: ProbeRules(is_command=True),
    ProbeKind.NOTIFY: ProbeRules(
        missing="no READY=1 received on its notify socket",
        read=parse_notify_setting,
        value=lambda _: True,
    ),
    ProbeKind.FD: ProbeRules(
        missing="no newline received on file descriptor {}",
        read=parse_descriptor_setting,
        value=int,
    ),
}
POLLED_KINDS: Final = tuple(kind for kind, rules in PROBES.items() if not rules.missing)
SELF_REPORTED_KINDS: Final = tuple(kind for kind, rules in PROBES.items() if rules.missing)


def get_allowed_kinds(purpose: str) -> tuple[ProbeKind, ...]:
    """Return the probe kinds that the `ready` or `health` table allows."""
    return tuple(PROBES) if purpose == "ready" else POLLED_KINDS
