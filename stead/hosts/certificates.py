"""Set up the reverse proxy's certificate authority (CA), and wait for its certificates.

Projects and fleets both use these steps. authority_change.py decides whether the CA changes.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from secrets import token_hex
from typing import Final, Protocol

from msgspec.structs import asdict

from stead.hosts.operations import ChooseAuthority
from steadlib.cli.console import say
from steadlib.errors import ConflictError, UnavailableError
from steadlib.limits import TRUST_MAX
from supervisor.base.control.messages import Request
from supervisor.certificates.client import build_sealed_fields, create_internal_authority
from supervisor.certificates.core.documents import (
    ACCOUNT_SECRET,
    AUTHORITIES,
    DNS_SECRET,
    INTERNAL_CA,
)
from supervisor.certificates.messages import (
    CertificateList,
    CertificateRow,
    ListCertificates,
    RemoveAuthority,
    RenewCertificates,
    SetAuthority,
    StageAuthority,
)
from supervisor.certificates.validity import find_certificate, has_failed_order
from supervisor.client.sealing import SendRequest
from supervisor.model.messages.config import ChangeSecretReaders
from supervisor.model.reverse_proxy import PROXY_GROUP

TERMS_URL: Final = "https://letsencrypt.org/repository/"
CERTIFICATE_TIMEOUT_S: Final = 120.0
POLL_S: Final = 0.3


class Supervisor(Protocol):
    def send[Reply](self, request: Request[Reply]) -> Reply: ...


def get_directory(authority: str) -> str:
    """Return the ACME directory URL for a value of `certificates`, or INTERNAL_CA."""
    return AUTHORITIES.get(authority, authority)


def uses_authority(listing: CertificateList, authority: str, trusted_cas: str) -> bool:
    """Return whether the hosts already use a CA. `trusted_cas` verifies its server, if set."""
    current = listing.authority
    if not current or current.directory != get_directory(authority):
        return False
    return authority == INTERNAL_CA or trusted_cas in ("", current.trust_anchor)


def describe_authority(authority: str) -> str:
    if authority == INTERNAL_CA:
        return "certificates are issued by an internal CA, which browsers do not trust"
    if authority.startswith("letsencrypt"):
        terms = f"by using this CA you accept its terms of service: {TERMS_URL}"
        return f"certificates are issued by {authority}; {terms}"
    return f"certificates are issued by {authority}"


def build_authority_request(send: SendRequest, choice: ChooseAuthority) -> SetAuthority:
    """Return the request that sets a CA, or that only stages it."""
    request = _create_account(send, choice)
    if choice.version:
        return StageAuthority(**asdict(request), version=choice.version)
    return request


def _create_account(send: SendRequest, choice: ChooseAuthority) -> SetAuthority:
    """Create the internal CA's key or an ACME account, encrypted for `choice.readers`."""
    group, readers = choice.group, ",".join(choice.readers)
    if choice.authority == INTERNAL_CA:
        return create_internal_authority(send, group, readers, choice.renew)
    account = build_sealed_fields(
        send,
        group,
        ACCOUNT_SECRET,
        # Hosts remember this random seed, and accept only replacement accounts that refer to it.
        lambda: json.dumps({"seed": token_hex(16)}),
        readers,
        command_line=f"stead certificate authority {group} {choice.authority} --agree-tos",
    )
    return SetAuthority(
        directory=get_directory(choice.authority),
        trust=choice.trust[:TRUST_MAX],
        renew=list(choice.renew),
        **account,
    )


def discard_secrets(host: Supervisor, keys: Collection[str], stored_keys: Collection[str]) -> None:
    """Delete those of the proxy's secrets that no host can read, so that they are created again."""
    discarded = set(keys)
    if discarded & {ACCOUNT_SECRET, DNS_SECRET}:
        # The CA cannot be used without its account key and DNS credentials, so set it up afresh.
        host.send(RemoveAuthority(group=PROXY_GROUP))
        discarded |= {ACCOUNT_SECRET}.intersection(stored_keys)
    host.send(ChangeSecretReaders(group=PROXY_GROUP, keys_to_delete=sorted(discarded)))


def list_certificates(host: Supervisor) -> dict[str, CertificateRow]:
    """Return the reverse proxy's certificates by name."""
    rows: Sequence[CertificateRow] = host.send(ListCertificates()).rows
    return {row.name: row for row in rows if row.group == PROXY_GROUP}


def await_certificate(
    host: Supervisor,
    domain: str,
    authority: str,
    *,
    retry_step: str,
    refresh: Callable[[], None] = lambda: None,
) -> None:
    """Wait until a certificate is issued for a domain, or raise UnavailableError.

    `retry_step` tells the user how to repeat the command, and `refresh` discards cached replies.
    """
    deadline = time.monotonic() + CERTIFICATE_TIMEOUT_S
    has_polled = False
    while find_certificate(rows := list_certificates(host), domain) is None:
        certificate = rows.get(domain)
        if not has_polled:
            say(f"waiting for the certificate for {domain}")
        has_failed = certificate is not None and has_failed_order(certificate)
        # On the first poll only, request the certificate again if its order has failed or it is
        # missing, because the user may have fixed DNS since the last attempt.
        if (has_failed or (certificate and certificate.missing)) and not has_polled:
            # The certificate list reports the reason for a failure.
            with suppress(UnavailableError, ConflictError):
                host.send(RenewCertificates(group=PROXY_GROUP, names=[domain]))
        elif has_failed or time.monotonic() > deadline:
            reason = certificate.state if certificate else "no host has requested a certificate"
            cause = f"has no certificate and is served over HTTP only: {reason}"
            next_step = f"point the DNS records for {domain} to the hosts and open ports 80 and 443"
            if authority.startswith("https://"):
                next_step += ", or set certificates-trust if they do not trust the CA's server"
            raise UnavailableError(domain, cause, next=f"{next_step}; then {retry_step}")
        has_polled = True
        time.sleep(POLL_S)
        refresh()
