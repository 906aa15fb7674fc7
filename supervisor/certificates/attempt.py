"""Claim a certificate request in the ring, order the certificate and store the result.

A request is a replicated record that says that a domain needs a certificate. A host claims the
request by writing its own name into it, so that the other hosts do not place the same order.
- A host waits a few gossip rounds between claiming a request and contacting the certificate
  authority (CA). If another host's claim wins in the meantime, that host places the order.
- Validation starts when every serving host has confirmed that it responds to the challenges, or
  after CHALLENGE_WAIT_S.
- The certificate is encrypted for the hosts that can read the group's CA account, provided that
  this host trusts the account (see account.py). A restriction narrows these hosts down.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final, Protocol

from msgspec.structs import replace

from steadlib.errors import ConflictError, SteadError, with_next
from steadlib.linux.system_calls import memfd_create
from steadlib.messages import from_plain, to_plain
from supervisor.base import clock
from supervisor.certificates import account, restriction
from supervisor.certificates.core import documents, schedule
from supervisor.certificates.core.challenges import responds_to
from supervisor.certificates.core.documents import (
    ACCOUNT_SECRET,
    DNS_SECRET,
    Authority,
    StoredCertificate,
)
from supervisor.certificates.core.order_messages import (
    Account,
    OrderEvent,
    OrderFailure,
    OrderRequest,
)
from supervisor.certificates.core.problems import build_problem
from supervisor.certificates.core.schedule import CertificateRequest, RequestFailure
from supervisor.gossip.messages import Record
from supervisor.model.secrets import sealed

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

# The number of gossip rounds that a claim needs to reach the other hosts.
CLAIM_ROUNDS: Final = 2.0
CLAIM_MIN_S: Final = 1.0
CHALLENGE_WAIT_S: Final = 30.0


class OrderProcessPort(Protocol):
    async def next(self) -> OrderEvent: ...
    async def confirm_challenges(self) -> None: ...


BeginOrder = Callable[
    [OrderRequest, Mapping[str, str]], AbstractAsyncContextManager[OrderProcessPort]
]


class RefusedError(Exception):
    """The CA did not issue the certificate."""

    def __init__(self, problem: RequestFailure) -> None:
        super().__init__(problem.reason)
        self.problem = problem


class Attempt:
    """One attempt to obtain a certificate.

    `record` is the request's current ring record, and `begin_order` starts an order process.
    """

    def __init__(
        self,
        host: HostPort,
        group: str,
        domain: str,
        record: Record,
        authority: Authority,
        begin_order: BeginOrder,
    ) -> None:
        self._host = host
        self._group = group
        self._domain = domain
        self._record = record
        self._authority = authority
        self._begin_order = begin_order
        request = documents.read_request(record) or CertificateRequest()
        self._claim = schedule.mark_claimed(
            request, host.sys.member_id, host.sys.hostname, clock.wall()
        )

    async def run(self) -> None:
        """Claim the request, place the order and record the outcome.

        Raise ConflictError if another host or an operator changes the request concurrently.
        """
        host, domain = self._host, self._domain
        await self._update_request(self._claim)
        await asyncio.sleep(max(CLAIM_ROUNDS * host.ring.propagation_s, CLAIM_MIN_S))
        if host.records.get(self._record.key) != self._record:
            return  # Another host's claim has won.
        try:
            trusted_account = account.load_trusted_account(host, self._group)
            account_fields = trusted_account.fields if trusted_account is not None else {}
            certificate = await self._place_order(account_fields, self._store_account)
            if host.records.get(self._record.key) != self._record:
                return  # An operator removed or replaced the certificate in the meantime.
            await self._store_secret(documents.secret_name(domain), certificate.to_json())
        except RefusedError as error:
            await self._record_failure(error.problem)
        # The error type "host" means that the error occurred on this host and not at the CA.
        except (SteadError, OSError) as error:
            await self._record_failure(self._build_problem("host", with_next(error)))
        except Exception as error:
            await self._record_failure(
                self._build_problem("host", f"internal error: {type(error).__name__}")
            )
            raise
        else:
            self._log(
                f"certificate for {domain} issued by {certificate.issuer}, valid until "
                f"{clock.format_date(certificate.expires_at)}"
            )
            await self._update_request(
                schedule.mark_done(
                    self._claim,
                    clock.wall(),
                    certificate.expires_at,
                    certificate.issuer,
                    self._authority.directory,
                )
            )

    async def run_trial(
        self, fields: Mapping[str, object]
    ) -> tuple[StoredCertificate, dict[str, object]]:
        """Order the certificate with a different account, without storing anything.

        Return the certificate, and the account's fields if the account was just registered. Raise
        RefusedError or SteadError on failure.
        """
        original_body = self._record.body
        new_account: dict[str, object] = {}

        async def save_account(new_fields: Mapping[str, object]) -> None:
            new_account.update(new_fields)

        # Clear the claim's member ID. Otherwise, this host's background task would take the claim
        # for one that an earlier supervisor abandoned, and would place the order itself.
        self._claim = replace(self._claim, member_id="")
        await self._update_request(self._claim)
        try:
            return await self._place_order(fields, save_account), new_account
        finally:
            with suppress(ConflictError):
                await self._host.ring.put(
                    self._record.key, original_body, expect=self._record.version.major
                )

    async def _store_account(self, fields: Mapping[str, object]) -> None:
        await self._store_secret(
            ACCOUNT_SECRET, account.serialize_account(self._host, self._group, fields)
        )

    async def _place_order(
        self,
        account_fields: Mapping[str, object],
        save_account: Callable[[Mapping[str, object]], Awaitable[None]],
    ) -> StoredCertificate:
        """Run the order and return the certificate, or raise RefusedError or SteadError."""
        with open_memory_file(self._authority.trust_anchor) as trust_path:
            request = OrderRequest(
                directory=self._authority.directory,
                email=self._authority.email,
                trust_anchor_path=trust_path,
                name=self._domain,
                now=clock.wall(),
                account=from_plain(account_fields, Account, thing=f"account of {self._group}"),
                dns_settings=self._read_dns_settings(),
                dns_programs=list(self._host.settings.dns_programs),
            )
            async with self._begin_order(request, self._host.environ) as order:
                while True:
                    match await order.next():
                        case OrderEvent(account=Account() as new_account):
                            await save_account(to_plain(new_account))
                        case OrderEvent(challenge_responses=dict(responses)):
                            await self._publish_challenges(responses)
                            await order.confirm_challenges()
                        case OrderEvent(warning=str(warning)):
                            self._log(warning, level="warning")
                        case OrderEvent(certificate=StoredCertificate() as certificate):
                            return documents.parse_stored_certificate(certificate.to_json())
                        case OrderEvent(error=OrderFailure() as error):
                            problem = self._build_problem(
                                error.type,
                                error.detail,
                                retry_after=error.retry_after,
                                date=error.date,
                                advice=error.next,
                            )
                            raise RefusedError(problem)
                        case _:
                            detail = "unexpected output from the certificate order process"
                            raise RefusedError(self._build_problem("host", detail))

    def _read_dns_settings(self) -> dict[str, object]:
        if sealed.get_stored_secret(self._host.records, self._group, DNS_SECRET) is None:
            return {}
        own_key = self._host.ring.identity.key
        text = sealed.read(self._host.records, own_key, f"{self._group}/{DNS_SECRET}")
        return documents.parse_dns_settings(text)

    def _build_problem(self, kind: str, detail: str, **details: str) -> RequestFailure:
        return build_problem(kind, detail, group=self._group, name=self._domain, **details)

    async def _publish_challenges(self, responses: Mapping[str, str]) -> None:
        """Publish the challenge responses and wait until all hosts serve them."""
        if not responses:
            return  # The CA reuses its previous validation.
        await self._update_request(replace(self._claim, challenge_responses=responses))
        if not await self._host.changed.wait_until(
            lambda: not self._list_unready_hosts(responses), CHALLENGE_WAIT_S
        ):
            unready_hosts = self._list_unready_hosts(responses)
            self._log(
                f"{', '.join(unready_hosts)}: not confirmed ready for the ACME challenge for "
                f"{self._domain}",
                level="warning",
            )

    def _list_unready_hosts(self, tokens: Collection[str]) -> list[str]:
        """Return the serving hosts that do not respond to these tokens yet."""
        serving = self._host.census.serving_members(self._group)
        return sorted(
            member.sys.hostname
            for member in serving
            if not responds_to(self._host.records, member, tokens)
        )

    async def _store_secret(self, key: str, text: str) -> None:
        """Store a secret, encrypted for the hosts that can read the account.

        Raise DeniedError if the account has been replaced in the meantime.
        """
        trusted_account = account.load_trusted_account(self._host, self._group)
        readers = (
            trusted_account.readers
            if trusted_account is not None
            else [self._host.ring.identity.key.public_key]
        )
        readers = restriction.select_readers(self._host, self._group, key, readers)
        secret = sealed.seal(
            self._group, key, text, readers, by=self._host.sys.hostname, at=clock.wall()
        )
        await self._host.ring.put(
            sealed.record_key(self._group, key), secret.encode_body(), expect=None
        )

    async def _record_failure(self, problem: RequestFailure) -> None:
        failed = schedule.mark_failed(
            self._claim, problem, clock.wall(), self._host.random_source.random()
        )
        retry_note = (
            f"next attempt after {clock.format_timestamp(failed.changed_at + failed.retry_delay_s)}"
        )
        hint = f"; next: {problem.next_step}" if problem.next_step else ""
        self._log(
            f"cannot obtain a certificate for {self._domain}: {problem.reason}; {retry_note}{hint}",
            level="warning",
        )
        await self._update_request(failed)

    async def _update_request(self, request: CertificateRequest) -> None:
        self._record = await self._host.ring.put(
            self._record.key, documents.encode_request(request), expect=self._record.version.major
        )

    def _log(self, message: str, **options: Any) -> None:
        self._host.journal.write("certificate", self._group.partition(".")[0], message, **options)


@contextmanager
def open_memory_file(text: str) -> Iterator[str]:
    """Yield the path of an in-memory file from which another process can read `text`.

    Yield an empty string if `text` is empty.
    """
    if not text:
        yield ""
        return
    descriptor = memfd_create("stead")
    with os.fdopen(descriptor, "w") as file:
        file.write(text)
        file.flush()
        yield f"/proc/{os.getpid()}/fd/{descriptor}"
