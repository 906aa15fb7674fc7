"""Decide whether `stead up` changes a project's certificate authority (CA).

All projects in a ring share one reverse proxy, and therefore one CA. A project changes the CA only
when its own `certificates` setting has changed, so two projects never switch it back and forth.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from enum import Enum, auto
from typing import Final

from msgspec import Struct

from supervisor.certificates.core.documents import DOMAIN_PATTERN
from supervisor.certificates.messages import CertificateRow

# CAs whose certificates browsers reject.
UNTRUSTED_AUTHORITIES: Final = ("internal", "letsencrypt-staging")


class AuthorityAction(Enum):
    KEEP = auto()
    WARN = auto()  # The hosts keep their current CA, which differs from the project's setting.
    SET = auto()  # The CA can be set directly, because no existing certificate is affected.
    REPLACE = auto()  # The new CA must issue all certificates before anything changes.
    RENEW = auto()  # The hosts already use the new CA, but may still serve older certificates.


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


def choose_action(
    affected: AffectedNames,
    *,
    desired_setting: str,
    recorded: str,
    has_account: bool,
    is_configured: bool,
) -> AuthorityAction:
    """Choose what to do about the CA of a project that has domains.

    `desired_setting` is the project's current setting, and `recorded` is the setting it last
    applied ("" if none). `has_account` is true if the hosts have any CA set up, and `is_configured`
    is true if they already use the CA in the current setting.
    """
    if not has_account:
        return AuthorityAction.SET
    if is_configured:
        return AuthorityAction.KEEP if desired_setting == recorded else AuthorityAction.RENEW
    # The hosts use another CA. Leave it in place if this project's setting is unchanged, or if the
    # project is new to hosts on which other services already have certificates.
    if desired_setting == recorded or (not recorded and affected.of_other_services):
        return AuthorityAction.WARN
    return (
        AuthorityAction.REPLACE
        if affected.existing or affected.of_other_services
        else AuthorityAction.SET
    )
