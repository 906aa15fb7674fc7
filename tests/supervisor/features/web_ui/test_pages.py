"""Tests of the dashboard's HTML pages, including untrusted text and very large clusters."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from hart.ident import Ident
from supervisor.base.control.messages import OperatorRole
from supervisor.features.web_base.rendering import TEXT_MAX, escape_log, sanitize_text
from supervisor.features.web_ui import pages
from supervisor.fleet.core import owner_lookup
from supervisor.gossip.messages import MemberHealth
from supervisor.model.lifecycle.release_choice import ReleaseChoice
from supervisor.service.workers.process import ExtraProcess
from tests.support.gateway.control_client import create_operator_token
from tests.support.gateway.fake_host import become_ready
from tests.support.gateway.pages import fetch_page
from tests.support.gateway.running_gateway import serve_gateway
from tests.support.ring.large_ring import add_fake_members

RELEASE = Ident.parse("t/app/1.0/20260101000000")
MARKUP = "<img src=x onerror=alert(1)>"


@pytest.mark.asyncio
async def test_text_from_other_hosts_is_escaped_and_truncated(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        token = create_operator_token(host)
        hostile = host.ring.add_member(
            2, MARKUP, health=MemberHealth.DEAD, because=f"{MARKUP}\x1b[31m\x07" + "x" * 1_000_000
        )
        for path in ("/", f"/hosts/{hostile.id.hex()}"):
            text = await fetch_page(gateway, token, path)
            assert "<img src=x" not in text
            assert "&lt;img src=x" in text
            assert "\x1b" not in text
            assert len(text) < 30_000
        assert "\\x1b[31m\\x07" in text


@pytest.mark.asyncio
async def test_page_of_a_dead_host_suggests_next_steps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pages, "find_blocked_rollouts", lambda *_: ["web.default"])
    async with serve_gateway(tmp_path) as (host, gateway):
        lost = host.ring.add_member(2, "h2", health=MemberHealth.DEAD)
        text = await fetch_page(
            gateway, create_operator_token(host, OperatorRole.OPERATE), f"/hosts/{lost.id.hex()}"
        )
        for suggestion in (
            "Continue the rollout of web.default without h2?",
            "check the network",
            "stead ring depart",
        ):
            assert suggestion in text
        # With most hosts unreachable, this host may be the isolated one, so no removal is
        # suggested.
        host.ring.add_member(3, "h3", health=MemberHealth.SUSPECT)
        text = await fetch_page(gateway, create_operator_token(host), f"/hosts/{lost.id.hex()}")
        assert "can reach only 1 of 3 hosts" in text
        assert "stead ring depart" not in text


@pytest.mark.asyncio
async def test_a_suggested_command_names_the_environment_of_the_fleet(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owner_lookup, "read_selector", lambda _: "staging")
    async with serve_gateway(tmp_path) as (host, gateway):
        lost = host.ring.add_member(2, "h2", health=MemberHealth.DEAD)
        text = await fetch_page(gateway, create_operator_token(host), f"/hosts/{lost.id.hex()}")
    assert "STEAD_ENV=staging stead ring depart" in text


@pytest.mark.asyncio
async def test_the_page_of_a_service_shows_its_processes(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        host.sys = replace(host.sys, member_id=host.ring.key.id.hex())
        service = host.load("t/app/1.0/20260101000000")
        become_ready(service)
        service.processes["worker"] = ExtraProcess(service, "worker")
        host.journal.write(
            "service", "app.worker", "the process exited with code 1", state="backoff"
        )
        text = await fetch_page(
            gateway, create_operator_token(host), f"/hosts/{host.sys.member_id}/services/app"
        )
        rows = text.partition("<h2>Processes</h2>")[2].partition("</table>")[0]
        assert ">worker</td>" in rows
        assert "not started yet" in rows
        assert "app.worker <strong>backoff</strong>: the process exited with code 1" in text


@pytest.mark.asyncio
@pytest.mark.parametrize("choice", [{"fallback_release": RELEASE}, {"quarantined": RELEASE}])
async def test_the_page_of_a_group_without_rollouts_shows_its_update(
    tmp_path: Path, choice: dict[str, Ident]
) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        service = host.load("t/app/1.1/20260102000000")
        become_ready(service)
        service.records.save(
            choice=ReleaseChoice(release=Ident.parse("t/app/1.1/20260102000000"), **choice)
        )
        text = await fetch_page(gateway, create_operator_token(host), "/groups/app.default")
        assert "update on this host" in text
        assert "Try again" not in text


def test_text_helpers_escape_and_truncate() -> None:
    assert sanitize_text("web-1") == "web-1"
    assert sanitize_text("a\x1b[0m\nb") == "a\\x1b[0m\nb"
    # Each NUL is escaped as four characters, and a log is cut to 200,000 characters.
    assert len(sanitize_text("\x00" * 1_000_000)) < 5 * TEXT_MAX
    assert escape_log("a" * 1_000_000 + MARKUP).endswith("&lt;img src=x onerror=alert(1)&gt;")
    assert len(escape_log("a" * 1_000_000)) < 250_000


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_thousand_hosts_fit_on_pages_of_less_than_a_megabyte(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        # Add 1,000 hosts with two services each. One host in 50 is unreachable.
        add_fake_members(host, 1000, 2)
        token = create_operator_token(host)
        home_page = await fetch_page(gateway, token, "/")
        assert "1001 hosts" in home_page
        assert "20 unreachable" in home_page
        assert "1 to 100 of 1001" in home_page
        group_page = await fetch_page(gateway, token, "/groups/app-1.default")
        assert "1 to 100 of 1000" in group_page
        assert max(len(home_page), len(group_page)) < 1_000_000
