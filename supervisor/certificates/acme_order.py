"""Order one certificate from an ACME (RFC 8555) certificate authority (CA).

The order runs in a subprocess so that its memory is released afterwards:

    python -P -m supervisor.certificates.acme_order

The process reads an OrderRequest from standard input and prints OrderEvents as JSON lines (see
core/order_messages.py). One event, `answers`, carries the responses to the CA's HTTP challenges.
The process then waits for an empty line, which means that all hosts serve these responses, before
it asks the CA to validate them.

If the request has a certificate in `renewal_of`, nothing is ordered. The process only asks the CA
when that certificate should be renewed.

core/schedule.py decides which host orders and when to retry. core/problems.py interprets errors.
"""

from __future__ import annotations

import json
import os
import ssl
import sys
from contextlib import AbstractContextManager, ExitStack
from datetime import datetime, timedelta
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

import josepy
import requests
from acme import challenges, client, crypto_util, errors, messages
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from msgspec import structs

from steadlib.errors import SteadError
from steadlib.messages import from_plain, to_plain
from supervisor.certificates.core.order_messages import (
    Account,
    OrderEvent,
    OrderFailure,
    OrderRequest,
    RenewalTime,
)
from supervisor.certificates.pem import new_key, parse_chain_and_key

if TYPE_CHECKING:
    from supervisor.certificates.dns_providers.provider import DnsProvider

REQUEST_TIMEOUT_S: Final = 30  # The timeout for one request to the CA.
# The timeout for validation, which the CA performs from several locations.
VALIDATION_TIMEOUT_S: Final = 120.0
ISSUE_TIMEOUT_S: Final = 120.0
RATE_LIMIT_STATUSES: Final = (429, 503)  # The status codes for which `Retry-After` is honored.
NONCE_TRIES: Final = 12


def main() -> None:
    order = from_plain(json.loads(sys.stdin.readline()), OrderRequest, thing="certificate order")
    session = AcmeSession(order)
    try:
        if order.renewal_of:
            session.report_renewal_time()
        else:
            session.place_order()
    except (errors.Error, requests.RequestException, josepy.Error, OSError, SteadError) as error:
        failure = structs.replace(
            session.explain_error(error), retry_after=session.retry_after, date=session.date
        )
        emit(OrderEvent(error=failure))


def emit(event: OrderEvent) -> None:
    print(json.dumps(to_plain(event)), flush=True)


class RetryingNetwork(client.ClientNetwork):  # type: ignore[misc]  # the library has no types
    """An ACME network client that retries requests whose nonce is rejected.

    A CA may reject any nonce and send a new one (RFC 8555, section 6.5), but the acme library
    retries only once.
    """

    def post(self, *args: Any, **kwargs: Any) -> requests.Response:
        for _ in range(NONCE_TRIES - 1):
            try:
                return super().post(*args, **kwargs)
            except messages.Error as error:
                if error.code != "badNonce":
                    raise
        return super().post(*args, **kwargs)


class SystemTrustAdapter(requests.adapters.HTTPAdapter):  # type: ignore[misc]  # It has no types.
    """An adapter that trusts the host's CAs, in addition to those that requests includes."""

    def __init__(self) -> None:
        super().__init__()
        self._context = ssl.create_default_context()
        self._context.load_verify_locations(requests.certs.where())

    def build_connection_pool_key_attributes(self, *args: Any, **kwargs: Any) -> tuple[Any, Any]:
        host, options = super().build_connection_pool_key_attributes(*args, **kwargs)
        return host, {**options, "ssl_context": self._context}


