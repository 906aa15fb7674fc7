"""Certificates for tests, each signed with its own key."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from supervisor.base import clock


def certificate_for(
    *names: str, key: bytes, begins: float | None = None, days: float = 90
) -> bytes:
    private = load_pem_private_key(key, password=None)
    assert isinstance(private, EllipticCurvePrivateKey)
    since = datetime.fromtimestamp(clock.wall() - 3600 if begins is None else begins, UTC)
    own = x509.Name([x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, "Test authority")])
    others = [*map(x509.DNSName, names), x509.IPAddress(ip_address("127.0.0.1"))]
    made = (
        x509.CertificateBuilder()
        .subject_name(own)
        .issuer_name(own)
        .public_key(private.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(since)
        .not_valid_after(since + timedelta(days=days))
        .add_extension(x509.SubjectAlternativeName(others), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    )
    return made.sign(private, hashes.SHA256()).public_bytes(Encoding.PEM)
