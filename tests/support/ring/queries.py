"""Shared options and queries for tests that run a ring of real supervisors."""

from __future__ import annotations

import json
from typing import Any

from tests.support.supervisor.real_supervisor import Supervised

WEB = "t/web/1.0/20260101000000"
OWN_PORTS = ("--listen-gossip=127.0.0.1:0", "--listen-http=127.0.0.1:0")


def status(host: Supervised) -> dict[str, Any]:
    response: dict[str, Any] = host.ask("ring status")
    return response


def journal(host: Supervised) -> list[dict[str, Any]]:
    return [json.loads(line) for line in host.settings.journal.read_text().splitlines()]
