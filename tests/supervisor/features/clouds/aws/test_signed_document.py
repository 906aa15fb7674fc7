"""Tests for verifying the signature of an EC2 instance identity document.

`get_signing_identity()[1]` is the certificate of the test's signing key.
"""

from base64 import b64decode, b64encode

import pytest

from steadlib.errors import FormatError, SteadError, TrustError
from supervisor.features.clouds.aws.signed_document import parse_signed_document
from tests.support.aws.identity_document import get_signing_identity, sign_document

pytestmark = pytest.mark.slow
TEXT = (
    b'{"instanceId": "i-0123456789abcdef0", "accountId": "123456789012", "region": '
    b'"eu-west-1", "more": "than one piece"}'
)


def test_a_signed_document_is_verified():
    parsed = parse_signed_document(sign_document(TEXT))
    assert parsed.text == TEXT
    parsed.verify(get_signing_identity()[1])


def test_a_changed_document_is_refused():
    with pytest.raises(TrustError, match="was changed"):
        parse_signed_document(sign_document(TEXT, digest=b"0" * 32))


def test_bit_flips_never_yield_a_different_verified_document():
    """Unsigned bytes, such as the issuer's name, may change without failing verification."""
    message = b64decode(sign_document(TEXT))
    for offset in range(len(message)):
        changed = message[:offset] + bytes([message[offset] ^ 1]) + message[offset + 1 :]
        try:
            parsed = parse_signed_document(b64encode(changed).decode())
            parsed.verify(get_signing_identity()[1])
        except SteadError:
            continue
        assert parsed.text == TEXT


def test_malformed_certificate_is_rejected():
    parsed = parse_signed_document(sign_document(TEXT))
    with pytest.raises(FormatError, match="certificate"):
        parsed.verify("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")


@pytest.mark.parametrize(
    "text",
    [
        "",
        "AAAA",
        "é",
        "MIAG",
        b64encode(b"\x30\x80" * 50).decode(),  # Deeply nested ASN.1 sequences.
        b64encode(b"\x30\x80" + b"\x04\0" * 8000).decode(),  # Too many elements.
        "A" * 30_000,
    ],
)
def test_malformed_message_is_rejected(text):
    with pytest.raises(FormatError):
        parse_signed_document(text)
