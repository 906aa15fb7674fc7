"""Tests for the handshake in which a new host requests the ring key from a member.

The host verifies the ring's fingerprint. Both sides derive a binding, a value unique to the
session, which prevents a join proof from being replayed.
"""

import pytest
from nacl.public import PrivateKey

from steadlib.errors import FormatError, TrustError
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.keys.keyring import ring_id
from supervisor.ring.admission.core import handshake
from tests.support.errors import raises_error

RING = MemberKey(b"r" * 32)
PROD = ring_id("prod")
FINGERPRINT = handshake.fingerprint(RING.public_key)


def perform_handshake(
    *, ring=RING, expected=FINGERPRINT, name="prod", purpose=handshake.RING_KEY_PURPOSE
):
    """Perform a handshake, and return the sessions of the new host and the member."""
    host_key = PrivateKey.generate()
    host = handshake.parse_request(handshake.build_request(name, host_key), PROD)
    offer, member = handshake.build_offer(ring, PROD, host, PrivateKey.generate())
    return handshake.accept_offer(offer, name, host_key, expected, purpose), member


def test_both_sides_share_a_session():
    host, member = perform_handshake()
    assert host.binding == member.binding
    assert member.open(host.seal("proof", {"a": b"1"})) == ("proof", {"a": b"1"})
    assert host.open(member.seal("key", "text")) == ("key", "text")


def test_each_conversation_has_its_own_binding():
    assert len({perform_handshake()[0].binding for _ in range(3)}) == 3
    host, member = perform_handshake(purpose="something else")
    assert host.binding != member.binding


def test_offer_from_another_ring_is_rejected():
    with pytest.raises(TrustError, match="fingerprint"):
        perform_handshake(ring=MemberKey(b"x" * 32))


def test_offer_for_another_host_is_rejected():
    """The signature covers the host's key, so a recorded offer cannot be replayed."""
    other = handshake.parse_request(handshake.build_request("prod", PrivateKey.generate()), PROD)
    offer, _ = handshake.build_offer(RING, PROD, other, PrivateKey.generate())
    with pytest.raises(TrustError, match="signature"):
        handshake.accept_offer(
            offer, "prod", PrivateKey.generate(), handshake.fingerprint(RING.public_key)
        )


def test_request_starts_with_the_magic_bytes():
    assert handshake.build_request("prod", PrivateKey.generate()).startswith(b"SJ\x01")


def test_request_for_another_ring_or_protocol_is_ignored():
    assert (
        handshake.parse_request(handshake.build_request("test", PrivateKey.generate()), PROD)
        is None
    )
    # "SR" starts a gossip message, whereas "SJ" starts a join request.
    assert handshake.parse_request(b"SR\x01" + bytes(40), PROD) is None


def test_low_order_public_key_is_refused():
    """An all-zero key would make the shared secret predictable."""
    with raises_error("trust", thing="join handshake"):
        handshake.build_offer(RING, PROD, bytes(32), PrivateKey.generate())


def test_an_altered_message_is_refused():
    host, member = perform_handshake()
    sealed = bytearray(host.seal("proof", {}))
    sealed[-1] ^= 1
    for data in (bytes(sealed), b"", b"x" * 10):
        with pytest.raises(TrustError):
            member.open(data)
    with pytest.raises(FormatError):
        handshake.accept_offer(b"SJ\x01", "prod", PrivateKey.generate(), "")
