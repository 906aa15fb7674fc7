"""Several hosts that ask for certificates in virtual time: the decisions are the product's, the
ring and the authority are simulated.

Each host has its own copy of the records. Hosts that reach each other compare theirs at each step:
the greater revision wins, ties are decided by content. The authority has the limits of Let's
Encrypt, and refuses what exceeds them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from random import Random

from supervisor.cluster.certificates.core import schedule
from supervisor.cluster.certificates.core.schedule import (
    CertificateRequest,
    DomainState,
    Problem,
    ProblemKind,
    Stage,
)

STEP_S, PAUSED_S = 5.0, 100.0
HOUR, DAY = 3600.0, 86_400.0
START = 1_000 * DAY
CERTIFICATE_S = 90 * DAY


@dataclass(frozen=True)
class Document:
    """`seen`: when this host got it."""

    revision: int
    request: CertificateRequest
    seen: float

    def follows(self, other: Document) -> bool:
        """Whether the ring replaces the other one by this one."""
        if self.revision != other.revision or self.request is other.request:
            return self.revision > other.revision
        return repr(self.request) > repr(other.request)


@dataclass(frozen=True)
class Order:
    """`checks`: since when the authority has been asked to look."""

    name: str
    claim: CertificateRequest
    since: float


@dataclass
class Host:
    name: str
    alive: bool = True
    part: int = 0  # hosts of one part of the network reach each other
    clock_s: float = 0.0  # by which its clock is wrong
    documents: dict[str, Document] = field(default_factory=dict)
    certificates: dict[str, tuple[int, float]] = field(default_factory=dict)  # revision and begin
    order: Order | None = None


@dataclass
class Authority:
    """`wrong`: names that do not lead to the hosts."""

    wrong: set[str] = field(default_factory=set)
    away: bool = False
    orders: list[tuple[float, str]] = field(default_factory=list)
    failures: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    issued: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    refused: int = 0  # requests over a limit

    def ask(self, name: str, now: float) -> Problem | None:
        """None: it issues a certificate."""
        if self.away:
            return Problem(kind=ProblemKind.UNAVAILABLE, reason="no answer")
        limits = (
            ([at for at, _ in self.orders], 300, 3 * HOUR),
            (self.failures[name], 5, HOUR),
            (self.issued[name], 5, 7 * DAY),
        )
        for times, most, within_s in limits:
            recent = [at for at in times if now - at < within_s]
            if len(recent) >= most:
                self.refused += 1
                return Problem(
                    kind=ProblemKind.RATE_LIMIT,
                    reason="too many",
                    retry_after_s=recent[0] + within_s - now,
                )
        self.orders.append((now, name))
        if name in self.wrong:
            self.failures[name].append(now)
            return Problem(kind=ProblemKind.NAME, reason="another server answers")
        self.issued[name].append(now)
        return None


class World:
    def __init__(self, hosts: int, names: Iterable[str], seed: int = 0) -> None:
        self.now = START
        self.hosts = [Host(f"{number:02x}" * 4) for number in range(1, hosts + 1)]
        self.authority = Authority()
        self.chance = Random(seed)
        for name in names:
            self.hosts[0].documents[name] = Document(1, CertificateRequest(changed_at=START), START)

    # --- the ring

    def gossip(self) -> None:
        for one in self.hosts:
            for other in self.hosts:
                if one is not other and one.alive and other.alive and one.part == other.part:
                    for name, document in one.documents.items():
                        if name not in other.documents or document.follows(other.documents[name]):
                            other.documents[name] = replace(document, seen=self.now)
                    for name, certificate in one.certificates.items():
                        other.certificates[name] = max(
                            other.certificates.get(name, (0, 0.0)), certificate
                        )

    def put(self, host: Host, name: str, request: CertificateRequest) -> None:
        host.documents[name] = Document(host.documents[name].revision + 1, request, self.now)

    # --- the hosts

    def standings(self, host: Host) -> dict[str, DomainState]:
        found = {}
        for name, document in host.documents.items():
            _, begins = host.certificates.get(name, (0, 0.0))
            ends = begins + CERTIFICATE_S if begins else 0.0
            found[name] = DomainState(
                request=document.request, age_s=self.now - document.seen, begins=begins, ends=ends
            )
        return found

    def work(self, host: Host) -> None:
        """A claim, a moment until the others know it, the request, and its result."""
        wall_s, order = self.now + host.clock_s, host.order
        if order is None:
            living = [each.name for each in self.hosts if each.alive and each.part == host.part]
            name = schedule.choose_domain(self.standings(host), host.name, living, wall_s)
            if name is not None:
                claim = schedule.mark_claimed(
                    host.documents[name].request, host.name, host.name, wall_s
                )
                self.put(host, name, claim)
                host.order = Order(name, claim, self.now)
        elif host.documents[order.name].request != order.claim:
            host.order = None  # another host was faster
        elif self.now - order.since >= 4 * STEP_S:
            host.order = None
            problem = self.authority.ask(order.name, self.now)
            if problem is None:
                revision, _ = host.certificates.get(order.name, (0, 0.0))
                host.certificates[order.name] = revision + 1, self.now
                self.put(host, order.name, schedule.mark_done(order.claim, wall_s))
            else:
                self.put(
                    host,
                    order.name,
                    schedule.mark_failed(order.claim, problem, wall_s, self.chance.random()),
                )

    def stop(self, host: Host) -> None:
        host.alive, host.order = False, None

    # --- time

    def run(self, seconds: float) -> None:
        """Short steps while something happens, and jumps while nothing does."""
        until = self.now + seconds
        while self.now < until:
            self.gossip()
            for host in self.hosts:
                if host.alive:
                    self.work(host)
            self.now = min(until, self.now + max(STEP_S, self._idle_s()))

    def _idle_s(self) -> float:
        living = [host for host in self.hosts if host.alive]
        if any(host.order is not None for host in living):
            return 0.0
        due = max(
            schedule.seconds_since_due(each, self.now + host.clock_s)
            for host in living
            for each in self.standings(host).values()
        )
        # for long: failures of other names keep it waiting
        return -due if due < 0 else 2 * STEP_S if due < PAUSED_S else PAUSED_S

    def valid(self, host: Host, name: str) -> bool:
        _, begins = host.certificates.get(name, (0, 0.0))
        return begins <= self.now < begins + CERTIFICATE_S

    @property
    def living(self) -> list[Host]:
        return [host for host in self.hosts if host.alive]

    def requests(self, name: str) -> int:
        return sum(each == name for _, each in self.authority.orders)


def stage_of(host: Host, name: str) -> Stage:
    return host.documents[name].request.stage
