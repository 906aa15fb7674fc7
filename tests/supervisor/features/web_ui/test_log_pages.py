"""Tests of searching and downloading a service's log in the dashboard."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from supervisor.base.control.messages import OperatorRole
from supervisor.features.web_ui import logs
from tests.support.gateway.control_client import create_operator_token
from tests.support.gateway.pages import fetch_page
from tests.support.gateway.running_gateway import SECRET, serve_gateway

pytestmark = pytest.mark.asyncio
LOG = f"""2026-01-01T10:00:00.000Z started
2026-01-01T11:00:00.000Z ERROR <b>early</b>
2026-01-01T12:00:00.000Z error: {SECRET} was refused
"""


@asynccontextmanager
async def serve_log(
    path: Path, role: OperatorRole = OperatorRole.VIEW
) -> AsyncIterator[Callable[[str], Awaitable[str]]]:
    """Serve `LOG` and yield a function that fetches the log page with a URL suffix."""
    async with serve_gateway(path) as (host, gateway):
        host.sys = replace(host.sys, member_id=host.ring.key.id.hex())
        host.load("t/app/1.0/20260101000000", secret=SECRET)
        (directory := host.root.service("app") / "logs").mkdir(parents=True)
        (directory / "run.log").write_text(LOG)
        token = create_operator_token(host, role)
        yield lambda suffix: fetch_page(
            gateway, token, f"/hosts/{host.sys.member_id}/services/app/lines{suffix}"
        )


async def test_lines_are_filtered_by_text_and_time(tmp_path: Path) -> None:
    async with serve_log(tmp_path, OperatorRole.ADMINISTER) as read:
        assert await read("/download") == LOG
        assert (
            await read("/download?text=error&until=2026-01-01T11:30")
            == LOG.splitlines(keepends=True)[1]
        )
        html = await read("?text=Error&since=2026-01-01T10:30")
        assert "2 lines" in html
        assert "&lt;b&gt;early" in html
        assert "started" not in html
        assert "since yesterday is not a valid time" in await read("?since=yesterday")


async def test_secret_is_neither_shown_nor_searchable(tmp_path: Path) -> None:
    async with serve_log(tmp_path) as read:
        for text in (await read("/download"), await read("?text=refused")):
            assert "was refused" in text
            assert SECRET not in text
        assert await read(f"/download?text={SECRET[:6]}") == ""
        assert "No matching lines" in await read(f"?text={SECRET[:6]}")


async def test_page_reports_truncated_results(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(logs, "SEARCHED_LINES_MAX", 2)
    monkeypatch.setattr(logs, "SHOWN_LINES_MAX", 1)
    async with serve_log(tmp_path) as read:
        assert "Only the last 2 lines in this time range were searched" in await read(
            "?text=started"
        )
        assert "Download the log to get all lines" in await read("")
        assert "Showing the last 1 lines" in await read("?text=error")
        # An invalid time is an error, not an empty result.
        assert "No matching lines" not in await read("?since=yesterday")
        # The limits do not apply to downloads.
        assert "started" in await read("/download?text=started")


async def test_missing_log_downloads_as_an_empty_file(tmp_path: Path) -> None:
    async with serve_log(tmp_path) as read:
        next(tmp_path.rglob("run.log")).unlink()  # noqa: ASYNC240  the directory is small
        assert await read("/download") == ""
