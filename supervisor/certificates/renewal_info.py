"""Ask the certificate authority (CA) whether a certificate must be renewed early.

This implements ACME Renewal Information (ARI, RFC 9773). A CA moves its suggested renewal window
into the past when it revokes a certificate. The suggestion can only bring a renewal forward.
Otherwise, core/schedule.py renews a certificate in the last third of its lifetime.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from steadlib.errors import ConflictError, SteadError
from supervisor.base import clock
from supervisor.base.text import coerce_timestamp
from supervisor.certificates.attempt import BeginOrder, open_memory_file
from supervisor.certificates.core import documents, schedule
from supervisor.certificates.core.documents import INTERNAL_CA, Authority
from supervisor.certificates.core.order_messages import OrderRequest
from supervisor.certificates.core.schedule import DomainState, Stage
from supervisor.gossip.messages import Record

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

# The polling interval. Younger certificates are not polled, which limits repeated renewals.
POLL_S: Final = 6 * 3600.0
POLL_MIN_S: Final = 3600.0  # The lower and upper bounds for the CA's Retry-After header.
POLL_MAX_S: Final = 86_400.0


class RenewalInfo:
    """The local host's poller for renewal information."""

    def __init__(self, host: HostPort, begin: BeginOrder) -> None:
        self._host = host
        self._begin_order = begin
        # Maps (group, domain) to the earliest time of the next poll.
        self._next_poll: dict[tuple[str, str], float] = {}

    def is_due(
        self, group: str, domain: str, domain_state: DomainState, authority: Authority
    ) -> bool:
        """Return whether the CA should now be asked about the certificate of a domain."""
        request = domain_state.request
        if authority.directory == INTERNAL_CA or request.ca_directory not in (
            "",
            authority.directory,
        ):
            return False
        is_in_use = request.stage is Stage.DONE and domain_state.ends > clock.wall()
        return (
            is_in_use
            and domain_state.age_s >= POLL_S
            and clock.now() >= self._next_poll.get((group, domain), 0.0)
        )

    async def poll(
        self, group: str, domain: str, record: Record, chain: str, authority: Authority
    ) -> None:
        """Request a new certificate if the CA suggests renewing now.

        A failed poll is retried after POLL_S.
        """
        self._next_poll[group, domain] = clock.now() + POLL_S
        renewal = None
        with (
            suppress(SteadError, OSError),
            open_memory_file(authority.trust_anchor) as trust_anchor_path,
        ):
            query = OrderRequest(
                directory=authority.directory, trust_anchor_path=trust_anchor_path, renewal_of=chain
            )
            async with self._begin_order(query, self._host.environ) as order:
                renewal = (await order.next()).renewal
        if renewal is None:
            return
        # `coerce_timestamp` replaces an invalid number from the CA with 0.
        delay_s = min(max(coerce_timestamp(renewal.retry_s), POLL_MIN_S), POLL_MAX_S)
        self._next_poll[group, domain] = clock.now() + delay_s
        if 0 < coerce_timestamp(renewal.renew_at) <= clock.wall():
            request = schedule.mark_pending(documents.read_request(record), clock.wall())
            with suppress(ConflictError):  # The certificate was renewed or removed in the meantime.
                await self._host.ring.put(
                    record.key, documents.encode_request(request), expect=record.version.major
                )
                self._host.journal.write(
                    "certificate",
                    group.partition(".")[0],
                    f"the CA requested early renewal of {domain}",
                )
