"""Tests for the suggested next command (`error.next`) when the depot rejects a request."""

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


async def run_failing(url: str, token: str, command: str, *args: str) -> SteadError:
    """Run `stead COMMAND`, expect it to fail, and return the error."""
    with pytest.raises(SteadError) as caught:
        await asyncio.to_thread(
            CliRunner().invoke,
            stead.load(command),
            [*args, "--url", url, "--auth", token],
            catch_exceptions=False,
        )
    return caught.value


async def test_channel_release_and_member_errors_suggest_a_command(tmp_path: Path) -> None:
    """The cases are an unknown channel, deleting a promoted release, and inviting a member."""
    async with running_depot(tmp_path) as depot:
        alice = await depot.create_acme_origin()
        await depot.token("ci")
        package = artifact(tmp_path / "w", ident(version="1.0"))
        release = str(package.ident)
        assert (await depot.upload(package, alice)).status == 201
        assert (await depot.promote(package, "stable", alice)).status == 200
        channel_error = await run_failing(
            depot.url, alice, "channel promote", "acme", "nosuch", "stable"
        )
        assert channel_error.next == "stead channel list acme"
        assert (
            await run_failing(depot.url, alice, "channel history", "acme", "nosuch")
        ).next == channel_error.next
        assert (
            f"stead pkg demote {release} CHANNEL"
            in (await run_failing(depot.url, alice, "pkg delete", release)).next
        )
        # Add ci as a member. Inviting it again then suggests changing its role.
        assert not (
            await asyncio.to_thread(
                CliRunner().invoke,
                stead.load("origin invite"),
                ["acme", "ci", "--join", "--url", depot.url, "--auth", alice],
                catch_exceptions=False,
            )
        ).exit_code
        invite_error = await run_failing(
            depot.url, alice, "origin invite", "acme", "ci", "--role", "maintainer", "--join"
        )
        assert "stead origin role acme ci maintainer" in invite_error.next


async def test_unstable_channel_cannot_be_signed() -> None:
    """Uploads enter `unstable` without signing it, so its hosts would get no new releases."""
    error = await run_failing("http://127.0.0.1:1", "x", "origin sign", "acme", "unstable")
    assert isinstance(error, UsageError)
    assert error.next == "stead origin sign acme stable"


async def test_suggestion_matches_the_unmet_requirement_of_a_protected_channel() -> None:
    suggestions = []
    for code in (ErrorCode.NEEDS_APPROVALS, ErrorCode.NEEDS_TESTS):
        with (
            pytest.raises(ConflictError) as caught,
            suggest_approval_steps("stead pkg promote X stable"),
        ):
            raise ConflictError("promotion", "is refused", error_code=code)
        suggestions.append(caught.value.next)
    assert suggestions[0] == "ask another account to run: stead pkg promote X stable"
    assert suggestions[1].startswith("stead pkg attestations add")
