"""Tests for `stead depot account`, run directly on the data directory without a server."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from click.testing import CliRunner

from depot.cli import account
from depot.cli.tokens import token_create, token_list
from depot.server.store import open_store
from tests.support.depot.server_commands import run
from tests.support.errors import raises_error


@pytest.fixture
def data_option(tmp_path: Path) -> tuple[str, str]:
    """Create a depot and return its `--data` option.

    Carla owns the origin acme and has two tokens, and Ben has one token.
    """
    option = ("--data", str(tmp_path / "depot"))
    for name in ("carla", "carla", "ben"):
        run(token_create, "--account", name, *option)

    async def create_origin() -> None:
        store = open_store(tmp_path / "depot")
        await store.write(
            lambda writer: writer.add_origin("acme", writer.ensure_account("carla").id),
            by="carla",
        )
        await store.close()

    asyncio.run(create_origin())
    return option


def test_disabling_an_account_revokes_all_access_and_can_transfer_its_origins(
    data_option: tuple[str, str],
) -> None:
    stderr = (
        CliRunner().invoke(account.disable, ["carla", *data_option], catch_exceptions=False).stderr
    )
    assert (
        "disabled carla: revoked 2 tokens and sessions, its password and all sign-in methods"
        in stderr
    )
    assert "origin acme has no other owner" in stderr
    assert "stead depot account disable carla --heir ACCOUNT" in stderr
    assert [row["state"] for row in run(token_list, "--account", "carla", *data_option)] == [
        "revoked",
        "revoked",
    ]
    assert [row["state"] for row in run(token_list, "--account", "ben", *data_option)] == ["valid"]
    # `--heir` names the new owner, and `given` lists the origins that were transferred.
    assert run(account.disable, "carla", "--heir", "ben", *data_option)["given"] == ["acme"]
    states = {
        row["account"]: (row["state"], row["origins"]) for row in run(account.list_, *data_option)
    }
    assert states == {
        "ben": ("enabled", {"acme": "owner"}),
        "carla": ("disabled", {"acme": "maintainer"}),
    }
    assert run(account.enable, "carla", *data_option) == {"account": "carla", "state": "enabled"}


def test_connect_links_an_openid_identity_to_a_new_or_existing_account(
    data_option: tuple[str, str],
) -> None:
    result = CliRunner().invoke(
        account.connect,
        ["eve", "--openid", "eve@example.org", *data_option],
        catch_exceptions=False,
    )
    assert "eve@example.org can now sign in as eve" in result.stdout + result.stderr
    # `person` identifies the user at the provider, here by the subject ID 17.
    assert run(account.connect, "ben", "--openid", "17", *data_option) == {
        "account": "ben",
        "person": "17",
    }
    assert {row["account"]: row["sign_in"] for row in run(account.list_, *data_option)} == {
        "ben": ["openid"],
        "carla": [],
        "eve": ["openid"],
    }


def test_unknown_account_name_is_reported(data_option: tuple[str, str]) -> None:
    with raises_error("not_found", thing="account karla"):
        run(account.disable, "karla", *data_option)
    assert (
        "account karla has no tokens"
        in CliRunner().invoke(token_list, ["--account", "karla", *data_option]).stderr
    )
