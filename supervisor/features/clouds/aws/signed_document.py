"""Verify the `rsa2048` signature of an EC2 instance identity document.

The metadata service returns a CMS message (RFC 5652) that contains the document and the signer's
attributes. The signature covers these attributes, which include the document's SHA-256 digest. The
message is encoded in BER with indefinite lengths, which `cryptography` cannot parse. This module
therefore parses the message itself, and uses `cryptography` for the certificate and the RSA
signature.

Only a single signer with SHA-256 and RSA is supported, and anything else is rejected. Certificates
embedded in the message are ignored. The caller supplies AWS's certificate for the region.
"""

from __future__ import annotations

import binascii
from hashlib import sha256
from typing import Final

from msgspec import Struct

from steadlib.about import advise_extra
from steadlib.errors import FormatError, TrustError, UsageError
from steadlib.limits import JOIN_FRAME_MAX

ERROR_SUBJECT: Final = "instance identity document"
# BER tags.
IDENTIFIER = 0x06
OCTETS = 0x04
SEQUENCE = 0x30
SET = 0x31
CONTEXT_0 = 0xA0  # The context-specific tag [0].
CONSTRUCTED_BIT: Final = 0x20  # This bit of a tag is set if the element contains other elements.
LONG_TAG_BITS: Final = 0x1F  # These bits are all set in a multi-byte tag, which is not supported.
INDEFINITE_LENGTH: Final = 0x80  # Two zero bytes mark the end of an element with this length.
# Encoded object identifiers (OIDs).
SIGNED_DATA: Final = bytes.fromhex("2a864886f70d010702")
DATA: Final = bytes.fromhex("2a864886f70d010701")
CONTENT_TYPE: Final = bytes.fromhex("2a864886f70d010903")
MESSAGE_DIGEST: Final = bytes.fromhex("2a864886f70d010904")
SHA256: Final = bytes.fromhex("608648016503040201")
DEPTH_MAX: Final = 12


def build_format_error() -> FormatError:
    return FormatError(ERROR_SUBJECT, "has a malformed signature")


class Element(Struct, frozen=True):
    """A BER element.

    A primitive element has `content`, and a constructed element has `parts`. `raw` is the complete
    encoding.
    """

    tag: int
    content: bytes
    parts: tuple[Element, ...]
    raw: bytes

    def get_child(self, index: int, *tags: int) -> Element:
        """Return the child at this index, or raise FormatError unless it has one of the tags."""
        if index >= len(self.parts) or self.parts[index].tag not in tags:
            raise build_format_error()
        return self.parts[index]

    @property
    def octets(self) -> bytes:
        """The content of an octet string, reassembled if it is split into segments."""
        return b"".join(part.octets for part in self.parts) if self.parts else self.content


def read_element(data: bytes, offset: int, limit: int, depth: int = 0) -> tuple[Element, int]:
    """Parse the element at an offset, and return it with the offset that follows it.

    Raise FormatError if the element is malformed or extends beyond `limit`.
    """
    if depth > DEPTH_MAX or offset + 2 > limit:
        raise build_format_error()
    tag = data[offset]
    if tag & LONG_TAG_BITS == LONG_TAG_BITS:
        raise build_format_error()
    size = data[offset + 1]
    start = offset + 2
    is_constructed = bool(tag & CONSTRUCTED_BIT)
    is_indefinite = size == INDEFINITE_LENGTH
    if size > INDEFINITE_LENGTH:
        # In the long form, the low seven bits count the following bytes that hold the length.
        length_size = size & 0x7F
        size = int.from_bytes(data[start : start + length_size], "big")
        start += length_size
    end = limit if is_indefinite else start + size
    if end > limit or (is_indefinite and not is_constructed):
        raise build_format_error()
    if not is_constructed:
        return Element(tag, data[start:end], (), data[offset:end]), end
    parts: list[Element] = []
    position = start
    while position < end:
        if is_indefinite and data[position : position + 2] == b"\0\0":
            return Element(tag, b"", tuple(parts), data[offset : position + 2]), position + 2
        part, position = read_element(data, position, end, depth + 1)
        parts.append(part)
    if is_indefinite:
        raise build_format_error()
    return Element(tag, b"", tuple(parts), data[offset:end]), end


