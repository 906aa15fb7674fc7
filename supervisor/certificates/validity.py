"""Judge whether a domain has the certificate that it should have."""

from __future__ import annotations

from collections.abc import Mapping

from supervisor.base.domain_names import can_be_certified
from supervisor.certificates.core.documents import covers
from supervisor.certificates.messages import CertificateRow


def is_issued(row: CertificateRow) -> bool:
    return bool(row.expires) and not row.missing


def has_failed_order(row: CertificateRow) -> bool:
    """Return whether the last attempt to obtain a certificate has failed."""
    return row.stage == "failed"


def find_certificate(rows: Mapping[str, CertificateRow], domain: str) -> CertificateRow | None:
    """Return the issued certificate with which a domain is served. `rows` is keyed by name."""
    names = sorted(rows, key=lambda name: name != domain)
    issued = (rows[name] for name in names if covers([name], domain) and is_issued(rows[name]))
    return next(issued, None)


def describe_certificate_problem(domain: str, row: CertificateRow | None) -> str:
    """Return why a domain lacks a valid certificate, or ""."""
    if row is None:
        return "not issued" if can_be_certified(domain) else ""
    if row.expires:
        return row.warning
    return row.warning or row.state or "not issued"
