"""Decide which host orders each certificate, when, and how long to back off.

- Each domain has its own certificate, so a misconfigured domain cannot block the others.
- For each domain, the live hosts take turns. The first host orders immediately, and each later host
  waits another TURN_S and orders only if no earlier host has. No quorum is needed. During a network
  partition each side orders once, and both certificates are valid.
- A host claims a request in the ring before it orders. A claim without a result expires after
  CLAIM_S, and another host takes over.
- After a failure the next host retries with an increasing delay, and never earlier than the
  certificate authority (CA) allows.
- A failure for one domain delays the others if they would probably hit the same error. For example,
  a rate limit pauses all domains, while a domain that points elsewhere delays only the retries of
  other failed domains. See `CROSS_DOMAIN_DELAYS`.

The constants are chosen for the rate limits of Let's Encrypt, which allows 300 orders per account
in 3 hours and 5 failed validations per domain in an hour.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from enum import StrEnum
from hashlib import blake2b
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.backoff import compute_backoff_s

# The delay before the next host's turn. A claim reaches the other hosts within seconds.
TURN_S: Final = 30.0
# The lifetime of a claim without a result. By then the CA has responded or given up.
CLAIM_S: Final = 600.0
# The time after which an issued certificate that has not arrived is considered lost.
DELIVERY_TIMEOUT_S: Final = 600.0
# The lifetime of this host's own claim if its supervisor has exited since. It doubles after each
# failure.
OWN_CLAIM_S: Final = 30.0
# The minimum time between renewals, because a host's clock can be months ahead.
RENEWAL_MIN_INTERVAL_S: Final = 86_400.0
ORDER_WINDOW_S: Final = 3 * 3600.0
# The maximum number of domains ordered within ORDER_WINDOW_S. The rest of the 300 allowed orders is
# reserved for retries and partitioned hosts.
ORDERS_MAX: Final = 200
RETRY_AFTER_MAX_S: Final = 8 * 86_400.0  # CA rate limits last at most a week.


class Stage(StrEnum):
    """The state of the latest request for a domain."""

    WANTED = "wanted"  # Requested by an operator.
    ASKING = "asking"  # A host has claimed the request and is ordering the certificate.
    FAILED = "failed"
    DONE = "done"


class ProblemKind(StrEnum):
    """The kind of error that prevented the CA from issuing a certificate."""

    NAME = "name"  # The domain does not point to this group.
    RATE_LIMIT = "limit"  # The CA's rate limit was reached.
    UNAVAILABLE = "away"  # The CA is unreachable or has an internal error.
    REFUSED = "refused"  # The CA rejected the request for another reason.
    HOST = "host"  # This host could not place the order.


RETRY_DELAYS: Final = {  # The initial and maximum delay before a retry.
    ProblemKind.NAME: (600.0, 12 * 3600.0),
    ProblemKind.RATE_LIMIT: (3600.0, 24 * 3600.0),
    ProblemKind.UNAVAILABLE: (60.0, 1800.0),
    ProblemKind.REFUSED: (3600.0, 24 * 3600.0),
    ProblemKind.HOST: (60.0, 3600.0),
}
# How long a failure delays orders for other domains. The first value applies to domains that have
# also failed, and the second to all domains.
CROSS_DOMAIN_DELAYS: Final = {
    ProblemKind.NAME: (300.0, 0.0),
    ProblemKind.RATE_LIMIT: (600.0, 600.0),
    ProblemKind.UNAVAILABLE: (60.0, 60.0),
    ProblemKind.REFUSED: (300.0, 0.0),
    ProblemKind.HOST: (0.0, 0.0),
}
CROSS_DOMAIN_DELAY_MAX_S: Final = max(max(pause) for pause in CROSS_DOMAIN_DELAYS.values())


class RequestFailure(Struct, frozen=True, kw_only=True):
    """The cause of a failed request and the command that fixes it.

    `retry_after_s` is the delay that the CA requested.
    """

    kind: ProblemKind
    reason: str
    next_step: str = ""
    retry_after_s: float = 0.0


class CertificateRequest(Struct, frozen=True, kw_only=True):
    """The latest certificate request for a domain, shared by all hosts.

    - `member_id` is the ID of the member that is ordering or that ordered last, and `hostname` is
      its name.
    - `changed_at` is the Unix time of the last change, and `retry_delay_s` is the delay before the
      next retry.
    - `is_forced` forces an order even if the current certificate is still valid.
    - `challenge_responses` maps challenge tokens to the responses that hosts must serve.
    - `expires_at` and `issuer` describe the current certificate.
    - `is_uploaded` means that an operator supplied the certificate, so no host renews it.
    - `is_for_service_domain` means that the certificate is needed only while a service uses the
      domain.
    - `ca_directory` identifies the CA that issued the current certificate, if known.
    """

    stage: Stage = Stage.WANTED
    member_id: str = ""
    hostname: str = ""
    changed_at: float = 0.0
    is_forced: bool = False
    failures: int = 0
    problem: RequestFailure | None = None
    retry_delay_s: float = 0.0
    challenge_responses: Mapping[str, str] | None = None
    expires_at: float = 0.0
    issuer: str = ""
    is_uploaded: bool = False
    is_for_service_domain: bool = False
    ca_directory: str = ""


class DomainState(Struct, frozen=True, kw_only=True):
    """One host's view of a domain.

    `age_s` is the time since the request last changed. `begins` and `ends` give the certificate's
    validity period, and are 0 if there is no certificate. If the certificate is restricted,
    `allowed_hosts` holds the only hosts that may order it.
    """

    request: CertificateRequest
    age_s: float
    begins: float = 0.0
    ends: float = 0.0
    allowed_hosts: frozenset[str] | None = None

    def select_hosts(self, hosts: Collection[str]) -> Collection[str]:
        """Return those of the hosts that may order the certificate."""
        return hosts if self.allowed_hosts is None else self.allowed_hosts.intersection(hosts)


def compute_renewal_time(valid_from: float, expires_at: float) -> float:
    """Return the time at which a third of the certificate's lifetime remains.

    That is 30 days before a 90-day certificate expires, or 2 days for a 6-day certificate.
    """
    return expires_at - (expires_at - valid_from) / 3


def seconds_since_due(domain_state: DomainState, wall_s: float) -> float:
    """Return the seconds since an order became due, negative if it is not yet due."""
    request = domain_state.request
    age_s = domain_state.age_s
    # Each stage must last for some time before another order is allowed. `eligible_s` is how long
    # ago that wait ended, and is negative until then.
    match request.stage:
        case Stage.WANTED:
            return age_s
        case Stage.ASKING:
            eligible_s = age_s - CLAIM_S
        case Stage.FAILED:
            eligible_s = age_s - request.retry_delay_s
        case Stage.DONE:
            if domain_state.ends:
                lifetime_s = domain_state.ends - domain_state.begins
                eligible_s = age_s - min(RENEWAL_MIN_INTERVAL_S, lifetime_s / 3)
            else:
                eligible_s = age_s - DELIVERY_TIMEOUT_S
    if not domain_state.ends or request.is_forced:
        return eligible_s
    # A valid certificate must also have reached its renewal time.
    return min(eligible_s, wall_s - compute_renewal_time(domain_state.begins, domain_state.ends))


def compute_own_claim_s(request: CertificateRequest) -> float:
    """Return how long this host waits before resuming its own abandoned request."""
    return min(CLAIM_S, OWN_CLAIM_S * 2.0 ** min(request.failures, 10))


def rank_hosts(
    domain: str, hosts: Collection[str], failures: int = 0, at_risk: Collection[str] = ()
) -> list[str]:
    """Return the hosts in the sequence in which they try to order a certificate.

    The sequence differs for each domain, which spreads the work. Hosts that are `at_risk` of being
    terminated are ranked last, and each failure rotates the sequence by one host.
    """
    ranked = sorted(
        hosts,
        key=lambda host: (
            host in at_risk,
            blake2b(f"{domain} {host}".encode(), digest_size=8).digest(),
        ),
    )
    first = failures % len(ranked) if ranked else 0
    return ranked[first:] + ranked[:first]


def choose_domain(
    states: Mapping[str, DomainState],
    this_member: str,
    hosts: Collection[str],
    wall_s: float,
    at_risk: Collection[str] = (),
) -> str | None:
    """Return the domain that this host should order a certificate for now, if any.

    `hosts` are the live hosts that can place orders, including this one.
    """
    recent_orders = sum(
        state.request.stage is not Stage.WANTED and state.age_s < ORDER_WINDOW_S
        for state in states.values()
    )
    if recent_orders >= ORDERS_MAX:
        return None
    delaying_retries, delaying_first_orders = _find_delaying_domains(states)
    candidates = []
    for domain, state in states.items():
        overdue_s = seconds_since_due(state, wall_s)
        is_retry = state.request.failures != 0
        delaying_domains = delaying_retries if is_retry else delaying_first_orders
        if overdue_s < 0 or any(other != domain for other in delaying_domains):
            continue
        if this_member not in (domain_hosts := state.select_hosts(hosts)):
            continue
        turn = rank_hosts(domain, domain_hosts, state.request.failures, at_risk).index(this_member)
        if overdue_s >= turn * TURN_S:
            candidates.append((is_retry, -overdue_s, domain))
    if not candidates:
        return None
    # Prefer a first attempt to a retry, and then the domain that is most overdue.
    _, _, chosen = min(candidates)
    return chosen


def _find_delaying_domains(states: Mapping[str, DomainState]) -> tuple[set[str], set[str]]:
    """Return the domains whose recent failure delays the orders of other domains.

    The first set delays the retries of failed domains, and the second delays first orders.
    """
    delaying_retries: set[str] = set()
    delaying_first_orders: set[str] = set()
    for domain, state in states.items():
        problem = state.request.problem
        if (
            state.request.stage is Stage.FAILED
            and problem
            and state.age_s < CROSS_DOMAIN_DELAY_MAX_S
        ):
            retry_pause_s, first_order_pause_s = CROSS_DOMAIN_DELAYS[problem.kind]
            if state.age_s < retry_pause_s:
                delaying_retries.add(domain)
            if state.age_s < first_order_pause_s:
                delaying_first_orders.add(domain)
    return delaying_retries, delaying_first_orders


# State transitions


def mark_claimed(
    request: CertificateRequest, this_member: str, host: str, wall_s: float
) -> CertificateRequest:
    """Return the request as claimed by this host.

    A previous claim that expired without a result counts as a failure, which passes the next turn
    to another host.
    """
    was_abandoned = request.stage is Stage.ASKING
    return replace(
        request,
        stage=Stage.ASKING,
        member_id=this_member,
        hostname=host,
        changed_at=wall_s,
        failures=request.failures + 1 if was_abandoned else request.failures,
        challenge_responses=None,
    )


def mark_failed(
    request: CertificateRequest, problem: RequestFailure, wall_s: float, jitter: float
) -> CertificateRequest:
    """Return the request as failed. `jitter` is a random number in [0, 1)."""
    failures = request.failures + 1
    first_s, longest_s = RETRY_DELAYS[problem.kind]
    wait_s = max(
        compute_backoff_s(failures, first_s, longest_s, jitter),
        min(problem.retry_after_s, RETRY_AFTER_MAX_S),
    )
    return replace(
        request,
        stage=Stage.FAILED,
        changed_at=wall_s,
        failures=failures,
        problem=problem,
        retry_delay_s=wait_s,
        challenge_responses=None,
    )


def mark_done(
    request: CertificateRequest,
    wall_s: float,
    expires_at: float = 0.0,
    issuer: str = "",
    directory: str = "",
) -> CertificateRequest:
    return CertificateRequest(
        stage=Stage.DONE,
        member_id=request.member_id,
        hostname=request.hostname,
        changed_at=wall_s,
        expires_at=expires_at,
        issuer=issuer,
        is_for_service_domain=request.is_for_service_domain,
        ca_directory=directory,
    )


def mark_pending(previous: CertificateRequest | None, wall_s: float) -> CertificateRequest:
    """Return a request that forces an order even if the certificate is still valid."""
    return replace(
        previous or CertificateRequest(),
        stage=Stage.WANTED,
        changed_at=wall_s,
        is_forced=previous is not None,
        challenge_responses=None,
        is_uploaded=False,
    )


def rate_limit_remaining_s(domain_state: DomainState) -> float:
    """Return the seconds until the CA's rate limit expires, or 0 if none applies."""
    request = domain_state.request
    problem = request.problem if request.stage is Stage.FAILED else None
    if problem is None or problem.kind is not ProblemKind.RATE_LIMIT:
        return 0.0
    return max(0.0, request.retry_delay_s - domain_state.age_s)
