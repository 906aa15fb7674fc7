"""Builders for signed EC2 instance identity documents.

Like AWS, they produce a CMS message in BER encoding with indefinite lengths. They require the
`cryptography` package.
"""

from __future__ import annotations

import json
from base64 import encodebytes
from datetime import UTC, datetime, timedelta
from functools import cache
from hashlib import sha256
from typing import Any

DATA, SIGNED = bytes.fromhex("06092a864886f70d010701"), bytes.fromhex("06092a864886f70d010702")
CONTENT_TYPE, DIGEST = (
    bytes.fromhex("06092a864886f70d010903"),
    bytes.fromhex("06092a864886f70d010904"),
)
SHA256, RSA = bytes.fromhex("0609608648016503040201"), bytes.fromhex("06092a864886f70d010101")


@cache
def get_signing_identity() -> tuple[Any, str]:
    """Return a fake regional AWS signing key and its PEM certificate."""
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import rsa
    from cryptography.hazmat.primitives.hashes import SHA256 as ALGORITHM
    from cryptography.hazmat.primitives.serialization import Encoding

    key = rsa.generate_private_key(65537, 2048)
    name = x509.Name(
        [x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, "Amazon Web Services LLC")]
    )
    start = datetime(2026, 1, 1, tzinfo=UTC)
    certificate = x509.CertificateBuilder(
        name, name, key.public_key(), 1, start, start + timedelta(days=36_500)
    ).sign(key, ALGORITHM())
    return key, certificate.public_bytes(Encoding.PEM).decode()


def der(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    size = len(content)
    return (
        bytes([tag])
        + (bytes([size]) if size < 128 else b"\x82" + size.to_bytes(2, "big"))
        + content
    )


def encode_indefinite(tag: int, *parts: bytes) -> bytes:
    return bytes([tag, 0x80]) + b"".join(parts) + b"\0\0"


def sign_document(document: bytes, *, digest: bytes | None = None) -> str:
    """Sign a document in the format of the metadata service, optionally with a wrong `digest`."""
    from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
    from cryptography.hazmat.primitives.hashes import SHA256 as ALGORITHM

    attributes = [
        der(0x30, CONTENT_TYPE, der(0x31, DATA)),
        der(0x30, DIGEST, der(0x31, der(0x04, digest or sha256(document).digest()))),
    ]
    signature = get_signing_identity()[0].sign(der(0x31, *attributes), PKCS1v15(), ALGORITHM())
    algorithm, issuer = der(0x30, SHA256, der(0x05)), der(0x30, der(0x30), der(0x02, b"\1"))
    signer = der(
        0x30,
        der(0x02, b"\1"),
        issuer,
        algorithm,
        der(0xA0, *attributes),
        der(0x30, RSA, der(0x05)),
        der(0x04, signature),
    )
    content = encode_indefinite(
        0x30,
        DATA,
        encode_indefinite(
            0xA0, encode_indefinite(0x24, der(0x04, document[:100]), der(0x04, document[100:]))
        ),
    )
    message = encode_indefinite(
        0x30,
        SIGNED,
        encode_indefinite(
            0xA0,
            encode_indefinite(
                0x30, der(0x02, b"\1"), der(0x31, algorithm), content, der(0x31, signer)
            ),
        ),
    )
    return encodebytes(message).decode()


def document(instance: str, *, account: str, started: datetime, region: str = "eu-west-1") -> bytes:
    fields = {
        "instanceId": instance,
        "accountId": account,
        "region": region,
        "availabilityZone": f"{region}a",
        "privateIp": "10.0.0.1",
        "pendingTime": started.strftime("%Y-%m-%dT%H:%M:%SZ"),
    }
    return json.dumps(fields, indent=2).encode()
