"""`stead depot account` on the depot's host, without a running server."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from click.testing import CliRunner

from depot.cli import account
from depot.cli.tokens import token_create, token_list
from depot.server.store import open_store
from steadlib.errors import NotFoundError
from tests.support.depot.server_commands import run


@pytest.fixture
def data(tmp_path: Path) -> tuple[str, str]:
    """carla owns acme and has two tokens, ben one."""
    found = ("--data", str(tmp_path / "depot"))
    for name in ("carla", "carla", "ben"):
        run(token_create, "--account", name, *found)

    async def create() -> None:
        store = open_store(tmp_path / "depot")
        await store.write(
            lambda writer: writer.add_origin("acme", writer.ensure_account("carla").id),
            by="carla",
        )
        await store.close()

    asyncio.run(create())
    return found


def test_one_command_ends_all_that_a_person_can_do(data: tuple[str, str]) -> None:
    said = CliRunner().invoke(account.disable, ["carla", *data], catch_exceptions=False).stderr
    assert (
        "disabled carla: revoked 2 tokens and sessions, its password and all sign-in methods"
        in said
    )
    assert "origin acme has no other owner" in said
    assert "stead depot account disable carla --heir ACCOUNT" in said
    assert [row["state"] for row in run(token_list, "--account", "carla", *data)] == [
        "revoked",
        "revoked",
    ]
    assert [row["state"] for row in run(token_list, "--account", "ben", *data)] == ["valid"]
    assert run(account.disable, "carla", "--heir", "ben", *data)["given"] == ["acme"]
    states = {row["account"]: (row["state"], row["origins"]) for row in run(account.list_, *data)}
    assert states == {
        "ben": ("enabled", {"acme": "owner"}),
        "carla": ("disabled", {"acme": "maintainer"}),
    }
    assert run(account.enable, "carla", *data) == {"account": "carla", "state": "enabled"}


def test_a_person_of_the_provider_gets_an_account(data: tuple[str, str]) -> None:
    """Also one that is new."""
    said = CliRunner().invoke(
        account.connect, ["eve", "--openid", "eve@example.org", *data], catch_exceptions=False
    )
    assert "eve@example.org can now sign in as eve" in said.stdout + said.stderr
    assert run(account.connect, "ben", "--openid", "17", *data) == {
        "account": "ben",
        "person": "17",
    }
    assert {row["account"]: row["sign_in"] for row in run(account.list_, *data)} == {
        "ben": ["openid"],
        "carla": [],
        "eve": ["openid"],
    }


def test_a_misspelt_name_is_an_error(data: tuple[str, str]) -> None:
    with pytest.raises(NotFoundError, match="account karla: does not exist"):
        run(account.disable, "karla", *data)
    assert (
        "account karla has no tokens"
        in CliRunner().invoke(token_list, ["--account", "karla", *data]).stderr
    )
