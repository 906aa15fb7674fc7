"""Simulate several hosts that order and renew TLS certificates, in virtual time.

The scheduling decisions come from the production code. The ring (the cluster of hosts) and the
certificate authority (CA) are simulated.

Each host has its own copy of the records. Connected hosts merge their copies at each step: the
higher revision wins, and the content breaks ties. The CA enforces Let's Encrypt's rate limits.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from random import Random

from supervisor.certificates.core import schedule
from supervisor.certificates.core.schedule import (
    CertificateRequest,
    DomainState,
    ProblemKind,
    RequestFailure,
    Stage,
)

STEP_S, PAUSED_S = 5.0, 100.0
HOUR, DAY = 3600.0, 86_400.0
START = 1_000 * DAY
CERTIFICATE_S = 90 * DAY


@dataclass(frozen=True)
class Document:
    """One host's copy of the replicated certificate request for a domain."""

    revision: int
    request: CertificateRequest
    received_at: float

    def supersedes(self, other: Document) -> bool:
        """Return whether this copy wins over the other one in a merge."""
        if self.revision != other.revision or self.request is other.request:
            return self.revision > other.revision
        return repr(self.request) > repr(other.request)


@dataclass(frozen=True)
class Order:
    """An order in progress. `claim` is the record with which the host reserved the domain."""

    name: str
    claim: CertificateRequest
    claimed_at: float


@dataclass
class Host:
    name: str
    alive: bool = True
    partition: int = 0  # Hosts in the same network partition can reach each other.
    clock_skew_s: float = 0.0
    documents: dict[str, Document] = field(default_factory=dict)
    # The revision and the issue time of each domain's certificate.
    certificates: dict[str, tuple[int, float]] = field(default_factory=dict)
    order: Order | None = None


@dataclass
class CertificateAuthority:
    """A rate-limited CA. Validation fails for the `invalid_domains`."""

    invalid_domains: set[str] = field(default_factory=set)
    is_down: bool = False
    orders: list[tuple[float, str]] = field(default_factory=list)
    failures: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    issued: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    rate_limited: int = 0  # The number of orders that exceeded a rate limit.

    def order_certificate(self, name: str, now: float) -> RequestFailure | None:
        """Issue a certificate and return None, or return the reason for the failure."""
        if self.is_down:
            return RequestFailure(kind=ProblemKind.UNAVAILABLE, reason="no answer")
        limits = (
            ([at for at, _ in self.orders], 300, 3 * HOUR),
            (self.failures[name], 5, HOUR),
            (self.issued[name], 5, 7 * DAY),
        )
        for times, limit, within_s in limits:
            recent = [at for at in times if now - at < within_s]
            if len(recent) >= limit:
                self.rate_limited += 1
                return RequestFailure(
                    kind=ProblemKind.RATE_LIMIT,
                    reason="too many",
                    retry_after_s=recent[0] + within_s - now,
                )
        self.orders.append((now, name))
        if name in self.invalid_domains:
            self.failures[name].append(now)
            return RequestFailure(kind=ProblemKind.NAME, reason="another server answers")
        self.issued[name].append(now)
        return None


class World:
    """The hosts, the CA and the virtual clock."""

    def __init__(self, hosts: int, names: Iterable[str], seed: int = 0) -> None:
        self.now = START
        self.hosts = [Host(f"{number:02x}" * 4) for number in range(1, hosts + 1)]
        self.authority = CertificateAuthority()
        self.rng = Random(seed)
        for name in names:
            self.hosts[0].documents[name] = Document(1, CertificateRequest(changed_at=START), START)

    # --- The ring

    def gossip(self) -> None:
        """Merge the records of all hosts that can reach each other."""
        for sender in self.hosts:
            for receiver in self.hosts:
                if (
                    sender is not receiver
                    and sender.alive
                    and receiver.alive
                    and sender.partition == receiver.partition
                ):
                    for name, document in sender.documents.items():
                        if name not in receiver.documents or document.supersedes(
                            receiver.documents[name]
                        ):
                            receiver.documents[name] = replace(document, received_at=self.now)
                    for name, certificate in sender.certificates.items():
                        receiver.certificates[name] = max(
                            receiver.certificates.get(name, (0, 0.0)), certificate
                        )

    def put(self, host: Host, name: str, request: CertificateRequest) -> None:
        host.documents[name] = Document(host.documents[name].revision + 1, request, self.now)

    # --- The hosts

    def get_domain_states(self, host: Host) -> dict[str, DomainState]:
        states = {}
        for name, document in host.documents.items():
            _, issued_at = host.certificates.get(name, (0, 0.0))
            expires_at = issued_at + CERTIFICATE_S if issued_at else 0.0
            states[name] = DomainState(
                request=document.request,
                age_s=self.now - document.received_at,
                begins=issued_at,
                ends=expires_at,
            )
        return states

    def advance_order(self, host: Host) -> None:
        """Take the next step: claim a domain, wait for the claim to spread, or place the order."""
        wall_s, order = self.now + host.clock_skew_s, host.order
        if order is None:
            living = [
                peer.name for peer in self.hosts if peer.alive and peer.partition == host.partition
            ]
            name = schedule.choose_domain(self.get_domain_states(host), host.name, living, wall_s)
            if name is not None:
                claim = schedule.mark_claimed(
                    host.documents[name].request, host.name, host.name, wall_s
                )
                self.put(host, name, claim)
                host.order = Order(name, claim, self.now)
        elif host.documents[order.name].request != order.claim:
            host.order = None  # Another host was faster.
        elif self.now - order.claimed_at >= 4 * STEP_S:
            host.order = None
            problem = self.authority.order_certificate(order.name, self.now)
            if problem is None:
                revision, _ = host.certificates.get(order.name, (0, 0.0))
                host.certificates[order.name] = revision + 1, self.now
                self.put(host, order.name, schedule.mark_done(order.claim, wall_s))
            else:
                self.put(
                    host,
                    order.name,
                    schedule.mark_failed(order.claim, problem, wall_s, self.rng.random()),
                )

    def stop(self, host: Host) -> None:
        host.alive, host.order = False, None

    # --- Time

    def run(self, seconds: float) -> None:
        """Advance the clock, skipping the periods in which no certificate is due."""
        deadline = self.now + seconds
        while self.now < deadline:
            self.gossip()
            for host in self.hosts:
                if host.alive:
                    self.advance_order(host)
            self.now = min(deadline, self.now + max(STEP_S, self._seconds_until_due()))

    def _seconds_until_due(self) -> float:
        living = [host for host in self.hosts if host.alive]
        if any(host.order is not None for host in living):
            return 0.0
        due = max(
            schedule.seconds_since_due(state, self.now + host.clock_skew_s)
            for host in living
            for state in self.get_domain_states(host).values()
        )
        # A domain that is long overdue is paused because other domains failed, so poll slowly.
        return -due if due < 0 else 2 * STEP_S if due < PAUSED_S else PAUSED_S

    def has_valid_certificate(self, host: Host, name: str) -> bool:
        _, issued_at = host.certificates.get(name, (0, 0.0))
        return issued_at <= self.now < issued_at + CERTIFICATE_S

    @property
    def live_hosts(self) -> list[Host]:
        return [host for host in self.hosts if host.alive]

    def count_orders(self, name: str) -> int:
        return sum(domain == name for _, domain in self.authority.orders)


def get_stage(host: Host, name: str) -> Stage:
    return host.documents[name].request.stage