class AcmeSession:
    """A session with the CA. `step` records the current phase for error reporting."""

    def __init__(self, order: OrderRequest) -> None:
        self._order = order
        self.step = "directory"
        # The Retry-After and Date headers of the last response, if it was rate-limited.
        self.retry_after = ""
        self.date = ""
        self._status = 0  # The HTTP status of the last response.
        self._key = order.account.key or new_key().decode()
        self._jwk = josepy.JWKEC(key=load_pem_private_key(self._key.encode(), password=None))

    def _create_network(self, account: str = "") -> client.ClientNetwork:
        """Create a network client for an account URI, which is empty before registration."""
        registration = None
        if account:
            registration = messages.RegistrationResource(uri=account, body=messages.Registration())
        # `verify_ssl` takes the path of a trusted certificate, or True for the default trust store.
        verify_ssl = self._order.trust_anchor_path or True
        network = RetryingNetwork(
            self._jwk,
            registration,
            josepy.ES256,
            user_agent="stead",
            timeout=REQUEST_TIMEOUT_S,
            verify_ssl=verify_ssl,
        )
        if not self._order.trust_anchor_path:
            network.session.mount("https://", SystemTrustAdapter())
        network.session.hooks["response"].append(self._record_rate_limit)
        return network

    def _record_rate_limit(self, response: requests.Response, *_: Any, **__: Any) -> None:
        """Record the status and rate limit headers, which the library's errors omit."""
        self._status = response.status_code
        is_limited = response.status_code in RATE_LIMIT_STATUSES
        self.retry_after = response.headers.get("Retry-After", "") if is_limited else ""
        self.date = response.headers.get("Date", "") if is_limited else ""

    def explain_error(self, error: Exception) -> OrderFailure:
        """Convert an exception to a failure that core/problems.py can interpret."""
        if self.step == "dns":
            # The type "update" means that the DNS record could not be updated.
            return OrderFailure(
                type="update",
                detail=str(error),
                next=error.next if isinstance(error, SteadError) else "",
            )
        failure = to_order_failure(error)
        # Responses to HEAD requests and responses from proxies contain no problem document.
        if self._status == HTTPStatus.TOO_MANY_REQUESTS and not failure.type:
            return OrderFailure(type="rateLimited", detail="HTTP status 429")
        # No domain has been validated yet, so the error concerns the account.
        if self.step == "account" and failure.type in ("unauthorized", "malformed"):
            if self._order.account.binding:  # The CA rejected the external account binding.
                return OrderFailure(type="binding", detail=failure.detail)
            return OrderFailure(type="", detail=failure.detail)  # An unspecified rejection.
        return failure

    def report_renewal_time(self) -> None:
        """Report a time in the CA's suggested renewal window, or 0 if it suggests none."""
        directory = client.ClientV2.get_directory(self._order.directory, self._create_network())
        renew_at, retry_at = client.ClientV2(directory, self._create_network()).renewal_time(
            self._order.renewal_of.encode()
        )
        renewal = RenewalTime(
            renew_at=renew_at.timestamp() if renew_at else 0,
            retry_s=retry_at.timestamp() - deadline_after(0).timestamp(),
        )
        emit(OrderEvent(renewal=renewal))

    def place_order(self) -> None:
        """Order the certificate, complete its challenges and report the result."""
        name = self._order.name
        key = new_key()
        if name.startswith("*.") and self._order.dns_settings:
            self.step = "dns"
            # Fail before contacting the CA if this host cannot use the DNS provider.
            self._open_provider()
            self.step = "directory"
        directory = client.ClientV2.get_directory(self._order.directory, self._create_network())
        acme, order = self._create_order(directory, key)
        pending = [
            authorization
            for authorization in order.authorizations
            if authorization.body.status == messages.STATUS_PENDING
        ]
        chosen_challenges = [self._choose_challenge(authorization) for authorization in pending]
        responses_by_token = {
            challenge.chall.encode("token"): challenge.chall.validation(self._jwk)
            for challenge in chosen_challenges
            if is_http_challenge(challenge)
        }
        emit(OrderEvent(challenge_responses=responses_by_token))
        if not sys.stdin.readline():
            return  # The supervisor has exited without confirming that the responses are served.
        order = self._complete_challenges(acme, order, chosen_challenges)
        self.step = "issue"
        order = acme.finalize_order(order, deadline_after(ISSUE_TIMEOUT_S))
        stored = parse_chain_and_key(order.fullchain_pem.encode(), key, name)
        emit(OrderEvent(certificate=stored))

    def _create_order(
        self, directory: messages.Directory, certificate_key: bytes
    ) -> tuple[client.ClientV2, messages.OrderResource]:
        """Create the order, and return it with the client of the account that owns it.

        An account is registered first if there is none, or if the CA has forgotten it.
        """
        account_uri = self._order.account.uri
        if account_uri:
            acme = client.ClientV2(directory, self._create_network(account_uri))
        else:
            acme = self._register_account(directory)
        self.step = "order"
        csr = crypto_util.make_csr(certificate_key, [self._order.name])
        try:
            order = acme.new_order(csr)
        except messages.Error as error:
            if error.code != "accountDoesNotExist":
                raise
            acme = self._register_account(directory)
            order = acme.new_order(csr)
        return acme, order

    def _complete_challenges(
        self,
        acme: client.ClientV2,
        order: messages.OrderResource,
        chosen_challenges: list[messages.ChallengeBody],
    ) -> messages.OrderResource:
        """Have the CA validate the challenges, publishing any DNS records until it is done."""
        with ExitStack() as dns_records:
            self.step = "dns"
            for challenge in chosen_challenges:
                if not is_http_challenge(challenge):
                    dns_records.enter_context(self._publish_dns_record(challenge))
            self.step = "check"
            for challenge in chosen_challenges:
                acme.answer_challenge(challenge, challenge.response(self._jwk))
            return acme.poll_authorizations(order, deadline_after(VALIDATION_TIMEOUT_S))

    def _register_account(self, directory: messages.Directory) -> client.ClientV2:
        """Register an account and return a client that uses it.

        The operator accepted the terms of service when choosing the CA.
        """
        self.step = "account"
        binding = None
        if credentials := self._order.account.binding:
            binding = messages.ExternalAccountBinding.from_data(
                self._jwk.public_key(), credentials.kid, credentials.key, directory
            )
        registration = messages.NewRegistration.from_data(
            email=self._order.email or None,
            terms_of_service_agreed=True,
            external_account_binding=binding,
        )
        try:
            anonymous_client = client.ClientV2(directory, self._create_network())
            account_uri = anonymous_client.new_account(registration).uri
        except errors.ConflictError as error:
            # The account exists, so an earlier response was lost.
            account_uri = error.location
        emit(OrderEvent(account=Account(key=self._key, uri=account_uri)))
        self.step = "order"
        return client.ClientV2(directory, self._create_network(account_uri))

    def _choose_challenge(
        self, authorization: messages.AuthorizationResource
    ) -> messages.ChallengeBody:
        """Choose a challenge, preferring HTTP-01 because it needs no DNS changes."""
        kinds = (
            (challenges.HTTP01, challenges.DNS01)
            if self._order.dns_settings
            else (challenges.HTTP01,)
        )
        for kind in kinds:
            for challenge in authorization.body.challenges:
                if isinstance(challenge.chall, kind):
                    return challenge
        raise errors.ClientError("the CA offers no HTTP-01 challenge for this name")

    def _open_provider(self) -> DnsProvider:
        # Import lazily, because most orders need no DNS library.
        from supervisor.certificates.dns_providers.challenge_record import open_provider

        return open_provider(self._order.dns_settings, os.environ, self._order.dns_programs)

    def _publish_dns_record(
        self, challenge: messages.ChallengeBody
    ) -> AbstractContextManager[None]:
        from supervisor.certificates.dns_providers.challenge_record import challenge_record

        name = challenge.chall.validation_domain_name(self._order.name.removeprefix("*."))
        return challenge_record(
            self._open_provider(),
            name,
            challenge.chall.validation(self._jwk),
            lambda text: emit(OrderEvent(warning=text)),
        )


