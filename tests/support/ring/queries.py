"""Shared options and queries for tests that run a ring of real supervisors."""

from __future__ import annotations

import json
from typing import Any

from tests.support.supervisor.real_supervisor import RealSupervisor

WEB = "t/web/1.0/20260101000000"
EPHEMERAL_PORTS = ("--listen-gossip=127.0.0.1:0", "--listen-http=127.0.0.1:0")


def get_ring_status(host: RealSupervisor) -> dict[str, Any]:
    response: dict[str, Any] = host.send_command("ring status")
    return response


def read_journal_entries(host: RealSupervisor) -> list[dict[str, Any]]:
    return [json.loads(line) for line in host.settings.journal.read_text().splitlines()]
