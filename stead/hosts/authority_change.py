"""Decide whether `stead up` changes a project's certificate authority (CA).

All projects in a ring share one reverse proxy, and therefore one CA. A project changes the CA only
when its own `certificates` setting has changed, so two projects never switch it back and forth.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from msgspec import Struct

from supervisor.certificates.core.documents import DOMAIN_PATTERN
from supervisor.certificates.messages import CertificateRow

# CAs whose certificates browsers reject.
UNTRUSTED_AUTHORITIES: Final = ("internal", "letsencrypt-staging")


class AffectedNames(Struct, frozen=True, kw_only=True):
    """The domain names that need a certificate from a new CA.

    `new` holds the project's names that have no certificate yet, and `existing` those that have
    one. `of_other_services` holds the names of other services that have a certificate.
    """

    new: tuple[str, ...] = ()
    existing: tuple[str, ...] = ()
    of_other_services: tuple[str, ...] = ()

    @property
    def names(self) -> tuple[str, ...]:
        """All names, with the new ones first.

        New names are the most likely to fail, and CAs rate-limit repeated orders.
        """
        return (*self.new, *self.existing, *self.of_other_services)


def find_affected_names(
    rows: Iterable[CertificateRow], domains: Collection[str], former_domains: Collection[str]
) -> AffectedNames:
    """Group the names in the output of `certificate list` by owner.

    Certificates supplied by an operator, and those for domains that the project is dropping, are
    left out because they are not replaced.
    """
    rows_by_name = {row.name: row for row in rows}
    # `row.expires` is empty until a certificate has been issued.
    supplied = {name for name, row in rows_by_name.items() if row.is_uploaded}
    issued = [name for name, row in rows_by_name.items() if row.expires and name not in supplied]
    candidates = [name for name in domains if DOMAIN_PATTERN.fullmatch(name) and "*" not in name]
    return AffectedNames(
        new=tuple(name for name in candidates if name not in issued and name not in supplied),
        existing=tuple(name for name in issued if name in domains),
        of_other_services=tuple(
            name
            for name in issued
            if rows_by_name[name].in_use and name not in (*domains, *former_domains)
        ),
    )