class SignedDocument(Struct, frozen=True):
    """A parsed CMS message. `text` must not be trusted until `verify` has succeeded."""

    text: bytes
    attributes: bytes  # The exact bytes that were signed.
    signature: bytes

    def verify(self, certificate: str) -> None:
        """Raise TrustError unless the document was signed with the certificate's key."""
        try:
            from cryptography import x509
            from cryptography.exceptions import InvalidSignature
            from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
            from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
            from cryptography.hazmat.primitives.hashes import SHA256 as ALGORITHM
        except ImportError:
            raise UsageError(
                ERROR_SUBJECT,
                "cannot be verified: the cryptography package is not installed",
                next=advise_extra("aws"),
            ) from None
        try:
            key = x509.load_pem_x509_certificate(certificate.encode()).public_key()
        except ValueError:
            raise FormatError(
                "AWS certificate",
                "is not a valid PEM certificate",
                next="copy it again from AWS's documentation",
            ) from None
        if not isinstance(key, RSAPublicKey):
            raise FormatError(
                "AWS certificate",
                "is not the RSA-2048 certificate",
                next="copy the RSA-2048 certificate from AWS's documentation",
            )
        try:
            key.verify(self.signature, self.attributes, PKCS1v15(), ALGORITHM())
        except InvalidSignature:
            raise TrustError(
                ERROR_SUBJECT,
                "has a signature that does not match the AWS certificate for its region",
            ) from None


def parse_signed_document(text: str) -> SignedDocument:
    """Parse the Base64-encoded CMS message returned by the metadata service.

    Raise FormatError if the message is malformed, or TrustError if the document does not match the
    digest in the signed attributes.
    """
    if len(text) > JOIN_FRAME_MAX:
        raise build_format_error()
    try:
        data = binascii.a2b_base64(text)
    except ValueError:
        raise build_format_error() from None
    message, _ = read_element(data, 0, len(data))
    if message.get_child(0, IDENTIFIER).content != SIGNED_DATA:
        raise build_format_error()
    signed = message.get_child(1, CONTEXT_0).get_child(0, SEQUENCE)
    # SignedData has the fields version, digestAlgorithms, encapContentInfo, …, signerInfos.
    content = signed.get_child(2, SEQUENCE).get_child(1, CONTEXT_0)
    document = content.get_child(0, OCTETS, OCTETS | CONSTRUCTED_BIT).octets
    # SignerInfo has the fields version, sid, digestAlgorithm, signedAttrs, signatureAlgorithm and
    # signature.
    signer = signed.get_child(len(signed.parts) - 1, SET).get_child(0, SEQUENCE)
    attributes = signer.get_child(3, CONTEXT_0)
    values_by_oid = {
        element.get_child(0, IDENTIFIER).content: element.get_child(1, SET).parts
        for element in attributes.parts
    }
    content_types = [element.content for element in values_by_oid.get(CONTENT_TYPE, ())]
    digests = values_by_oid.get(MESSAGE_DIGEST, ())
    digest_algorithm = signer.get_child(2, SEQUENCE).get_child(0, IDENTIFIER).content
    if digest_algorithm != SHA256 or content_types != [DATA] or len(digests) != 1:
        raise build_format_error()
    if digests[0].content != sha256(document).digest():
        raise TrustError(ERROR_SUBJECT, "was changed after it was signed")
    # The signature covers the attributes with the tag SET in place of their tag [0].
    signed_attributes = bytes([SET]) + attributes.raw[1:]
    signature = signer.get_child(5, OCTETS).content
    return SignedDocument(document, signed_attributes, signature)
