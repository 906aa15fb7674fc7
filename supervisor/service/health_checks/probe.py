"""Run the HTTP, TCP and exec probes that are defined in hart/runtime/probes.py.

health_monitor.py runs hook-based checks, and lifecycle/probes.py interprets the results.

A bad response from the service never raises an exception. A refused connection is CRITICAL. A
timeout, an invalid response or a probe that could not run is UNKNOWN.

`localhost` maps to the IPv4 and IPv6 loopback addresses without a DNS lookup. Other names are
resolved in separate threads. While no name server responds, the last known addresses are used, so a
DNS outage does not make a service unhealthy.
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import lru_cache
from typing import Final, assert_never

from msgspec import Struct

from hart.runtime.probes import Address, ProbeKind, parse_http_address, parse_tcp_address
from steadlib.http.loopback import is_loopback
from steadlib.limits import KIB
from supervisor.gossip.discovery.names import normalize_ip, resolve
from supervisor.gossip.messages import Address as Server
from supervisor.model.lifecycle.events import Check
from supervisor.model.lifecycle.port_owner import Owner
from supervisor.model.lifecycle.probes import interpret_status_line
from supervisor.model.settings import format_listen_address
from supervisor.service.run.hook_runner import HookOutcome
from supervisor.service.run.timeout import limit_running_time

# The read limit for an HTTP response. It can be small because the status line comes first.
PROBE_REPLY_MAX: Final = 4 * KIB
WARNING_PREFIX = "STEAD_WARNING="  # An `exec` probe has no exit code for a warning.
SHELL: Final = "/bin/sh"
LOCALHOST: Final = ("127.0.0.1", "::1")
HEADERS_MAX = 100  # The number of headers that are searched for the location of a redirect.
LOCATION_MAX_LENGTH = 200
# The extra time allowed for name resolution, as a fraction of the probe's timeout.
DNS_TIMEOUT_FRACTION: Final = 0.5


class ProbeResult(Struct, frozen=True):
    """The result of a probe.

    `server` is the local address that responded. It is None if there was no response or the address
    belongs to another host. `owner` tells which process responded.
    """

    check: Check
    reason: str
    server: Server | None = None
    owner: Owner = Owner.UNKNOWN


# A function that takes (argv, name, timeout) and runs a command like a service hook.
RunCommand = Callable[[list[str], str, float | None], Awaitable[HookOutcome]]


async def run_probe(
    kind: ProbeKind,
    target: str,
    timeout_s: float,
    run_command: RunCommand,
    *,
    source: str = "",
    domain: str = "",
) -> ProbeResult:
    """Run a probe once against an already rendered `target`.

    `source` is the local IPv4 address to connect from. If `domain` is given, the request imitates
    one that the reverse proxy forwards for that domain. Raise FormatError if the target is invalid
    for this kind of probe.
    """
    match kind:
        case ProbeKind.HTTP:
            return await probe_http(parse_http_address(target), timeout_s, source, domain)
        case ProbeKind.TCP:
            return await probe_tcp(parse_tcp_address(target), timeout_s, source)
        case ProbeKind.EXEC:
            outcome = await run_command([SHELL, "-c", target], "probe", timeout_s)
            if outcome.ok and outcome.last_line.startswith(WARNING_PREFIX):
                return ProbeResult(Check.WARNING, outcome.last_line.removeprefix(WARNING_PREFIX))
            if outcome.ok:
                check = Check.OK
            elif outcome.code is None:
                check = Check.UNKNOWN
            else:
                check = Check.CRITICAL
            return ProbeResult(check, f"the probe command {outcome.reason}")
        case ProbeKind.NOTIFY | ProbeKind.FD:
            raise AssertionError("a service that notifies the holder is not probed")
        case _:
            assert_never(kind)


async def probe_http(
    address: Address, timeout_s: float, source: str = "", domain: str = ""
) -> ProbeResult:
    """Send a GET request and evaluate the status code.

    Redirects are not followed. A 3xx status is a failure, and the reason includes its location. The
    domain and `X-Forwarded-Proto: https` are sent because many applications otherwise redirect or
    reject the request.
    """
    if domain and normalize_ip(address.host):
        host_headers = f"Host: {domain}\r\nX-Forwarded-Proto: https"
    else:
        host_headers = f"Host: {address.header}"
    request = (
        f"GET {address.path} HTTP/1.1\r\n{host_headers}\r\nUser-Agent: stead\r\nAccept: */*\r\n"
        "Connection: close\r\n\r\n"
    )
    return await _probe_address(address, timeout_s, request.encode(), source)


async def probe_tcp(address: Address, timeout_s: float, source: str = "") -> ProbeResult:
    """Check that a TCP connection can be established."""
    return await _probe_address(address, timeout_s, request=None, source=source)


async def _probe_address(
    address: Address, timeout_s: float, request: bytes | None, source: str
) -> ProbeResult:
    """Connect to an address and, if there is an HTTP `request`, evaluate the response."""
    endpoint = format_listen_address((address.host, address.port))
    writer = None
    try:
        hosts = await _resolve_host(address.host, timeout_s * DNS_TIMEOUT_FRACTION)
    except OSError as error:
        return ProbeResult(Check.UNKNOWN, f"{endpoint}: {error.strerror}")
    try:
        async with limit_running_time(timeout_s):
            reader, writer = await _connect(hosts, address.port, source)
            server = get_local_peer(
                writer.get_extra_info("sockname"), writer.get_extra_info("peername")
            )
            if request is None:
                return ProbeResult(Check.OK, f"{endpoint} accepts connections", server)
            writer.write(request)
            line = await reader.readline()
            check, status_text = interpret_status_line(line)
            # The second word of the status line is the status code. 3xx is a redirect.
            if check is Check.CRITICAL and line.split()[1].startswith(b"3"):
                status_text += await _describe_redirect(reader)
    except TimeoutError:
        return ProbeResult(Check.UNKNOWN, f"{endpoint}: no response within {timeout_s:g} s")
    except ValueError:
        return ProbeResult(Check.UNKNOWN, f"{endpoint}: the response's status line is too long")
    except OSError as error:
        reason = os.strerror(error.errno) if error.errno and error.errno > 0 else str(error)
        return ProbeResult(Check.CRITICAL, f"{endpoint}: {reason}")
    else:
        return ProbeResult(check, f"{endpoint}{address.path}: {status_text}", server)
    finally:
        if writer is not None:
            with suppress(OSError):
                writer.close()


async def _describe_redirect(reader: asyncio.StreamReader) -> str:
    """Read the Location header and return a description of the redirect."""
    for _ in range(HEADERS_MAX):
        name, _, value = (await reader.readline()).partition(b":")
        if not value:
            break
        if name.lower() == b"location":
            return f", a redirect to {value.decode(errors='replace').strip()[:LOCATION_MAX_LENGTH]}"
    return ""


async def _connect(
    hosts: tuple[str, ...], port: int, source: str
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect to the first address that accepts, or raise the first address's error."""
    first_error = None
    for host in hosts:
        local = (source, 0) if source and ":" not in host else None
        try:
            return await asyncio.open_connection(
                host, port, limit=PROBE_REPLY_MAX, local_addr=local
            )
        except OSError as error:
            first_error = first_error or error
    assert first_error is not None
    raise first_error


