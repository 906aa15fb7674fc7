"""Messages about the members, records and snapshots of a ring.

Members replicate records, which are facts (written by a member about itself) or documents (written
by any member). An `omitted_count` or `left_out` field is the number of rows that were omitted from
a long list.
"""

from typing import Literal

from msgspec import UNSET, Struct, UnsetType, field

from supervisor.base.control.messages import Duration, OperatorRole, Request


class MemberRow(Struct, kw_only=True):
    name: str
    member: str  # The member's id, in hexadecimal.
    health: str  # One of alive, suspect, dead and departed.
    since: str
    for_s: float  # The time for which the member has had this health.
    address: str
    because: str  # The reason for the last change of health.
    accused_by: list[str]  # The members that suspect this one of having failed.
    generation: int  # The number of times that the member's supervisor has started.
    incarnation: int  # The number of refutations and address changes in this generation.
    me: bool  # Whether this is the responding host.


class MemberList(Struct):
    rows: list[MemberRow]
    omitted_count: int = field(name="left_out", default=0)


class ListMembers(Request[MemberList], tag="ring members"):
    required_role = OperatorRole.VIEW


class RecordRow(Struct, kw_only=True):
    key: str
    version: str
    author: str
    size: int
    digest: str
    body: object = UNSET


class RecordList(Struct):
    rows: list[RecordRow]
    omitted_count: int = field(name="left_out", default=0)


class ListRecords(Request[RecordList], tag="ring records"):
    required_role = OperatorRole.VIEW
    prefix: str
    reveal: bool = False


class DiscoveryStatus(Struct):
    source: str
    error: str | None = field(name="trouble")  # The source's current error.
    addresses: list[str]


class DroppedPackets(Struct, kw_only=True):
    reason: str  # The name of the counter.
    count: int
    cause: str | None
    next: str | None


class RecordCounts(Struct, kw_only=True):
    """The size of a ring's records. Only `/v1/ring` includes the rows."""

    documents: int
    facts: int
    withdrawn: int
    bytes: int
    rows: list[RecordRow] | UnsetType = UNSET
    left_out: int | UnsetType = UNSET


class LimitWarning(Struct):
    """A warning about a size limit: the condition, its consequence and a suggested command."""

    condition: str = field(name="what")
    consequence: str = field(name="why")
    next: str


class RingStatus(Struct, kw_only=True):
    """One member's view of its ring. Only `/v1/ring` includes `members`, and it omits `limits`."""

    member: str
    name: str
    address: str
    advertised: str
    generation: int
    incarnation: int
    ring: str | None
    ring_id: str
    encrypted: bool
    key: str | None
    other_keys: list[str]
    # The reason why this host is no longer in the ring.
    departure_reason: str | None = field(name="departed")
    # An explanation and advice if this host cannot reach any peer.
    isolation_reason: str | None = field(name="alone")
    health_score: int = field(name="score")  # The local health score, where 0 means healthy.
    counts: dict[str, int]  # The number of members by health.
    unreachable_members: list[MemberRow] = field(name="away")  # The members that are not alive.
    discovery: list[DiscoveryStatus]
    # The packets that were rejected, by reason.
    rejected_packets: list[DroppedPackets] = field(name="refused")
    network_errors: list[DroppedPackets] = field(name="network")  # The network errors, by reason.
    uptime_s: float = field(name="up_s")
    records: RecordCounts
    counters: dict[str, int]
    limits: list[LimitWarning] | UnsetType = UNSET
    conflicts: list[str] = []  # A description of each open conflict.
    members: list[MemberRow] | UnsetType = UNSET


class GetRingStatus(Request[RingStatus], tag="ring status"):
    required_role = OperatorRole.VIEW


class CandidateRow(Struct, kw_only=True):
    candidate: str
    address: str | None
    accepted: bool
    reason: str = field(name="because")


class SourceCandidates(Struct):
    source: str
    error: str | None = field(name="trouble")  # The source's current error.
    candidates: list[CandidateRow]


class DiscoveryReport(Struct):
    sources: list[SourceCandidates]


class ExplainDiscovery(Request[DiscoveryReport], tag="ring explain"):
    required_role = OperatorRole.VIEW


class RingJoined(Struct, kw_only=True):
    ring: str | None
    contacted_ids: list[str] = field(name="met")  # The IDs of the members that were contacted.
    alive: int  # The number of live members, including this host.


class JoinRing(Request[RingJoined], tag="ring join"):
    required_role = OperatorRole.ADMINISTER
    addresses: list[str] = []
    wait_s: Duration | None = None


class MemberDeparted(Struct, kw_only=True):
    member: str
    name: str
    ring: str | None


class DepartRing(Request[MemberDeparted], tag="ring depart"):
    required_role = OperatorRole.ADMINISTER
    member: str = ""  # The default is the supervisor's own host.
    reason: str = field(name="why", default="")


class ConflictRow(Struct, kw_only=True):
    """A change that lost to a concurrent one."""

    id: str
    document: str
    change: str  # Either write or deletion.
    version: int
    host: str  # The host that wrote the displaced version.
    keys: list[str]  # The parts of the document that are affected, if they are known.
    can_apply: bool  # Whether `--keep displaced` is possible.
    values: str | UnsetType = UNSET  # The displaced configuration values, as TOML.


class ListConflicts(Request[list[ConflictRow]], tag="ring conflicts"):
    required_role = OperatorRole.VIEW
    reveal: bool = False


class ResolveConflict(Request[ConflictRow], tag="ring resolve"):
    required_role = OperatorRole.ADMINISTER
    id: str
    keep: Literal["current", "displaced"]
