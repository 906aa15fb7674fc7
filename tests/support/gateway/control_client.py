"""Operator tokens for tests of the gateway's control API."""

from __future__ import annotations

import secrets

from supervisor.base import clock
from supervisor.base.control.messages import OperatorRole
from supervisor.ring.remote_commands import operators
from supervisor.ring.remote_commands.operators import TOKEN_FORMAT, OperatorToken
from tests.support.gateway.fake_host import FakeHost


def create_operator_token(host: FakeHost, role: OperatorRole = OperatorRole.VIEW) -> str:
    """Register an operator token in the host's ring and return its text."""
    text = TOKEN_FORMAT.mint(secrets.token_bytes(10), secrets.token_bytes(32))
    presented = TOKEN_FORMAT.present(text)
    assert presented is not None
    token = OperatorToken(
        name="ann", role=role, digest=presented.digest, expires_at=round(clock.wall() + 600)
    )
    host.ring.put(operators.DOCUMENT, operators.encode_tokens({presented.public_id: token}))
    return text
