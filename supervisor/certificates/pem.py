"""Create, parse and validate certificates and keys in PEM format.

This module requires the `certificates` extra. Only commands and the order subprocess import it,
because the cryptography library uses 15 MiB of memory.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)

from steadlib.errors import FormatError, TrustError
from supervisor.certificates.core.documents import StoredCertificate, covers

DAY_S: Final = 86_400.0
# The root is long-lived because users must replace it manually in browsers and clients.
ROOT_DAYS: Final = 3650.0
# The same as Let's Encrypt. Some browsers reject lifetimes over 398 days.
SERVER_DAYS: Final = 90.0
BACKDATE_S: Final = 3600.0  # Certificates are backdated for clients whose clocks are behind.


def new_key() -> bytes:
    """Generate a private key of a type that all browsers of the last ten years accept."""
    pem: bytes = ec.generate_private_key(ec.SECP256R1()).private_bytes(
        Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()
    )
    return pem


def parse_chain_and_key(chain: bytes, key: bytes, name: str) -> StoredCertificate:
    """Parse and validate a certificate chain and its private key.

    Raise FormatError if either cannot be parsed, and TrustError if the certificate does not match
    the key or `name`.
    """
    try:
        certificates = x509.load_pem_x509_certificates(chain)
    except ValueError:
        raise FormatError(
            f"certificate for {name}",
            "is not in PEM format",
            next="specify the file that starts with -----BEGIN CERTIFICATE-----",
        ) from None
    try:
        private_key = load_pem_private_key(key, password=None)
    except TypeError:
        raise FormatError(
            f"private key for {name}",
            "is protected by a passphrase",
            next="remove the passphrase: openssl pkey -in FILE -out FILE.plain",
        ) from None
    except ValueError:
        raise FormatError(f"private key for {name}", "is not a private key in PEM format") from None
    leaf = certificates[0]
    key_format = Encoding.DER, PublicFormat.SubjectPublicKeyInfo
    certified_key = leaf.public_key().public_bytes(*key_format)
    if certified_key != private_key.public_key().public_bytes(*key_format):
        hint = ""
        if len(certificates) > 1:
            hint = "; the server certificate must come first in the chain file"
        raise TrustError(f"private key for {name}", f"does not match the certificate{hint}")
    names = get_dns_names(leaf)
    if not covers(names, name):
        raise TrustError(
            f"certificate for {name}",
            f"does not match this name; it covers {', '.join(names) or 'no names'}",
        )
    return StoredCertificate(
        chain="".join(
            certificate.public_bytes(Encoding.PEM).decode() for certificate in certificates
        ),
        key=private_key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode(),
        valid_from=leaf.not_valid_before_utc.timestamp(),
        expires_at=leaf.not_valid_after_utc.timestamp(),
        issuer=format_issuer(leaf),
    )


def create_root_certificate(group: str, key: bytes, now: float) -> bytes:
    """Create the root certificate of a group's internal certificate authority."""
    name = x509.Name([x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, f"Stead {group}"[:64])])
    private = _load_private_key(key)
    builder = _create_builder(name, name, private.public_key(), now, ROOT_DAYS)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    builder = builder.add_extension(_build_key_usage(is_ca=True), critical=True)
    signed: bytes = builder.sign(private, SHA256()).public_bytes(Encoding.PEM)
    return signed


def issue_server_certificate(
    name: str, key: bytes, root: bytes, root_key: bytes, now: float
) -> bytes:
    return issue_certificate([x509.DNSName(name)], key, root, root_key, now, days=SERVER_DAYS)


def issue_certificate(
    names: Sequence[x509.GeneralName],
    key: bytes,
    root: bytes,
    root_key: bytes,
    now: float,
    *,
    days: float,
) -> bytes:
    """Issue a server certificate and return it followed by the root certificate."""
    authority = x509.load_pem_x509_certificate(root)
    days = min(days, (authority.not_valid_after_utc.timestamp() - now) / DAY_S)
    builder = _create_builder(
        x509.Name([]), authority.subject, _load_private_key(key).public_key(), now, days
    )
    # The extension must be critical when the subject is empty (RFC 5280, section 4.2.1.6).
    builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=True)
    builder = builder.add_extension(
        x509.BasicConstraints(ca=False, path_length=None), critical=True
    )
    builder = builder.add_extension(_build_key_usage(is_ca=False), critical=True)
    builder = builder.add_extension(
        x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH]), critical=False
    )
    builder = builder.add_extension(
        x509.AuthorityKeyIdentifier.from_issuer_public_key(
            _load_private_key(root_key).public_key()
        ),
        critical=False,
    )
    signed: bytes = builder.sign(_load_private_key(root_key), SHA256()).public_bytes(Encoding.PEM)
    return signed + root


def _create_builder(
    subject: x509.Name,
    issuer: x509.Name,
    public: ec.EllipticCurvePublicKey,
    now: float,
    days: float,
) -> x509.CertificateBuilder:
    begins = datetime.fromtimestamp(now - BACKDATE_S, UTC)
    builder = x509.CertificateBuilder().subject_name(subject).issuer_name(issuer).public_key(public)
    builder = (
        builder.serial_number(x509.random_serial_number())
        .not_valid_before(begins)
        .not_valid_after(begins + timedelta(days=days))
    )
    return builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)


def _build_key_usage(*, is_ca: bool) -> x509.KeyUsage:
    unused_purposes = (
        "content_commitment",
        "key_encipherment",
        "data_encipherment",
        "key_agreement",
        "encipher_only",
        "decipher_only",
    )
    return x509.KeyUsage(
        digital_signature=not is_ca,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        **dict.fromkeys(unused_purposes, False),
    )


def _load_private_key(key: bytes) -> ec.EllipticCurvePrivateKey:
    private_key = load_pem_private_key(key, password=None)
    assert isinstance(private_key, ec.EllipticCurvePrivateKey)
    return private_key


def get_dns_names(certificate: x509.Certificate) -> list[str]:
    try:
        extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound:
        return []
    return [name.lower() for name in extension.value.get_values_for_type(x509.DNSName)]


def format_issuer(certificate: x509.Certificate) -> str:
    """Return the issuer's display name, such as `Let's Encrypt R10`."""
    oids = (x509.NameOID.ORGANIZATION_NAME, x509.NameOID.COMMON_NAME)
    parts = [
        str(attribute.value)
        for oid in oids
        for attribute in certificate.issuer.get_attributes_for_oid(oid)
    ]
    return " ".join(dict.fromkeys(parts)) or certificate.issuer.rfc4514_string()