def is_http_challenge(challenge: messages.ChallengeBody) -> bool:
    return isinstance(challenge.chall, challenges.HTTP01)


def deadline_after(seconds: float) -> datetime:
    # The library uses naive times.
    return datetime.now() + timedelta(seconds=seconds)  # noqa: DTZ005, TID251


def to_order_failure(error: Exception) -> OrderFailure:
    """Convert a library exception to its ACME error type (RFC 8555, 6.7) and message."""
    if isinstance(error, errors.ValidationError):
        challenge_errors = [
            challenge.error
            for authorization in error.failed_authzrs
            for challenge in authorization.body.challenges
            if challenge.error is not None
        ]
        if challenge_errors:
            return to_order_failure(challenge_errors[0])
        return OrderFailure(type="unauthorized", detail=str(error))
    if isinstance(error, errors.IssuanceError):
        return to_order_failure(error.error)
    if isinstance(error, messages.Error):
        return OrderFailure(type=error.code or "", detail=error.detail or error.title or str(error))
    if isinstance(error, requests.exceptions.SSLError):
        return OrderFailure(type="tls", detail=str(error))
    if isinstance(error, requests.RequestException | errors.TimeoutError | OSError):
        # The type "away" means that the CA is unreachable.
        return OrderFailure(type="away", detail=str(error) or "the request timed out")
    return OrderFailure(type="", detail=str(error))


if __name__ == "__main__":
    main()
