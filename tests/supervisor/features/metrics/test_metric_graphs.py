"""Tests of the dashboard's metric graphs. The control API calls metrics `figures`."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from steadlib.errors import UnavailableError
from supervisor.base import clock
from supervisor.features.metrics.graphs import QUERIED_HOSTS_MAX
from supervisor.features.metrics.store import add_sample
from supervisor.gossip.membership.members import RingMember
from supervisor.ring.remote_commands import control, permissions
from tests.support.gateway.control_client import create_operator_token
from tests.support.gateway.fake_host import become_ready
from tests.support.gateway.pages import fetch_page
from tests.support.gateway.running_gateway import serve_gateway
from tests.support.ring.large_ring import add_fake_members

pytestmark = pytest.mark.asyncio


def find_graph_labels(text: str) -> list[str]:
    """Return the ARIA labels of the graphs on a page."""
    return re.findall(r'<svg [^>]*role="img" aria-label="([^"]*)"', text)


async def test_ring_host_service_and_group_pages_have_labeled_graphs(
    tmp_path: Path,
) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        host.sys = replace(host.sys, member_id=host.ring.key.id.hex())
        become_ready(host.load("t/app/1.0/20260101000000"))
        token, host_path = create_operator_token(host), f"/hosts/{host.sys.member_id}"
        assert "No metrics for the last hour" in await fetch_page(gateway, token, host_path)
        sample = {"ring": {"failing": 2}, "host": {"disk": 1024}, "app.default": {"restarts": 3}}
        add_sample(host.settings.metrics_path, clock.wall() - 7200, sample)
        for path, expected in {
            "/": "Failing services over the last day: no current data, peak 2 at",
            host_path: "Disk over the last day: no current data, peak 1 KiB at",
            f"{host_path}/services/app": "Restarts over the last day: 3 total",
            "/groups/app.default": "Restarts over the last day: 3 total",
        }.items():
            assert find_graph_labels(await fetch_page(gateway, token, f"{path}?span=day"))[
                0
            ].startswith(expected)
        assert '<td class="number">1 KiB</td>' in await fetch_page(
            gateway, token, f"{host_path}?table=week"
        )


async def test_group_page_queries_a_limited_number_of_hosts_once_and_lists_failures(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    queried_hosts = list[str]()

    async def run_on_member(member: RingMember, _: object, call: dict[str, Any], __: object) -> Any:
        if call["request"]["command"] != "figures":
            raise UnavailableError(member.display_name, "is away")
        queried_hosts.append(member.announcement.name)
        if len(queried_hosts) == 1:
            permissions.get_required_role(
                call["request"], {}
            )  # Raise the error of a host that lacks this command.
        if len(queried_hosts) == 2:
            raise UnavailableError(member.display_name, "refused the connection")
        window = {"span": "hour", "from": "2026-01-01T00:00:00Z", "step_s": 60}
        return {
            "host": queried_hosts[-1],
            "of": "app-0.default",
            **window,
            "figures": {"memory": [1024] * 60},
            "capacity": {},
            "trouble": None,
        }

    monkeypatch.setattr(control, "run_on_member", run_on_member)
    async with serve_gateway(tmp_path) as (host, gateway):
        host.sys = replace(host.sys, member_id=host.ring.key.id.hex())
        add_fake_members(host, count=20, services=1)  # One of them is unreachable.
        token = create_operator_token(host)
        await fetch_page(gateway, token, "/")
        assert queried_hosts == [], "the home page must not query other hosts"
        for _ in range(2):
            text = await fetch_page(gateway, token, "/groups/app-0.default")
        assert len(queried_hosts) == QUERIED_HOSTS_MAX
        # Two of the 16 queried hosts fail, and each of the others reports 1 KiB.
        assert "Sum of 14 of 19 reachable members" in text
        assert find_graph_labels(text)[0].startswith("Memory over the last hour: 14 KiB")
        assert f"from {queried_hosts[0]}: cannot be run remotely" in text
        assert f"from {queried_hosts[1]}: refused the connection" in text


async def test_page_of_a_service_with_an_unreadable_spec_has_no_graphs(
    tmp_path: Path,
) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        host.sys = replace(host.sys, member_id=host.ring.key.id.hex())
        host.spec_errors["app"] = "is not TOML"
        text = await fetch_page(
            gateway, create_operator_token(host), f"/hosts/{host.sys.member_id}/services/app"
        )
        assert "is not TOML" in text
        assert 'id="figures"' not in text
        assert "is not TOML" in await fetch_page(
            gateway, create_operator_token(host), f"/hosts/{host.sys.member_id}"
        )
