"""AWS's signature of an instance identity document."""

from base64 import b64decode, b64encode

import pytest

from steadlib.errors import FormatError, SteadError, TrustError
from supervisor.clouds.aws.signed_document import parse_signed_document
from tests.support.aws.identity_document import authority, signed

pytestmark = pytest.mark.slow
TEXT = (
    b'{"instanceId": "i-0123456789abcdef0", "accountId": "123456789012", "region": '
    b'"eu-west-1", "more": "than one piece"}'
)


def test_a_signed_document_is_verified():
    found = parse_signed_document(signed(TEXT))
    assert found.text == TEXT
    found.verify(authority()[1])


def test_a_changed_document_is_refused():
    with pytest.raises(TrustError, match="was changed"):
        parse_signed_document(signed(TEXT, digest=b"0" * 32))


def test_no_changed_byte_changes_what_is_accepted():
    """Bytes that are not signed, such as the issuer's name, may change; the document may not."""
    message = b64decode(signed(TEXT))
    for place in range(len(message)):
        changed = message[:place] + bytes([message[place] ^ 1]) + message[place + 1 :]
        try:
            found = parse_signed_document(b64encode(changed).decode())
            found.verify(authority()[1])
        except SteadError:
            continue
        assert found.text == TEXT


def test_a_certificate_that_is_none():
    found = parse_signed_document(signed(TEXT))
    with pytest.raises(FormatError, match="certificate"):
        found.verify("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")


@pytest.mark.parametrize(
    "text",
    [
        "",
        "AAAA",
        "é",
        "MIAG",
        b64encode(b"\x30\x80" * 50).decode(),
        b64encode(b"\x30\x80" + b"\x04\0" * 8000).decode(),
        "A" * 30_000,
    ],
)
def test_a_message_that_is_none(text):
    with pytest.raises(FormatError):
        parse_signed_document(text)
