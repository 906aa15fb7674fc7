"""Check that the addresses of a Dask cluster are safe to use.

Any client of a scheduler can run programs on all of its workers, so connections to other hosts must
use TLS with client certificates.
"""

from __future__ import annotations

from collections.abc import Iterable
from urllib.parse import urlsplit

from steadlib.errors import UsageError
from steadlib.http.loopback import is_loopback

TLS_HINT = "--tls-ca, --tls-cert and --tls-key, or distributed.comm.tls in Dask's configuration"


def scheduler_address(raw_address: str, *, has_certificate: bool) -> str:
    """Return the scheduler's full address, defaulting to `tls://` if there is a certificate.

    Raise UsageError if the address is invalid or insecure.
    """
    default_scheme = "tls" if has_certificate else "tcp"
    address = raw_address if "://" in raw_address else f"{default_scheme}://{raw_address}"
    try:
        parts = urlsplit(address)
        is_valid = bool(parts.hostname and parts.port) and parts.scheme in ("tcp", "tls")
    except ValueError:
        is_valid = False
    if not is_valid:
        raise UsageError(
            f"address {raw_address!r}",
            "is not a valid Dask scheduler address",
            next="use --on HOST:8786 or --on tls://HOST:8786",
        )
    if parts.scheme == "tls" and not has_certificate:
        raise UsageError(address, "requires a client certificate", next=TLS_HINT)
    if parts.scheme == "tcp" and not is_this_host(address):
        raise UsageError(
            address,
            "is a remote host and requires TLS; without it, anyone on the network path could run "
            "code on the cluster",
            next=f"use tls://{parts.netloc} with {TLS_HINT}",
        )
    return address


def require_worker_tls(addresses: Iterable[str]) -> None:
    """Raise UsageError if a remote worker lacks TLS, even when the scheduler is local."""
    for address in addresses:
        if not address.startswith("tls://") and not is_this_host(address):
            raise UsageError(
                f"worker {address}",
                "is on another host and does not use TLS",
                next="start the scheduler and the workers with --protocol tls",
            )


def is_this_host(address: str) -> bool:
    return is_loopback(urlsplit(address).hostname or "")
