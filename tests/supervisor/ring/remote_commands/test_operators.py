"""Tests for storing and authenticating the tokens that operators use for remote commands.

A session is a short-lived token that is derived from a parent token.
"""

from __future__ import annotations

import pytest

from steadlib.errors import DeniedError, FormatError, LimitError, NotFoundError
from steadlib.limits import RING_CONFIG_MAX
from steadlib.wire import encode
from supervisor.base.control.messages import OperatorRole
from supervisor.ring.remote_commands import operators
from supervisor.ring.remote_commands.operators import (
    OPERATOR_SESSIONS_MAX,
    OPERATOR_TOKENS_MAX,
    TOKEN_FORMAT,
    OperatorToken,
)

NOW = 1_800_000_000.0


def make_token(number: int = 1, **overrides: object) -> tuple[str, OperatorToken]:
    """Return the text and the stored entry of a token, which by default expires in 60 s."""
    text = TOKEN_FORMAT.mint(number.to_bytes(10, "big"), bytes(32))
    presented = TOKEN_FORMAT.present(text)
    assert presented is not None
    fields = {
        "name": "ann",
        "role": OperatorRole.OPERATE,
        "expires_at": round(NOW + 60),
        **overrides,
    }
    return text, OperatorToken(digest=presented.digest, **fields)


def make_tokens(*numbers: int) -> dict[str, OperatorToken]:
    tokens: dict[str, OperatorToken] = {}
    for number in numbers:
        text, entry = make_token(number)
        presented = TOKEN_FORMAT.present(text)
        assert presented is not None
        tokens = operators.add(tokens, presented, entry, NOW)
    return tokens


def test_token_document_round_trips_and_contains_no_secret() -> None:
    text, entry = make_token()
    body = operators.encode_tokens(make_tokens(1))
    assert operators.decode_tokens(body) == make_tokens(1)
    assert text[-30:].encode() not in body
    assert "digest" not in repr(entry)


def test_a_token_is_accepted_until_it_expires() -> None:
    text, entry = make_token()
    assert operators.authenticate(make_tokens(1, 2), text, NOW)[1] == entry
    with pytest.raises(DeniedError, match="has expired"):
        operators.authenticate(make_tokens(1), text, NOW + 60)


@pytest.mark.parametrize(
    "text", ["", "x", make_token(9)[0], make_token(1)[0][:-1], make_token(1)[0].upper()]
)
def test_invalid_token_is_refused_without_being_echoed(text: str) -> None:
    with pytest.raises(
        DeniedError, match="is unknown to this ring" if text else "is missing"
    ) as caught:
        operators.authenticate(make_tokens(1), text, NOW)
    assert caught.value.data["status"] == 401
    if text:
        assert text not in str(caught.value)


def test_session_expires_and_is_revoked_with_its_parent_token() -> None:
    tokens = make_tokens(1, 2)
    parent, other = tokens
    text, _ = make_token(3)
    presented = TOKEN_FORMAT.present(text)
    assert presented is not None
    entry = operators.create_session(tokens, parent, presented.digest, NOW, lifetime_s=3600)
    assert (entry.name, entry.role, entry.expires_at, entry.parent_id) == (
        "ann",
        OperatorRole.OPERATE,
        round(NOW + 60),
        parent,
    )
    tokens = operators.add(tokens, presented, entry, NOW)
    assert [*operators.revoke(tokens, parent)] == [other]
    assert [*operators.revoke(tokens, presented.public_id)] == [parent, other]
    with pytest.raises(NotFoundError):
        operators.revoke(tokens, "none")


def test_full_document_fits_its_record_and_evicts_expired_tokens() -> None:
    tokens = make_tokens(*range(OPERATOR_TOKENS_MAX))
    largest = {
        public_id: OperatorToken(
            name="n" * 64,
            role=OperatorRole.ADMINISTER,
            digest=bytes(32),
            expires_at=2**40,
            parent_id="a" * 16,
        )
        for public_id in tokens
    }
    assert len(operators.encode_tokens(largest)) <= RING_CONFIG_MAX
    text, entry = make_token(OPERATOR_TOKENS_MAX + 1)
    presented = TOKEN_FORMAT.present(text)
    assert presented is not None
    with pytest.raises(LimitError):
        operators.add(tokens, presented, entry, NOW)
    assert [*operators.add(tokens, presented, entry, NOW + 60)] == [presented.public_id]


def test_host_with_a_wrong_clock_does_not_evict_other_tokens() -> None:
    text, entry = make_token(9, expires_at=round(NOW + 10**8))
    presented = TOKEN_FORMAT.present(text)
    assert presented is not None
    # This host's clock is about four months ahead, so the two tokens look expired to it.
    later = operators.add(make_tokens(1, 2), presented, entry, NOW + 10**7)
    assert len(later) == 3
    with pytest.raises(
        DeniedError,
        match=r"valid until 2027-01-15T08:01:00.*, and the time on this host is 2027-05-11",
    ):
        operators.authenticate(later, make_token(1)[0], NOW + 10**7)


def test_sessions_are_limited_per_token() -> None:
    tokens = make_tokens(1, 2)
    first, second = tokens
    for number in range(3, 3 + OPERATOR_TOKENS_MAX):
        presented = TOKEN_FORMAT.present(make_token(number)[0])
        assert presented is not None
        entry = operators.create_session(tokens, first, presented.digest, NOW, lifetime_s=number)
        tokens = operators.add(tokens, presented, entry, NOW)
    assert {first, second} < set(tokens)
    assert len(tokens) == 2 + OPERATOR_SESSIONS_MAX
    assert presented.public_id in tokens  # The newest session is kept.


@pytest.mark.parametrize(
    "value", [{}, {"tokens": []}, {"tokens": {"a": {"name": "x"}}}, {"tokens": {"a": 1}}]
)
def test_a_damaged_document_is_an_error(value: object) -> None:
    with pytest.raises(FormatError):
        operators.decode_tokens(encode(value))
