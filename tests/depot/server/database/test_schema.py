"""Which rows go with their origin, channel or release: the next one of the same name inherits
nothing.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

import pytest

from depot import routes
from depot.server.database import schema
from depot.server.web.account_pages import list_history
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.running_depot import RunningDepot, parts, running_depot

LINUX = {"target": "x86_64-linux"}
STABLE = {"origin": "acme", "channel": "stable"}
OTHERWISE: Final = {
    "packages": "an origin with packages is not deleted",
    "channel_packages": "go with their channel",
    "stead_files": "go with their package",
    "deleted_packages": "hosts trust that a release never changes",
    "package_notices": "have no column for their origin",
    "origins": "",
    "audit": "never changes",
    **dict.fromkeys(("schema_version", "audit_head"), "of the whole depot"),
    **dict.fromkeys(
        (
            "accounts",
            "tokens",
            "profiles",
            "passwords",
            "login_codes",
            "identities",
            "disabled_accounts",
        ),
        "of an account",
    ),
    **dict.fromkeys(("expected_people", "role_rules", "role_tokens"), "of an account"),
}


def tables() -> dict[str, str]:
    """All tables of the schema with their columns."""
    text = schema.TABLES + "".join(schema.ADDED_TABLES.values())
    return dict(re.findall(r"CREATE TABLE (\w+) \((.*?)\)(?: WITHOUT ROWID)?;", text, re.DOTALL))


def test_every_table_says_what_its_rows_go_with() -> None:
    """A new table belongs to an origin, or has a reason not to."""
    assert set(tables()) == {*schema.ORIGIN_TABLES, *OTHERWISE}
    of_channels = {
        name for name, columns in tables().items() if re.search(r"\bchannel TEXT", columns)
    }
    assert of_channels == {
        *schema.CHANNEL_TABLES,
        "channel_changes",
        "channel_states",
        "revoked_keys",
    }


KNOWN_TO_0_1: Final = {  # it deletes their rows with the origin
    *(
        "channel_states",
        "channels",
        "integrations",
        "invitations",
        "keys",
        "members",
        "origin_secrets",
        "package_settings",
        "packages",
    ),
    "sealed_keys",
}


def test_the_release_before_can_delete_an_origin() -> None:
    """It knows nothing of later tables: their rows go by themselves."""
    refer = {
        name
        for name, columns in tables().items()
        if re.search(r"REFERENCES origins\b(?! ON DELETE CASCADE)", columns)
    }
    assert refer == KNOWN_TO_0_1


async def remade(depot: RunningDepot, owner: str, folder: Path) -> str:
    """Delete the origin acme with its package, and let bob create it again."""
    made = artifact(folder)
    assert (
        await depot.ask(routes.PACKAGE_DELETE, token=owner, query=LINUX, **parts(made.ident))
    ).status == 204
    assert (
        await depot.ask(routes.SETTINGS_DELETE, token=owner, origin="acme", name="web")
    ).status == 204
    assert (await depot.ask(routes.ORIGIN_DELETE, token=owner, origin="acme")).status == 204
    return await depot.acme("bob")


@pytest.mark.asyncio
@pytest.mark.usefixtures("storage")
async def test_a_new_origin_inherits_nothing(tmp_path: Path) -> None:
    """Neither rules, approvals, changes and notices, nor the sight of the audit trail."""
    async with running_depot(tmp_path / "depot") as depot:
        alice = await depot.acme("alice")
        assert (await depot.upload(artifact(tmp_path), alice)).status == 201
        assert (await depot.promote(artifact(tmp_path), "stable", alice)).status == 200
        assert (
            await depot.ask(
                routes.DEMOTE, token=alice, query=LINUX, channel="stable", **parts(ident())
            )
        ).status == 200
        assert (
            await depot.ask(
                routes.CHANNEL_RULES_CHANGE, token=alice, json={"approvals": 3}, **STABLE
            )
        ).status == 200
        assert (await depot.promote(artifact(tmp_path), "stable", alice)).status == 409
        notice = {"reason": "moved", "successor": "alice/web"}
        assert (
            await depot.ask(
                routes.PACKAGE_NOTICE, token=alice, json=notice, origin="acme", name="web"
            )
        ).status == 204
        bob = await remade(depot, alice, tmp_path)
        assert (await depot.upload(artifact(tmp_path), bob)).status == 201
        assert (await depot.ask(routes.CHANNEL_HISTORY, **STABLE)).json["data"] == []
        assert (await depot.promote(artifact(tmp_path), "stable", bob)).status == 200
        assert "deprecated" not in (await depot.ask(routes.PACKAGE, **parts(ident()))).json
        seen = await depot.store.read(
            lambda reader: {entry.account for entry in list_history(reader, "acme", 0)}
        )
        assert seen == {"bob"}


@pytest.mark.asyncio
async def test_what_an_earlier_release_has_left_is_not_inherited_either(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        await depot.store.write(
            lambda writer: writer.execute(
                "INSERT INTO channel_rules VALUES ('acme', 'stable', 3, 0)"
            ),
            by="alice",
        )
        bob = await depot.acme("bob")
        assert (await depot.upload(artifact(tmp_path), bob)).status == 201
        assert (await depot.promote(artifact(tmp_path), "stable", bob)).status == 200


@pytest.mark.asyncio
async def test_a_new_channel_and_a_release_that_comes_back_have_no_approvals(
    tmp_path: Path,
) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        alice, beta = await depot.acme("alice"), {"origin": "acme", "channel": "beta"}

        async def waiting() -> int:
            return len(
                await depot.store.read(
                    lambda reader: reader.fetch_all("SELECT 1 FROM channel_approvals")
                )
            )

        assert (await depot.ask(routes.CHANNEL_CREATE, token=alice, **beta)).status == 201
        for channel in ("beta", "stable"):
            rules = {"origin": "acme", "channel": channel}
            assert (
                await depot.ask(
                    routes.CHANNEL_RULES_CHANGE, token=alice, json={"approvals": 2}, **rules
                )
            ).status == 200
        assert (await depot.upload(artifact(tmp_path), alice)).status == 201
        for channel in ("beta", "stable"):
            assert (await depot.promote(artifact(tmp_path), channel, alice)).status == 409
        assert await waiting() == 2
        assert (await depot.ask(routes.CHANNEL_DELETE, token=alice, **beta)).status == 200
        assert await waiting() == 1
        assert (
            await depot.ask(routes.PACKAGE_DELETE, token=alice, query=LINUX, **parts(ident()))
        ).status == 204
        assert await waiting() == 0
