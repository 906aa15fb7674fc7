"""Summarize the ring's service groups and rank them by their need for attention.

This module uses only what this host knows about the ring.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import Struct

from hart.ident import Ident
from steadlib.errors import InputError
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.health.summaries.hosts_overview import ServiceLine, get_status_level
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.config import ConfigDocument
from supervisor.model.messages.deploy import MemberProgress, RolloutSummary
from supervisor.model.service_level import StatusLevel

# The statuses of rollouts that have not finished. The stopped ones wait for an operator.
STOPPED_ROLLOUTS: Final = frozenset({"halted", "paused"})
UNFINISHED_ROLLOUTS: Final = frozenset(
    {"preparing", "rolling", "turning back", "updating", *STOPPED_ROLLOUTS}
)


class PendingRelease(Struct, frozen=True):
    """A release in a channel that is waiting for an operator's approval.

    `member_id` identifies the host that follows the channel.
    """

    release: str
    channel: str
    member_id: str


class GroupLine(Struct, frozen=True, kw_only=True):
    """A service group's row in the overview.

    `status` is the summary shown by `rollout status`. `members` contains all known members.
    `pending_release` is the release that is waiting for approval, if any.
    """

    status: RolloutSummary
    level: StatusLevel
    members: Sequence[GroupMember]
    pending_release: PendingRelease | None

    @property
    def name(self) -> str:
        return self.status.group

    @property
    def releases(self) -> list[tuple[str, int]]:
        """The releases that reachable members run, each with its number of members."""
        counts = Counter(str(member.pkg) for member in self.members if member.is_reachable)
        return [
            (shorten_release(release, self.name), count) for release, count in counts.most_common()
        ]

    @property
    def is_rolling_out(self) -> bool:
        return self.status.result in UNFINISHED_ROLLOUTS


def find_pending_release(
    members: Iterable[GroupMember], rollout: Rollout | None
) -> PendingRelease | None:
    """Return the release in the group's channel that is awaiting approval, if any.

    Return None during a rollout, or if the release has already been deployed or has failed in this
    group.
    """
    for member in members:
        # `channel_head` is the latest release in the member's channel.
        reports_head = member.channel_head and member.is_reachable and member.update_blocked_reason
        if not reports_head or member.policy is None or not member.policy.approve:
            continue
        if rollout is not None and (
            rollout.open
            or str(rollout.desired.release) == member.channel_head
            or _is_quarantined(rollout, member.channel_head)
        ):
            return None
        return PendingRelease(member.channel_head, member.followed_channel, member.sys.member_id)
    return None


def _is_quarantined(rollout: Rollout, release: str) -> bool:
    try:
        return rollout.find_quarantine_entry(Ident.parse_full(release)) is not None
    except InputError:
        return True


def build_group_line(
    status: RolloutSummary, members: Sequence[GroupMember], rollout: Rollout | None
) -> GroupLine:
    """Build a group's row from its status, all its known members and its latest rollout."""
    level = min(map(get_status_level, members), default=StatusLevel.STOPPED)  # The worst level.
    pending_release = find_pending_release(members, rollout)
    is_changing = pending_release is not None or status.result in UNFINISHED_ROLLOUTS
    if level > StatusLevel.PENDING and is_changing:
        level = StatusLevel.PENDING
    if status.result == "halted":
        level = StatusLevel.FAILED
    return GroupLine(status=status, level=level, members=members, pending_release=pending_release)


def build_member_row(member: GroupMember) -> MemberProgress:
    """Describe a member's current state in the format used for rollout progress."""
    return MemberProgress(
        host=member.sys.hostname,
        member=member.sys.member_id,
        step=ServiceLine(member=member, level=get_status_level(member)).state,
        running_description=shorten_release(str(member.pkg), str(member.group)),
        is_serving=member.serving if member.is_reachable else None,
        reachability="yes" if member.is_reachable else member.host_health.name.lower(),
        reason=member.failure.reason if member.failure is not None and member.is_reachable else "",
    )


class ChangeLine(Struct, frozen=True, kw_only=True):
    """A row in the list of recent changes.

    `description` names the release or configuration version, `by` is its author, and `at` is a Unix
    timestamp. `result` is the outcome of the rollout, or empty if there was no rollout.
    """

    group: str
    description: str
    by: str
    at: float
    result: str = ""


def build_change_lines(
    group: str, rollout: Rollout | None, config: ConfigDocument | None
) -> list[ChangeLine]:
    """Return the rows for a group's most recent changes.

    These are the latest rollout if it has finished, and the configuration if it was applied without
    a rollout.
    """
    lines = []
    if rollout is not None and not rollout.open:
        target = shorten_release(str(rollout.target), group)
        lines.append(
            ChangeLine(
                group=group,
                description=target,
                by=rollout.author,
                at=rollout.ended_at or rollout.proposed_at,
                result=str(rollout.result),
            )
        )
    if config is not None and not config.uses_rollout:
        lines.append(
            ChangeLine(
                group=group,
                description=f"configuration {config.version}",
                by=config.author,
                at=config.applied_at,
            )
        )
    return lines


def shorten_release(release: str, group: str) -> str:
    """Shorten a release to the form `1.0/20260101000000` if the group implies its name."""
    parts = release.split("/")
    if len(parts) != 4:
        return release
    _origin, name, version, timestamp = parts
    service_name = group.partition(".")[0]
    return f"{version}/{timestamp}" if name == service_name else release
