"""Create and renew the TLS certificate of a fleet's depot.

Each certificate has its own CA, whose key is discarded. Hosts learn the CA from the declaration.
"""

from ipaddress import ip_address
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from steadlib.files import write_atomic
from steadlib.http.connection import LOOPBACK
from supervisor.certificates import pem

# Only `stead apply` renews the certificate, so half of its lifetime is left for that.
RENEWAL_MARGIN_S: Final = pem.ROOT_DAYS / 2 * pem.DAY_S


def ensure_certificate(path: Path, address: str, now: float) -> None:
    """Write a key, its certificate and the CA's certificate to one file, unless it is current."""
    # Operators connect through an SSH tunnel, which ends on a loopback address.
    names = [x509.IPAddress(ip_address(text)) for text in (address, LOOPBACK)]
    if path.exists() and is_current(path.read_bytes(), names[0], now):
        return
    key, root_key = pem.new_key(), pem.new_key()
    root = pem.create_root_certificate("depot", root_key, now)
    chain = pem.issue_certificate(names, key, root, root_key, now, days=pem.ROOT_DAYS)
    write_atomic(path, key + chain, mode=0o640)


def is_current(data: bytes, name: x509.IPAddress, now: float) -> bool:
    try:
        certificate = x509.load_pem_x509_certificate(data)
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except ValueError, x509.ExtensionNotFound:
        return False
    renew_at = certificate.not_valid_after_utc.timestamp() - RENEWAL_MARGIN_S
    return name in names and certificate.not_valid_before_utc.timestamp() <= now < renew_at


def read_authority(path: Path) -> str:
    authority = x509.load_pem_x509_certificates(path.read_bytes())[-1]
    return str(authority.public_bytes(Encoding.PEM), "ascii")
