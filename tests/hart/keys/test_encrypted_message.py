"""Tests for messages encrypted with NaCl public-key boxes, in Habitat's text format.

`seal` encrypts a message, and `Sealed.open` decrypts it. Both take the receiver's key (REDIS)
and then, unless the message is anonymous, the sender's key (JANE).
"""

from __future__ import annotations

import base64

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.keys.cache import generate_box_pair
from hart.keys.encrypted_message import Sealed, seal
from steadlib.errors import FormatError, InputError, LimitError, SteadError, TrustError

JANE = generate_box_pair("jane", "20240102030405", bytes(range(32)))
REDIS = generate_box_pair("redis.default@acme", "20240102030405", bytes(range(32, 64)))


@given(st.binary(max_size=200))
def test_authenticated_message_round_trips(message: bytes) -> None:
    text = seal(message, REDIS.public, JANE).text()
    assert text.split("\n")[:3] == ["BOX-1", str(JANE.key), str(REDIS.key)]
    assert not text.endswith("\n")
    for variant in (text, text + "\n", text.replace("\n", "\r\n"), text.encode()):
        assert Sealed.parse(variant).open(REDIS, JANE.public) == message


@given(st.binary(max_size=200))
def test_an_anonymous_message_names_its_receiver_only(message: bytes) -> None:
    text = seal(message, REDIS.public).text()
    assert text.split("\n")[:2] == ["ANONYMOUS-BOX-1", str(REDIS.key)]
    assert Sealed.parse(text).open(REDIS) == message


def test_ciphertext_is_deterministic_only_with_a_fixed_nonce() -> None:
    assert seal(b"x", REDIS.public, JANE, nonce=bytes(24)) == seal(
        b"x", REDIS.public, JANE, nonce=bytes(24)
    )
    assert seal(b"x", REDIS.public, JANE) != seal(b"x", REDIS.public, JANE)


@pytest.mark.parametrize("sender", [None, JANE], ids=["anonymous", "signed"])
def test_open_refuses_every_flipped_byte(sender: object) -> None:
    text = (
        seal(b"secret", REDIS.public, JANE if sender else None, nonce=bytes(24) if sender else None)
        .text()
        .encode()
    )
    for offset in range(len(text)):
        changed = text[:offset] + bytes([text[offset] ^ 1]) + text[offset + 1 :]
        with pytest.raises(SteadError):
            Sealed.parse(changed).open(REDIS, JANE.public if sender else None)


def test_open_refuses_the_wrong_keys() -> None:
    """An impostor's key fails even though it has the sender's name."""
    signed, anonymous = seal(b"x", REDIS.public, JANE), seal(b"x", REDIS.public)
    impostor = generate_box_pair("jane", "20240102030405", bytes(32))
    for attempt in (
        lambda: signed.open(JANE, JANE.public),
        lambda: signed.open(REDIS, REDIS.public),
        lambda: signed.open(REDIS),
        lambda: signed.open(REDIS, impostor.public),
        lambda: anonymous.open(REDIS, JANE.public),
        lambda: Sealed(sender=None, receiver=REDIS.key, nonce=None, box=b"short").open(REDIS),
    ):
        with pytest.raises(TrustError):
            attempt()


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "line 1"),
        ("BOX-2\na\nb\nc\nd", "line 1"),
        ("BOX-1\na\nb\nc", "4 lines, not 5"),
        ("ANONYMOUS-BOX-1\n\nacme-20240102030405\nAAAA", "4 lines, not 3"),
        ("ANONYMOUS-BOX-1\nacme-20240102030405\n!", "line 3"),
        ("ANONYMOUS-BOX-1\nacme\nAAAA", "key name"),
        ("BOX-1\na-20240102030405\nb-20240102030405\nAAAA\nAAAA", "nonce has 3 bytes"),
        (b"\xff\xfeB\0", "UTF-16"),
    ],
)
def test_a_malformed_message_is_refused(text: str | bytes, cause: str) -> None:
    with pytest.raises(FormatError, match=cause):
        Sealed.parse(text)


def test_oversized_message_is_refused_before_decoding(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hart.keys.encrypted_message.SEALED_TEXT_MAX", 10)
    with pytest.raises(LimitError):
        Sealed.parse("BOX-1\n" + "A" * 10)


@given(st.binary(max_size=100))
def test_arbitrary_body_raises_input_error(data: bytes) -> None:
    with pytest.raises(InputError):
        Sealed.parse(b"BOX-1\n" + base64.b64encode(data))
