"""Switch a group to a new certificate authority (CA) once it has issued all certificates.

The new account and certificates stay in memory until the last order succeeds. Until then, only
challenge responses are written to the ring, so a failure or a crash leaves the old CA in use.
They are then committed at once, or staged for a change of the fleet (see staging.py).
A certificate that is restricted to other hosts is renewed by those hosts after the switch.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from steadlib.errors import ConflictError, UnavailableError
from supervisor.base import clock
from supervisor.certificates import account, restriction
from supervisor.certificates.attempt import Attempt, RefusedError
from supervisor.certificates.core import documents, schedule
from supervisor.certificates.core.documents import (
    ACCOUNT_SECRET,
    Authority,
    StoredCertificate,
)
from supervisor.certificates.core.schedule import CertificateRequest
from supervisor.certificates.order_process import begin_order
from supervisor.gossip.messages import Record
from supervisor.model.secrets import sealed

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort


class Replacement(Struct, frozen=True, kw_only=True):
    """A new CA, with the account there and the certificates that it has issued, by name."""

    authority: Authority
    account: dict[str, Any]
    certificates: dict[str, StoredCertificate]
    readers: Collection[sealed.PublicKey]
    by: str


async def obtain_replacement(
    host: HostPort,
    group: str,
    authority: Authority,
    secret: sealed.SealedSecret,
    names: Sequence[str],
    report_progress: Callable[[str], None],
) -> Replacement:
    """Order all certificates, or raise UnavailableError if the CA fails to issue one.

    This host must be able to read `secret`, the new account.
    """
    fields = json.loads(sealed.unseal(secret, group, ACCOUNT_SECRET, host.ring.identity.key))
    certificates = {}
    for name in names:
        if restriction.is_excluded(host, group, name):
            report_progress(f"{name} is restricted to other hosts, which renew it afterwards")
            continue
        report_progress(f"ordering a certificate for {name} from {authority.directory}")
        record = await _ensure_request(host, group, name)
        attempt = Attempt(host, group, name, record, authority, begin_order)
        try:
            certificates[name], new_fields = await attempt.run_trial(
                account.select_order_fields(fields)
            )
        except RefusedError as error:
            raise UnavailableError(
                f"certificate for {name}",
                f"{error.problem.reason}; the previous CA and its certificates remain in use",
                next="fix the problem, then run the command again",
            ) from None
        fields |= new_fields
    return Replacement(
        authority=authority,
        account=fields,
        certificates=certificates,
        readers=secret.readers,
        by=secret.by,
    )


async def commit(host: HostPort, group: str, replacement: Replacement) -> None:
    """Store the certificates, the account and the CA.

    The CA comes last, so it shows that the rest is stored. Until then, this can be repeated.
    """
    authority = replacement.authority
    for name, certificate in replacement.certificates.items():
        key = documents.request_key(group, name)
        request = documents.read_request(host.records.get(key))
        if request is None:
            request = CertificateRequest(is_for_service_domain=True)
        done = schedule.mark_done(
            request, clock.wall(), certificate.expires_at, certificate.issuer, authority.directory
        )
        secret_name = documents.secret_name(name)
        await _put_secret(host, group, secret_name, certificate.to_json(), replacement)
        await host.ring.put(key, documents.encode_request(done), expect=None)
    await _put_secret(host, group, ACCOUNT_SECRET, json.dumps(replacement.account), replacement)
    key = documents.authority_key(group)
    await host.ring.put(key, authority.body(), expect=None, requested=True)
    host.sync.notify_services_soon()


async def request_renewals(host: HostPort, group: str, names: Iterable[str]) -> None:
    """Have the hosts order these certificates from the present CA, even if they are not due."""
    for name in names:
        key = documents.request_key(group, name)
        if (request := documents.read_request(host.records.get(key))) is not None:
            pending = schedule.mark_pending(request, clock.wall())
            await host.ring.put(key, documents.encode_request(pending), expect=None)
    host.sync.notify_services_soon()


async def _ensure_request(host: HostPort, group: str, name: str) -> Record:
    """Return the record that will carry the challenge responses for a name."""
    key = documents.request_key(group, name)
    if host.records.get(key) is None:
        # No host orders a certificate for a routed request until a service has the domain.
        body = documents.encode_request(
            CertificateRequest(changed_at=clock.wall(), is_for_service_domain=True)
        )
        with suppress(ConflictError):
            await host.ring.put(key, body, expect=0)
    record = host.records.get(key)
    assert record is not None
    return record


async def _put_secret(
    host: HostPort, group: str, key: str, text: str, replacement: Replacement
) -> None:
    readers = restriction.select_readers(host, group, key, replacement.readers)
    secret = sealed.seal(group, key, text, readers, by=replacement.by, at=clock.wall())
    await host.ring.put(
        sealed.record_key(group, key), secret.encode_body(), expect=None, requested=True
    )
