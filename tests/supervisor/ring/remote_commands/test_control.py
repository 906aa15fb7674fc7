"""Which commands of operators a supervisor carries out, and which it passes on."""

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


def new_token(role: OperatorRole = OperatorRole.ADMINISTER) -> tuple[str, bytes]:
    """A token, and the document with it."""
    text, presented = TOKEN_FORMAT.new(secrets.token_bytes)
    made = OperatorToken(
        name="ann", role=role, digest=presented.digest, expires_at=round(clock.wall() + 60)
    )
    return text, operators.encode_tokens({presented.public_id: made})


async def ask(
    found: FakeHost, token: str, command: str, *, on: str = "", call_id: str = "", **fields: Any
) -> Any:
    call = {
        "token": token,
        "on": on,
        "id": call_id or secrets.token_hex(16),
        "request": {"command": command, **fields},
    }
    return await found.remote.handle_raw_call(call, print)


@pytest.mark.parametrize("encrypted", [True, False])
async def test_without_a_ring_key_tokens_of_other_members_are_worth_nothing(
    tmp_path: Path, encrypted: bool
) -> None:
    """Every local user can be a member of such a ring, and write its documents."""
    async with fake_host(tmp_path, encrypted=encrypted) as found:
        text, body = new_token()
        stranger = MemberKey(b"s" * 32)
        record = sign_record(
            stranger,
            ring=found.ring.keyring.ring_id,
            record_key=operators.DOCUMENT,
            version=RecordVersion(1, 0),
            body=body,
        )
        assert found.records.merge(record)
        if encrypted:
            assert await ask(found, text, "status") == []
            return
        with pytest.raises(DeniedError, match="unknown to this ring"):
            await ask(found, text, "status")
        assert sup_token.get_tokens(found.host) == {}  # else the next change would sign it


async def test_without_a_ring_key_no_token_leaves_the_host(tmp_path: Path) -> None:
    async with fake_host(tmp_path, encrypted=False) as found:
        text, body = new_token()
        found.ring.put(operators.DOCUMENT, body)
        assert await ask(found, text, "status") == []
        called: list[StreamWriter] = []
        async with await asyncio.start_server(
            lambda _, writer: called.append(writer), "127.0.0.1", 0
        ) as listening:
            other = found.ring.meet(7, "h2", address=listening.sockets[0].getsockname())
            with pytest.raises(ConflictError, match="the ring has no key") as caught:
                await ask(found, text, "status", on=other.id.hex())
        assert "stead ring key generate" in caught.value.next
        assert not called


async def test_the_id_of_a_command_does_not_give_its_result_to_another_operator(
    tmp_path: Path,
) -> None:
    async with fake_host(tmp_path) as found:
        ann, body = new_token()
        found.ring.put(operators.DOCUMENT, body)
        call_id = secrets.token_hex(16)
        for _ in range(2):
            with pytest.raises(FormatError, match="missing required field `body`"):
                await ask(found, ann, "config apply", group="web.default", call_id=call_id)
        bob, body = new_token(OperatorRole.OPERATE)
        found.ring.put(operators.DOCUMENT, body)
        with pytest.raises(ConflictError, match="has the same ID as a different command"):
            await ask(found, bob, "config apply", group="web.default", call_id=call_id)


async def test_reading_secrets_is_in_the_journal(tmp_path: Path) -> None:
    async with fake_host(tmp_path) as found:
        token, body = new_token()
        found.ring.put(operators.DOCUMENT, body)
        found.load("t/web/1.0/20260101000000", secret="hunter2")
        assert "hunter2" not in str(await ask(found, token, "config show", target="web"))
        assert not found.journal.path.exists()
        assert "hunter2" in str(await ask(found, token, "config show", target="web", reveal=True))
        assert b"config show, by ann: with secrets" in found.journal.path.read_bytes()
