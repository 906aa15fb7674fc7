"""Self-signed certificates for tests."""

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
    """Return a PEM certificate for `names` and 127.0.0.1, signed with `key`."""
    private_key = load_pem_private_key(key, password=None)
    assert isinstance(private_key, EllipticCurvePrivateKey)
    valid_from = datetime.fromtimestamp(clock.wall() - 3600 if begins is None else begins, UTC)
    subject = x509.Name([x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, "Test authority")])
    alternative_names = [*map(x509.DNSName, names), x509.IPAddress(ip_address("127.0.0.1"))]
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(private_key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(valid_from)
        .not_valid_after(valid_from + timedelta(days=days))
        .add_extension(x509.SubjectAlternativeName(alternative_names), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    )
    return builder.sign(private_key, hashes.SHA256()).public_bytes(Encoding.PEM)
