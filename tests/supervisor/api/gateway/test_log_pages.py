"""The log of a service by text and time, on a page and as a file."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from supervisor.api.gateway.pages import logs
from supervisor.base.control.messages import OperatorRole
from tests.support.gateway.control_client import operator
from tests.support.gateway.pages import page
from tests.support.gateway.running_gateway import SECRET, served

pytestmark = pytest.mark.asyncio
LOG = f"""2026-01-01T10:00:00.000Z started
2026-01-01T11:00:00.000Z ERROR <b>early</b>
2026-01-01T12:00:00.000Z error: {SECRET} was refused
"""


@asynccontextmanager
async def reading(
    path: Path, role: OperatorRole = OperatorRole.VIEW
) -> AsyncIterator[Callable[[str], Awaitable[str]]]:
    async with served(path) as (found, made):
        found.sys = replace(found.sys, member_id=found.ring.key.id.hex())
        found.load("t/app/1.0/20260101000000", secret=SECRET)
        (folder := found.root.service("app") / "logs").mkdir(parents=True)
        (folder / "run.log").write_text(LOG)
        token = operator(found, role)
        yield lambda rest: page(
            made, token, f"/hosts/{found.sys.member_id}/services/app/lines{rest}"
        )


async def test_lines_are_chosen_by_text_and_time(tmp_path: Path) -> None:
    async with reading(tmp_path, OperatorRole.ADMINISTER) as read:
        assert await read("/download") == LOG
        assert (
            await read("/download?text=error&until=2026-01-01T11:30")
            == LOG.splitlines(keepends=True)[1]
        )
        shown = await read("?text=Error&since=2026-01-01T10:30")
        assert ("2 lines" in shown, "&lt;b&gt;early" in shown, "started" in shown) == (
            True,
            True,
            False,
        )
        assert "since yesterday: is not a valid time" in await read("?since=yesterday")


async def test_a_hidden_value_is_neither_shown_nor_found(tmp_path: Path) -> None:
    async with reading(tmp_path) as read:
        for text in (await read("/download"), await read("?text=refused")):
            assert "was refused" in text
            assert SECRET not in text
        assert await read(f"/download?text={SECRET[:6]}") == ""
        assert "No matching lines" in await read(f"?text={SECRET[:6]}")


async def test_a_page_says_that_it_has_only_a_part(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(logs, "SEARCHED_LINES_MAX", 2)
    monkeypatch.setattr(logs, "SHOWN_LINES_MAX", 1)
    async with reading(tmp_path) as read:
        assert "Only the last 2 lines in this time range were searched" in await read(
            "?text=started"
        )
        assert "Download the log to get all lines" in await read("")
        assert "Showing the last 1 lines" in await read("?text=error")
        assert "No matching lines" not in await read("?since=yesterday")
        assert "started" in await read("/download?text=started")


async def test_a_download_without_lines_is_an_empty_file(tmp_path: Path) -> None:
    async with reading(tmp_path) as read:
        next(tmp_path.rglob("run.log")).unlink()  # noqa: ASYNC240  the directory is small
        assert await read("/download") == ""
