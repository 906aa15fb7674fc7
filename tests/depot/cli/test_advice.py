"""The next command that refusals of a depot come with."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from click.testing import CliRunner

import stead
from depot.client.advice import suggest_approval_steps
from steadlib.errors import ConflictError, ErrorCode, SteadError, UsageError
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.running_depot import running_depot

pytestmark = pytest.mark.asyncio


async def refusal(url: str, token: str, command: str, *args: str) -> SteadError:
    """The error of `stead COMMAND`."""
    with pytest.raises(SteadError) as caught:
        await asyncio.to_thread(
            CliRunner().invoke,
            stead.load(command),
            [*args, "--url", url, "--auth", token],
            catch_exceptions=False,
        )
    return caught.value


async def test_refusals_about_channels_and_releases_name_the_next_command(tmp_path: Path) -> None:
    """Of an approval that is missing, a wrong channel, a release in use, and a member that has
    another role.
    """
    async with running_depot(tmp_path) as depot:
        alice = await depot.acme()
        await depot.token("ci")
        made = artifact(tmp_path / "w", ident(version="1.0"))
        release = str(made.ident)
        assert (await depot.upload(made, alice)).status == 201
        assert (await depot.promote(made, "stable", alice)).status == 200
        missing = await refusal(depot.url, alice, "channel promote", "acme", "nosuch", "stable")
        assert missing.next == "stead channel list acme"
        assert (
            await refusal(depot.url, alice, "channel history", "acme", "nosuch")
        ).next == missing.next
        assert (
            f"stead pkg demote {release} CHANNEL"
            in (await refusal(depot.url, alice, "pkg delete", release)).next
        )
        assert not (
            await asyncio.to_thread(
                CliRunner().invoke,
                stead.load("origin invite"),
                ["acme", "ci", "--join", "--url", depot.url, "--auth", alice],
                catch_exceptions=False,
            )
        ).exit_code
        member = await refusal(
            depot.url, alice, "origin invite", "acme", "ci", "--role", "maintainer", "--join"
        )
        assert "stead origin role acme ci maintainer" in member.next


async def test_the_channel_of_all_uploads_is_not_signed() -> None:
    """Its hosts would get no new releases."""
    refused = await refusal("http://127.0.0.1:1", "x", "origin sign", "acme", "unstable")
    assert isinstance(refused, UsageError)
    assert refused.next == "stead origin sign acme stable"


async def test_what_a_protected_channel_asks_for_is_what_the_next_command_does() -> None:
    """Tests, another account, or both."""
    said = []
    for code in (ErrorCode.NEEDS_APPROVALS, ErrorCode.NEEDS_TESTS):
        with (
            pytest.raises(ConflictError) as caught,
            suggest_approval_steps("stead pkg promote X stable"),
        ):
            raise ConflictError("promotion", "is refused", error_code=code)
        said.append(caught.value.next)
    assert said[0] == "ask another account to run: stead pkg promote X stable"
    assert said[1].startswith("stead pkg attestations add")
