"""Helpers for tests in which Auto Scaling or a Spot interruption removes a host from its ring."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta

import pytest

from hart.root import Root
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import run_supervisor


@pytest.fixture
def neighbour(tmp_path):
    """Yield a second supervisor that keeps running, and the options for joining its ring."""
    port = free_port()
    with run_supervisor(
        Root(tmp_path / "neighbour"),
        f"--listen-gossip=127.0.0.1:{port}",
        "--http-disable",
        "--network=local",
    ) as host:
        yield (
            host,
            (
                f"--peer=127.0.0.1:{port}",
                f"--listen-gossip=127.0.0.1:{free_port()}",
                "--http-disable",
                "--network=local",
            ),
        )


def list_departure_reasons(host):
    """Return the reasons that `host` reports for absent ring members."""
    return [row["because"] for row in host.send_command("ring status")["away"]]


def make_spot_notice():
    """Return a Spot interruption notice for a termination in two minutes."""
    return json.dumps(
        {
            "action": "terminate",
            "time": (datetime.now(UTC) + timedelta(minutes=2)).strftime("%Y-%m-%dT%H:%M:%SZ"),  # noqa: TID251
        }
    )