async def _resolve_host(host: str, timeout_s: float) -> tuple[str, ...]:
    """Resolve a host to the addresses to probe, or raise a descriptive OSError."""
    # RFC 6761 also reserves the subdomains of localhost.
    if f".{host.rstrip('.').lower()}".endswith(".localhost"):
        return LOCALHOST
    if normalize_ip(host):
        return (host,)
    cached = _get_cached_addresses(host)
    try:
        async with asyncio.timeout(timeout_s):
            resolved = await resolve(host, 0)
    except TimeoutError:
        if not cached:
            raise TimeoutError(errno.ETIMEDOUT, "DNS lookup timed out") from None
    except OSError:
        if not cached:
            raise
    else:
        # Put IPv4 addresses first.
        cached[:] = sorted(
            (address for address, _ in resolved), key=lambda address: (":" in address, address)
        )
    return tuple(cached)


@lru_cache(maxsize=256)  # This allows one name for each service on a host.
def _get_cached_addresses(_: str) -> list[str]:
    """Return the mutable list in which a host name's last known addresses are cached."""
    return []


def get_local_peer(local: tuple[str, int], peer: tuple[str, int] | None) -> Server | None:
    """Return the peer's address if it is on this host, or None.

    For a local peer, the kernel uses the destination address as the source address.
    """
    if peer is None:  # The peer has already reset the connection.
        return None
    # Index the addresses, because those of IPv6 have four elements. Drop any `%zone` suffix.
    host = normalize_ip(peer[0].partition("%")[0])
    return (host, peer[1]) if is_loopback(host) or local[0] == peer[0] else None
