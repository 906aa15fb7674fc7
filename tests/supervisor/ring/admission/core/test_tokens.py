"""Tests for join tokens, which admit a limited number of new hosts to a ring.

The replicated join document stores each token's ID, expiry time and uses, but not its secret.
"""

import pytest

from steadlib.errors import ConflictError, DeniedError, FormatError, LimitError, NotFoundError
from supervisor.ring.admission.core import tokens
from supervisor.ring.admission.core.tokens import JoinDocument, JoinToken, TokenEntry

TOKEN = JoinToken("prod", "0" * 32, b"s" * 16)
TOKEN_ID = TOKEN.signing_key.id
A, B = b"a" * 16, b"b" * 16


def make_document(**fields):
    """Return a document with one token, which by default admits one host until time 100."""
    return tokens.add_token(
        JoinDocument(b"k" * 32),
        TOKEN_ID,
        TokenEntry(**{"expires_at": 100, "max_uses": 1, **fields}),
        now_s=0,
    )


def test_token_text_round_trips_and_errors_hide_the_secret():
    text = TOKEN.text()
    assert JoinToken.parse(f"{text}\n", thing="file") == TOKEN
    assert text.split() == [text]
    assert b"s" * 16 not in repr(TOKEN).encode()
    for invalid in ("", text[:-1], text.upper(), f"{text}0"):
        with pytest.raises(FormatError) as caught:
            JoinToken.parse(invalid, thing="file")
        assert TOKEN.secret.hex() not in str(caught.value)


def test_proof_is_valid_only_for_its_session():
    proof = TOKEN.prove(b"1" * 32)
    assert tokens.verify_proof(proof, b"1" * 32) == TOKEN_ID
    for invalid, binding in (
        (proof, b"2" * 32),
        ({}, b"1" * 32),
        (proof | {"token": 1}, b"1" * 32),
        (proof | {"signature": b""}, b"1" * 32),
    ):
        with pytest.raises(DeniedError):
            tokens.verify_proof(invalid, binding)


def test_document_contains_no_token_secrets():
    body = tokens.encode_document(make_document())
    assert tokens.decode_document(body) == make_document()
    for secret in (
        TOKEN.secret,
        TOKEN.secret.hex().encode(),
        TOKEN.signing_key.seed,
        TOKEN.signing_key.public_key,
    ):
        assert secret not in body


def test_a_token_admits_as_many_hosts_as_it_has_uses():
    once = tokens.record_use(make_document(), TOKEN_ID, host_id=A, now_s=0)
    assert tokens.record_use(once, TOKEN_ID, host_id=A, now_s=1) is once, (
        "a retry by the same host does not count as another use"
    )
    with pytest.raises(DeniedError, match="was used 1 of 1 times"):
        tokens.record_use(once, TOKEN_ID, host_id=B, now_s=1)
    twice = tokens.record_use(
        tokens.record_use(make_document(max_uses=2), TOKEN_ID, host_id=A, now_s=0),
        TOKEN_ID,
        host_id=B,
        now_s=0,
    )
    assert twice.tokens[TOKEN_ID].admitted_hosts == (A, B)


def test_token_expires():
    spent = tokens.record_use(make_document(), TOKEN_ID, host_id=A, now_s=99)
    for host in (A, B):
        with pytest.raises(DeniedError, match="expired"):
            tokens.record_use(spent, TOKEN_ID, host, now_s=100)
    assert spent.has_unexpired_token(99)
    assert not spent.has_unexpired_token(100)
    assert list(
        tokens.add_token(spent, A, TokenEntry(expires_at=200, max_uses=1), now_s=100).tokens
    ) == [A], "expired tokens are dropped"


def test_a_revoked_token_is_not_known():
    both = tokens.add_token(make_document(), A, TokenEntry(expires_at=100, max_uses=1), now_s=0)
    remaining = tokens.revoke(both, [tokens.find_token_id(both, TOKEN_ID.hex()[:6])])
    assert list(remaining.tokens) == [A], "other tokens are kept"
    with pytest.raises(DeniedError, match="is unknown"):
        tokens.record_use(remaining, TOKEN_ID, host_id=A, now_s=0)
    with pytest.raises(NotFoundError):
        tokens.find_token_id(remaining, TOKEN_ID.hex())
    with pytest.raises(NotFoundError):
        tokens.find_token_id(make_document(), "")
    # An ID prefix that matches two tokens is ambiguous.
    similar_id = TOKEN_ID[:8] + bytes(8)
    with pytest.raises(ConflictError):
        tokens.find_token_id(
            tokens.add_token(
                make_document(), similar_id, TokenEntry(expires_at=100, max_uses=1), now_s=0
            ),
            TOKEN_ID.hex()[:8],
        )


def test_token_count_use_count_and_document_size_are_limited():
    """The limits are 500 tokens and 1,000 uses each. 5,000 recorded uses do not fit in a record."""
    full = JoinDocument(
        b"k" * 32,
        {n.to_bytes(16, "big"): TokenEntry(expires_at=100, max_uses=1) for n in range(500)},
    )
    with pytest.raises(LimitError):
        tokens.add_token(full, TOKEN_ID, TokenEntry(expires_at=100, max_uses=1), now_s=0)
    with pytest.raises(LimitError):
        tokens.add_token(make_document(), A, TokenEntry(expires_at=100, max_uses=1001), now_s=0)
    used = tuple(n.to_bytes(16, "big") for n in range(1000))
    with pytest.raises(LimitError):
        tokens.encode_document(
            JoinDocument(
                b"k" * 32,
                {
                    bytes([n]) * 16: TokenEntry(expires_at=100, max_uses=1000, admitted_hosts=used)
                    for n in range(5)
                },
            )
        )


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\x80",
        tokens.encode({"seed": b"1", "tokens": {}}),
        tokens.encode({"seed": b"1" * 32, "tokens": {b"a": 1}}),
    ],
)
def test_malformed_document_is_rejected(body):
    with pytest.raises(FormatError):
        tokens.decode_document(body)


def test_an_instance_is_admitted_once():
    """An EC2 instance joins without a token, so its first use creates the entry."""
    once = tokens.record_single_use(
        make_document(), token_id=A, host_id=B, expires_at=50, note="i-1", now_s=0
    )
    assert (
        tokens.record_single_use(once, token_id=A, host_id=B, expires_at=50, note="i-1", now_s=1)
        is once
    )
    with pytest.raises(DeniedError, match="was used"):
        tokens.record_single_use(
            once, token_id=A, host_id=TOKEN_ID, expires_at=50, note="i-1", now_s=1
        )


def test_used_identity_document_stays_used_after_revocation():
    """Otherwise anyone with a copy of the document could join after a revocation."""
    used = tokens.record_single_use(
        make_document(), token_id=A, host_id=b"h" * 16, expires_at=100, note="i-1", now_s=0
    )
    for remaining in (tokens.revoke(used, [A, TOKEN_ID]), tokens.revoke_all(used, b"n" * 32)):
        assert list(remaining.tokens) == [A]
        with pytest.raises(DeniedError):
            tokens.record_single_use(
                tokens.decode_document(tokens.encode_document(remaining)),
                token_id=A,
                host_id=b"o" * 16,
                expires_at=100,
                note="i-1",
                now_s=1,
            )
    assert remaining.seed == b"n" * 32
