"""Tests that deleting an origin, channel or release also deletes its dependent rows.

A new object with the same name must inherit nothing.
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
from tests.support.depot.running_depot import RunningDepot, ident_params, running_depot

LINUX = {"target": "x86_64-linux"}
STABLE = {"origin": "acme", "channel": "stable"}
EXEMPT_TABLES: Final = {
    "packages": "an origin with packages is not deleted",
    "channel_packages": "deleted with their channel",
    "stead_files": "deleted with their package",
    "deleted_packages": "hosts trust that a release never changes",
    "package_notices": "have no column for their origin",
    "origins": "",
    "audit": "never changes",
    **dict.fromkeys(("schema_version", "audit_head"), "belongs to the whole depot"),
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
        "belongs to an account",
    ),
    **dict.fromkeys(("expected_people", "role_rules", "role_tokens"), "belongs to an account"),
}


def parse_tables() -> dict[str, str]:
    """Return the column definitions of each table, by table name."""
    text = schema.TABLES + "".join(schema.ADDED_TABLES.values())
    return dict(re.findall(r"CREATE TABLE (\w+) \((.*?)\)(?: WITHOUT ROWID)?;", text, re.DOTALL))


def test_every_table_is_deleted_with_its_origin_or_exempt() -> None:
    """Add a new table either to `schema.ORIGIN_TABLES` or, with a reason, to EXEMPT_TABLES."""
    assert set(parse_tables()) == {*schema.ORIGIN_TABLES, *EXEMPT_TABLES}
    # Likewise, every table with a channel column must be in CHANNEL_TABLES or listed here.
    channel_tables = {
        name for name, columns in parse_tables().items() if re.search(r"\bchannel TEXT", columns)
    }
    assert channel_tables == {
        *schema.CHANNEL_TABLES,
        "channel_changes",
        "channel_states",
        "revoked_keys",
    }


KNOWN_TO_0_1: Final = {  # Stead 0.1 handles these tables when it deletes an origin.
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


def test_previous_stead_version_can_still_delete_an_origin() -> None:
    """That version does not know newer tables, so they must use ON DELETE CASCADE."""
    non_cascading = {
        name
        for name, columns in parse_tables().items()
        if re.search(r"REFERENCES origins\b(?! ON DELETE CASCADE)", columns)
    }
    assert non_cascading == KNOWN_TO_0_1


async def recreate_origin(depot: RunningDepot, owner: str, directory: Path) -> str:
    """Delete the origin acme with its package, and let bob create it again."""
    package = artifact(directory)
    assert (
        await depot.request(
            routes.PACKAGE_DELETE, token=owner, query=LINUX, **ident_params(package.ident)
        )
    ).status == 204
    assert (
        await depot.request(routes.SETTINGS_DELETE, token=owner, origin="acme", name="web")
    ).status == 204
    assert (await depot.request(routes.ORIGIN_DELETE, token=owner, origin="acme")).status == 204
    return await depot.create_acme_origin("bob")


@pytest.mark.asyncio
@pytest.mark.usefixtures("storage")
async def test_recreated_origin_inherits_nothing(tmp_path: Path) -> None:
    """This covers rules, approvals, channel history, notices and access to old audit entries."""
    async with running_depot(tmp_path / "depot") as depot:
        alice = await depot.create_acme_origin("alice")
        assert (await depot.upload(artifact(tmp_path), alice)).status == 201
        assert (await depot.promote(artifact(tmp_path), "stable", alice)).status == 200
        assert (
            await depot.request(
                routes.DEMOTE, token=alice, query=LINUX, channel="stable", **ident_params(ident())
            )
        ).status == 200
        assert (
            await depot.request(
                routes.CHANNEL_RULES_CHANGE, token=alice, json={"approvals": 3}, **STABLE
            )
        ).status == 200
        # This leaves a pending approval: one of the three that are required.
        assert (await depot.promote(artifact(tmp_path), "stable", alice)).status == 409
        notice = {"reason": "moved", "successor": "alice/web"}
        assert (
            await depot.request(
                routes.PACKAGE_NOTICE, token=alice, json=notice, origin="acme", name="web"
            )
        ).status == 204
        bob = await recreate_origin(depot, alice, tmp_path)
        assert (await depot.upload(artifact(tmp_path), bob)).status == 201
        assert (await depot.request(routes.CHANNEL_HISTORY, **STABLE)).json["data"] == []
        assert (await depot.promote(artifact(tmp_path), "stable", bob)).status == 200
        assert (
            "deprecated" not in (await depot.request(routes.PACKAGE, **ident_params(ident()))).json
        )
        accounts = await depot.store.read(
            lambda reader: {entry.account for entry in list_history(reader, "acme", start=0)}
        )
        assert accounts == {"bob"}


@pytest.mark.asyncio
async def test_new_origin_ignores_rows_orphaned_by_an_older_version(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        # The orphaned rule would require three approvals for a promotion to `stable`.
        await depot.store.write(
            lambda writer: writer.execute(
                "INSERT INTO channel_rules VALUES ('acme', 'stable', 3, 0)"
            ),
            by="alice",
        )
        bob = await depot.create_acme_origin("bob")
        assert (await depot.upload(artifact(tmp_path), bob)).status == 201
        assert (await depot.promote(artifact(tmp_path), "stable", bob)).status == 200


@pytest.mark.asyncio
async def test_deleting_a_channel_or_release_deletes_its_approvals(
    tmp_path: Path,
) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        alice, beta = await depot.create_acme_origin("alice"), {"origin": "acme", "channel": "beta"}

        async def count_approvals() -> int:
            return len(
                await depot.store.read(
                    lambda reader: reader.fetch_all("SELECT 1 FROM channel_approvals")
                )
            )

        assert (await depot.request(routes.CHANNEL_CREATE, token=alice, **beta)).status == 201
        for channel in ("beta", "stable"):
            rules = {"origin": "acme", "channel": channel}
            assert (
                await depot.request(
                    routes.CHANNEL_RULES_CHANGE, token=alice, json={"approvals": 2}, **rules
                )
            ).status == 200
        assert (await depot.upload(artifact(tmp_path), alice)).status == 201
        for channel in ("beta", "stable"):
            # 409 means that the approval is recorded, but a second one is still needed.
            assert (await depot.promote(artifact(tmp_path), channel, alice)).status == 409
        assert await count_approvals() == 2
        assert (await depot.request(routes.CHANNEL_DELETE, token=alice, **beta)).status == 200
        assert await count_approvals() == 1
        assert (
            await depot.request(
                routes.PACKAGE_DELETE, token=alice, query=LINUX, **ident_params(ident())
            )
        ).status == 204
        assert await count_approvals() == 0
