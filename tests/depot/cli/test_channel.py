"""Tests for `stead channel list` and `stead channel delete` against a running depot."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from steadlib.errors import DeniedError, NotFoundError
from tests.support.depot.artifacts import artifact
from tests.support.depot.channel_commands import run
from tests.support.depot.running_depot import running_depot
from tests.support.errors import raises_error

pytestmark = pytest.mark.asyncio


async def test_deleting_a_channel_unlists_it_but_keeps_its_releases(
    tmp_path: Path,
) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        package = artifact(tmp_path / "w")
        assert (await depot.upload(package, token)).status == 201
        await run(depot.url, token, "channel promote", "acme", "unstable", "rc")
        assert (await run(depot.url, token, "channel list", "acme")).split() == [
            "rc",
            "stable",
            "unstable",
        ]
        assert "deleted channel rc of acme" in await run(
            depot.url, token, "channel delete", "acme", "rc"
        )
        assert json.loads(await run(depot.url, token, "channel list", "acme", "--json")) == [
            {"name": "stable"},
            {"name": "unstable"},
        ]
        assert str(package.ident) in await run(depot.url, token, "pkg releases", "acme/web")


async def test_errors_suggest_the_next_command(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        with pytest.raises(NotFoundError) as unknown_channel:
            await run(depot.url, token, "channel delete", "acme", "nosuch")
        # An error's `next` is the suggested command.
        assert unknown_channel.value.next == "stead channel list acme"
        with pytest.raises(
            DeniedError, match="is a built-in channel and cannot be deleted"
        ) as builtin_channel:
            await run(depot.url, token, "channel delete", "acme", "stable")
        assert "stead pkg demote" in builtin_channel.value.next
        with raises_error("not_found", thing="origin nosuch") as unknown_origin:
            await run(depot.url, token, "channel list", "nosuch")
        assert "stead origin create nosuch" in unknown_origin.value.next
