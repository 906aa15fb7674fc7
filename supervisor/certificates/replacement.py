"""Switch a group to a new certificate authority (CA) once it has issued all certificates.

The new account and certificates stay in memory until the last order succeeds. Until then, only
challenge responses are written to the ring, so a failure or a crash leaves the old CA in use.
A certificate that is restricted to other hosts is renewed by those hosts after the switch.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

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
from supervisor.model.secrets.removed_readers import build_undo_rows, make_table_key

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort


class Replacement:
    """A switch to a new CA. This host must be able to read `secret`, the new account."""

    def __init__(
        self, host: HostPort, group: str, authority: Authority, secret: sealed.SealedSecret
    ) -> None:
        self._host = host
        self._group = group
        self._authority = authority
        self._secret = secret
        self._account = json.loads(
            sealed.unseal(secret, group, ACCOUNT_SECRET, host.ring.identity.key)
        )
        self._certificates: dict[str, StoredCertificate] = {}
        self._deferred_names: list[str] = []

    async def obtain_certificates(
        self, names: Sequence[str], report_progress: Callable[[str], None]
    ) -> None:
        """Order all certificates, or raise UnavailableError if the CA fails to issue one."""
        for name in names:
            if restriction.is_excluded(self._host, self._group, name):
                report_progress(f"{name} is restricted to other hosts, which renew it afterwards")
                self._deferred_names.append(name)
                continue
            report_progress(f"ordering a certificate for {name} from {self._authority.directory}")
            attempt = Attempt(
                self._host,
                self._group,
                name,
                await self._ensure_request(name),
                self._authority,
                begin_order,
            )
            try:
                self._certificates[name], new_fields = await attempt.run_trial(
                    account.select_order_fields(self._account)
                )
            except RefusedError as error:
                raise UnavailableError(
                    f"certificate for {name}",
                    f"{error.problem.reason}; the previous CA and its certificates remain in use",
                    next="fix the problem, then run the command again",
                ) from None
            self._account |= new_fields

    async def commit(self) -> None:
        """Store the account, the CA and the certificates."""
        rows = build_undo_rows(self._host.records, self._group, self._secret.readers)
        await self._host.ring.add_rows(make_table_key(self._group), rows)
        await self._put_secret(ACCOUNT_SECRET, json.dumps(self._account))
        await self._host.ring.put(
            documents.authority_key(self._group),
            self._authority.body(),
            expect=None,
            requested=True,
        )
        for name, certificate in self._certificates.items():
            key = documents.request_key(self._group, name)
            request = documents.read_request(self._host.records.get(key))
            if request is None:
                request = CertificateRequest(is_for_service_domain=True)
            done = schedule.mark_done(
                request,
                clock.wall(),
                certificate.expires_at,
                certificate.issuer,
                self._authority.directory,
            )
            await self._put_secret(documents.secret_name(name), certificate.to_json())
            await self._host.ring.put(key, documents.encode_request(done), expect=None)
        for name in self._deferred_names:
            key = documents.request_key(self._group, name)
            if (request := documents.read_request(self._host.records.get(key))) is not None:
                pending = schedule.mark_pending(request, clock.wall())
                await self._host.ring.put(key, documents.encode_request(pending), expect=None)
        self._host.sync.notify_services_soon()

    async def _ensure_request(self, name: str) -> Record:
        """Return the record that will carry the challenge responses for a name."""
        key = documents.request_key(self._group, name)
        if self._host.records.get(key) is None:
            # No host orders a certificate for a routed request until a service has the domain.
            body = documents.encode_request(
                CertificateRequest(changed_at=clock.wall(), is_for_service_domain=True)
            )
            with suppress(ConflictError):
                await self._host.ring.put(key, body, expect=0)
        record = self._host.records.get(key)
        assert record is not None
        return record

    async def _put_secret(self, key: str, text: str) -> None:
        readers = restriction.select_readers(self._host, self._group, key, self._secret.readers)
        secret = sealed.seal(self._group, key, text, readers, by=self._secret.by, at=clock.wall())
        await self._host.ring.put(
            sealed.record_key(self._group, key), secret.encode_body(), expect=None, requested=True
        )
