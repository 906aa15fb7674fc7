"""`stead channel list` and `delete`, against a depot."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from steadlib.errors import DeniedError, NotFoundError
from tests.support.depot.artifacts import artifact
from tests.support.depot.channel_commands import run
from tests.support.depot.running_depot import running_depot

pytestmark = pytest.mark.asyncio


async def test_a_channel_is_listed_until_it_is_deleted_and_its_releases_stay(
    tmp_path: Path,
) -> None:
    async with running_depot(tmp_path) as depot:
        alice = await depot.acme()
        made = artifact(tmp_path / "w")
        assert (await depot.upload(made, alice)).status == 201
        await run(depot.url, alice, "channel promote", "acme", "unstable", "rc")
        assert (await run(depot.url, alice, "channel list", "acme")).split() == [
            "name",
            "rc",
            "stable",
            "unstable",
        ][1:]
        assert "deleted channel rc of acme" in await run(
            depot.url, alice, "channel delete", "acme", "rc"
        )
        assert json.loads(await run(depot.url, alice, "channel list", "acme", "--json")) == [
            {"name": "stable"},
            {"name": "unstable"},
        ]
        assert str(made.ident) in await run(depot.url, alice, "pkg releases", "acme/web")


async def test_refusals_name_the_next_command(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        alice = await depot.acme()
        with pytest.raises(NotFoundError) as missing:
            await run(depot.url, alice, "channel delete", "acme", "nosuch")
        assert missing.value.next == "stead channel list acme"
        with pytest.raises(
            DeniedError, match="is a built-in channel and cannot be deleted"
        ) as permanent:
            await run(depot.url, alice, "channel delete", "acme", "stable")
        assert "stead pkg demote" in permanent.value.next
        with pytest.raises(NotFoundError, match="does not exist") as nowhere:
            await run(depot.url, alice, "channel list", "nosuch")
        assert "stead origin create nosuch" in nowhere.value.next
