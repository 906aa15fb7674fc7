"""Graphs on pages, with other hosts that answer, are older, or are away."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from steadlib.errors import ErrorCode, UnavailableError, UsageError
from supervisor.api.gateway.pages.metrics import QUERIED_HOSTS_MAX, is_unknown_command
from supervisor.base import clock
from supervisor.gossip.membership.members import RingMember
from supervisor.monitoring.metrics.store import add_sample
from supervisor.ring.remote_commands import control, permissions
from tests.support.gateway.control_client import operator
from tests.support.gateway.fake_host import become_ready
from tests.support.gateway.pages import page
from tests.support.gateway.running_gateway import served
from tests.support.ring.large_ring import many_members

pytestmark = pytest.mark.asyncio


def labels(text: str) -> list[str]:
    """The text alternatives of the graphs."""
    return re.findall(r'<svg [^>]*role="img" aria-label="([^"]*)"', text)


async def test_ring_host_service_and_group_have_graphs_with_their_values_in_words(
    tmp_path: Path,
) -> None:
    async with served(tmp_path) as (found, made):
        found.sys = replace(found.sys, member_id=found.ring.key.id.hex())
        become_ready(found.load("t/app/1.0/20260101000000"))
        token, own = operator(found), f"/hosts/{found.sys.member_id}"
        assert "No metrics for the last hour" in await page(made, token, own)
        sample = {"ring": {"failing": 2}, "host": {"disk": 1024}, "app.default": {"restarts": 3}}
        add_sample(found.settings.metrics_path, clock.wall() - 7200, sample)
        for path, said in {
            "/": "Failing services over the last day: no current data, peak 2 at",
            own: "Disk over the last day: no current data, peak 1 KiB at",
            f"{own}/services/app": "Restarts over the last day: 3 total",
            "/groups/app.default": "Restarts over the last day: 3 total",
        }.items():
            assert labels(await page(made, token, f"{path}?span=day"))[0].startswith(said)
        assert '<td class="number">1 KiB</td>' in await page(made, token, f"{own}?table=week")


async def test_a_group_asks_some_hosts_once_and_names_those_without_figures(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = list[str]()

    async def ask_member(member: RingMember, _: object, call: dict[str, Any], __: object) -> Any:
        if call["request"]["command"] != "figures":
            raise UnavailableError(member.display_name, "is away")
        asked.append(member.announcement.name)
        if len(asked) == 1:
            permissions.get_required_role(
                call["request"], {}
            )  # as a Stead without this command refuses it
        if len(asked) == 2:
            raise UnavailableError(member.display_name, "refused the connection")
        window = {"span": "hour", "from": "2026-01-01T00:00:00Z", "step_s": 60}
        return {
            "host": asked[-1],
            "of": "app-0.default",
            **window,
            "figures": {"memory": [1024] * 60},
            "capacity": {},
            "trouble": None,
        }

    monkeypatch.setattr(control, "run_on_member", ask_member)
    async with served(tmp_path) as (found, made):
        found.sys = replace(found.sys, member_id=found.ring.key.id.hex())
        many_members(found, 20, 1)
        token = operator(found)
        await page(made, token, "/")
        assert asked == [], "the first page asks no other host"
        for _ in range(2):
            text = await page(made, token, "/groups/app-0.default")
        assert len(asked) == QUERIED_HOSTS_MAX
        assert "Sum of 14 of 19 reachable members" in text
        assert labels(text)[0].startswith("Memory over the last hour: 14 KiB")
        assert f"from {asked[0]}: this version of Stead does not record metrics" in text
        assert f"from {asked[1]}: refused the connection" in text


async def test_a_service_whose_spec_cannot_be_read_has_a_page_without_figures(
    tmp_path: Path,
) -> None:
    async with served(tmp_path) as (found, made):
        found.sys = replace(found.sys, member_id=found.ring.key.id.hex())
        found.spec_errors["app"] = "is not TOML"
        text = await page(made, operator(found), f"/hosts/{found.sys.member_id}/services/app")
        assert "is not TOML" in text
        assert 'id="figures"' not in text
        assert "is not TOML" in await page(made, operator(found), f"/hosts/{found.sys.member_id}")


async def test_an_unknown_command_is_recognized_by_its_code_or_by_the_text_of_an_old_host() -> None:
    assert is_unknown_command(
        UsageError("reworded", "", error_code=ErrorCode.UNKNOWN_COMMAND), "figures"
    )
    assert is_unknown_command(UsageError("figures", "cannot be given from another host"), "figures")
    assert not is_unknown_command(UsageError("span year", "is not kept"), "figures")
