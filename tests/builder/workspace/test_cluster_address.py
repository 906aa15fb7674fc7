"""Tests for validating the addresses of Dask schedulers and workers."""

from __future__ import annotations

import pytest

from builder.workspace.cluster_address import require_worker_tls, scheduler_address
from steadlib.errors import UsageError
from tests.support.errors import raises_error


@pytest.mark.parametrize(
    ("argument", "has_certificate", "address"),
    [
        ("127.0.0.1:8786", False, "tcp://127.0.0.1:8786"),
        ("localhost:8786", False, "tcp://localhost:8786"),
        ("[::1]:8786", False, "tcp://[::1]:8786"),
        ("build.example:8786", True, "tls://build.example:8786"),
        ("tls://10.0.0.1:8786", True, "tls://10.0.0.1:8786"),
    ],
)
def test_tls_is_used_when_there_is_a_certificate(
    argument: str, has_certificate: bool, address: str
) -> None:
    """A loopback address needs no certificate."""
    assert scheduler_address(argument, has_certificate=has_certificate) == address


@pytest.mark.parametrize(
    ("argument", "has_certificate"),
    [
        # A remote scheduler requires TLS, and TLS requires a certificate.
        ("10.0.0.1:8786", False),
        ("tcp://10.0.0.1:8786", True),
        ("tls://10.0.0.1:8786", False),
        ("tls://127.0.0.1:8786", False),
        ("localhost.example:8786", False),
        # These addresses have an unsupported scheme or no valid port.
        ("inproc://127.0.0.1:1", True),
        ("build.example", True),
        ("tls://build.example:x", True),
        ("", False),
    ],
)
def test_insecure_or_malformed_address_is_rejected(argument: str, has_certificate: bool) -> None:
    """Without TLS, anyone on the network path could run code on the workers."""
    with pytest.raises(UsageError):
        scheduler_address(argument, has_certificate=has_certificate)


def test_workers_on_other_hosts_need_tls_too() -> None:
    """A local scheduler can have remote workers."""
    require_worker_tls(["tcp://127.0.0.1:4000", "tls://10.0.0.1:4000"])
    with raises_error("usage", thing="worker tcp://10.0.0.1:4000"):
        require_worker_tls(["tcp://127.0.0.1:4000", "tcp://10.0.0.1:4000"])
