"""Count the members that have acknowledged a configuration, a file or a secret.

A configuration's version is the revision of the ring record that stores it, so both words mean the
same number here.

Only members on reachable hosts are waited for. A member is `accepted` if the version is valid for
its schema and templates, and `rendered` if it is running with that version. A member that failed is
listed with the reason. A member that reports a newer version does not count as having accepted this
one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from enum import Enum, auto
from typing import Final

from msgspec import Struct, field

from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import GroupMember, UpdateOutcome


class MemberOutcome(Enum):
    APPLIED = auto()
    DEFERRED = auto()  # The change takes effect at the member's next start.
    FAILED = auto()
    SUPERSEDED = auto()
    PENDING = auto()
    UNREACHABLE = auto()


MemberReport = tuple[MemberOutcome, str]  # An outcome, and the reason if it is a failure.
OUTCOMES: Final = {
    UpdateOutcome.PENDING: MemberOutcome.PENDING,
    UpdateOutcome.ACCEPTED: MemberOutcome.DEFERRED,
    UpdateOutcome.RENDERED: MemberOutcome.APPLIED,
    UpdateOutcome.FAILED: MemberOutcome.FAILED,
}


class Tally(Struct, frozen=True, kw_only=True):
    """Member names grouped by outcome.

    `failed` holds (name, reason) pairs. The `superseded` members report a newer version, and the
    `pending` members have not reported an outcome yet.
    """

    accepted: tuple[str, ...] = ()
    rendered: tuple[str, ...] = ()
    failed: tuple[tuple[str, str], ...] = ()
    superseded: tuple[str, ...] = ()
    pending: tuple[str, ...] = field(name="silent", default=())
    unreachable: tuple[str, ...] = ()

    @property
    def is_complete(self) -> bool:
        """Whether every member has reported an outcome."""
        return not self.pending

    @property
    def host_count(self) -> int:
        return sum(map(len, (self.accepted, self.failed, self.superseded, self.pending)))

    def __str__(self) -> str:
        parts = [f"applied on {len(self.rendered)} of {self.host_count} hosts"]
        if deferred := [name for name in self.accepted if name not in self.rendered]:
            parts.append(f"takes effect at the next start on {', '.join(deferred)}")
        parts += [f"failed on {name}: {reason}" for name, reason in self.failed]
        if self.superseded:
            parts.append(f"a newer version is applied on {', '.join(self.superseded)}")
        if self.pending:
            parts.append(f"waiting for {', '.join(self.pending)} to acknowledge")
        return "; ".join(parts)


def tally_acknowledgements(members: Iterable[GroupMember], revision: int) -> Tally:
    """Tally the outcomes that a group's members report for a configuration revision."""

    def read_report(member: GroupMember) -> MemberReport:
        report = member.config_report
        if report.revision == revision:
            return OUTCOMES[report.outcome], report.failure_reason
        return MemberOutcome.PENDING if report.revision < revision else MemberOutcome.SUPERSEDED, ""

    return tally_members(members, read_report)


def tally_members(
    members: Iterable[GroupMember], read_report: Callable[[GroupMember], MemberReport]
) -> Tally:
    """Group the members that have not left the ring by the outcome that they report."""
    present = [member for member in members if member.host_health is not MemberHealth.DEPARTED]
    rows = [
        (name, *(read_report(member) if member.is_reachable else (MemberOutcome.UNREACHABLE, "")))
        for member, name in zip(present, format_member_names(present), strict=True)
    ]

    def select(*outcomes: MemberOutcome) -> tuple[str, ...]:
        return tuple(name for name, outcome, _ in rows if outcome in outcomes)

    return Tally(
        accepted=select(MemberOutcome.APPLIED, MemberOutcome.DEFERRED),
        rendered=select(MemberOutcome.APPLIED),
        failed=tuple(
            (name, reason) for name, outcome, reason in rows if outcome is MemberOutcome.FAILED
        ),
        superseded=select(MemberOutcome.SUPERSEDED),
        pending=select(MemberOutcome.PENDING),
        unreachable=select(MemberOutcome.UNREACHABLE),
    )


def format_member_names(members: Iterable[GroupMember]) -> list[str]:
    """Return the members' host names, adding a member ID prefix to any duplicates."""
    member_list = list(members)
    name_counts = Counter(member.sys.hostname for member in member_list)
    names: list[str] = []
    for member in member_list:
        hostname = member.sys.hostname
        if name_counts[hostname] == 1:
            names.append(hostname)
        else:
            names.append(f"{hostname} ({member.sys.member_id[:8]})")
    return names
