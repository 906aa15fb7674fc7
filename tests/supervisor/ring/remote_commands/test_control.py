"""Tests for how a supervisor authorizes, forwards and audits operators' remote commands."""

from __future__ import annotations

import asyncio
import secrets
from asyncio import StreamWriter
from pathlib import Path
from typing import Any

import pytest

from steadlib.errors import ConflictError, DeniedError, FormatError
from supervisor.api.commands.rings import sup_token
from supervisor.base import clock
from supervisor.base.control.messages import OperatorRole
from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.messages import RecordVersion
from supervisor.ring.remote_commands import operators
from supervisor.ring.remote_commands.operators import TOKEN_FORMAT, OperatorToken
from tests.support.gateway.fake_host import FakeHost, fake_host

pytestmark = pytest.mark.asyncio


def create_token(role: OperatorRole = OperatorRole.ADMINISTER) -> tuple[str, bytes]:
    """Return a new operator token and the body of a token document that contains it."""
    text, presented = TOKEN_FORMAT.new(secrets.token_bytes)
    entry = OperatorToken(
        name="ann", role=role, digest=presented.digest, expires_at=round(clock.wall() + 60)
    )
    return text, operators.encode_tokens({presented.public_id: entry})


async def send_command(
    fake: FakeHost, token: str, command: str, *, on: str = "", call_id: str = "", **fields: Any
) -> Any:
    call = {
        "token": token,
        "on": on,
        "id": call_id or secrets.token_hex(16),
        "request": {"command": command, **fields},
    }
    return await fake.remote.handle_raw_call(call, print)


@pytest.mark.parametrize("encrypted", [True, False])
async def test_unencrypted_ring_ignores_tokens_written_by_other_members(
    tmp_path: Path, encrypted: bool
) -> None:
    """Any local user can join an unencrypted ring and write its documents."""
    async with fake_host(tmp_path, encrypted=encrypted) as fake:
        text, body = create_token()
        stranger = MemberKey(b"s" * 32)
        record = sign_record(
            stranger,
            ring=fake.ring.keyring.ring_id,
            record_key=operators.DOCUMENT,
            version=RecordVersion(1, 0),
            body=body,
        )
        assert fake.records.merge(record)
        # The token is accepted. The status is empty because no service is loaded.
        if encrypted:
            assert await send_command(fake, text, "status") == []
            return
        with pytest.raises(DeniedError, match="unknown to this ring"):
            await send_command(fake, text, "status")
        # Otherwise this host would sign the foreign token with its next change.
        assert sup_token.get_tokens(fake.host) == {}


async def test_unencrypted_ring_does_not_forward_tokens_to_other_hosts(tmp_path: Path) -> None:
    async with fake_host(tmp_path, encrypted=False) as fake:
        text, body = create_token()
        fake.ring.put(operators.DOCUMENT, body)
        assert await send_command(fake, text, "status") == []
        connections: list[StreamWriter] = []
        async with await asyncio.start_server(
            lambda _, writer: connections.append(writer), "127.0.0.1", 0
        ) as server:
            other = fake.ring.add_member(
                number=7, name="h2", address=server.sockets[0].getsockname()
            )
            with pytest.raises(ConflictError, match="the ring has no key") as caught:
                await send_command(fake, text, "status", on=other.id.hex())
        # An error's `next` is the step that it suggests to the user.
        assert "stead ring key generate" in caught.value.next
        assert not connections


async def test_call_id_does_not_reveal_the_result_to_another_operator(
    tmp_path: Path,
) -> None:
    async with fake_host(tmp_path) as fake:
        ann, body = create_token()
        fake.ring.put(operators.DOCUMENT, body)
        call_id = secrets.token_hex(16)
        # Ann gets the same result, here an error, when she repeats her call.
        for _ in range(2):
            with pytest.raises(FormatError, match="missing required field `body`"):
                await send_command(fake, ann, "config apply", group="web.default", call_id=call_id)
        bob, body = create_token(OperatorRole.OPERATE)
        fake.ring.put(operators.DOCUMENT, body)
        with pytest.raises(ConflictError, match="has the same ID as a different command"):
            await send_command(fake, bob, "config apply", group="web.default", call_id=call_id)


async def test_revealing_secrets_is_recorded_in_the_journal(tmp_path: Path) -> None:
    async with fake_host(tmp_path) as fake:
        token, body = create_token()
        fake.ring.put(operators.DOCUMENT, body)
        fake.load("t/web/1.0/20260101000000", secret="hunter2")
        assert "hunter2" not in str(await send_command(fake, token, "config show", target="web"))
        assert not fake.journal.path.exists()
        assert "hunter2" in str(
            await send_command(fake, token, "config show", target="web", reveal=True)
        )
        assert b"config show, by ann: with secrets" in fake.journal.path.read_bytes()
