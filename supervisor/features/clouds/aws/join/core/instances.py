"""Choose the member that polls AWS, and detect members whose instance was terminated.

Each member publishes the record `member/<id>/ec2`. It contains the member's instance ID, region and
account, and the `--join ec2:…` sources whose last API call succeeded. Only the member itself
publishes this record, so a false record cannot get any other member removed.

A member is removed if it is suspect or dead and AWS reports its instance as terminated. A member
that responds is never removed, regardless of what AWS reports. Neither is a member whose instance
is merely stopped.

AWS stops listing a terminated instance within an hour, but it also lists new instances with a
delay. An unlisted instance therefore counts as terminated only after UNLISTED_TIMEOUT_S seconds.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Annotated, Final

from msgspec import Meta, Struct, field

from steadlib.errors import InputError
from steadlib.messages import from_plain, to_plain
from steadlib.wire import decode, encode
from supervisor.gossip.messages import MemberId

# How long a member must be unreachable before its unlisted instance counts as terminated. AWS lists
# terminated instances for an hour.
UNLISTED_TIMEOUT_S: Final = 7200.0
FACT: Final = "ec2"  # The last part of the key of the record that each member publishes.
TERMINATED_STATES: Final = frozenset({"shutting-down", "terminated"})


class MemberInstance(Struct, frozen=True, kw_only=True):
    """The record that a member publishes about its EC2 instance."""

    instance: Annotated[str, Meta(pattern=r"\Ai-[0-9a-f]{1,32}\Z")]
    region: Annotated[str, Meta(pattern=r"\A[a-z0-9-]{1,32}\Z")]
    account: Annotated[str, Meta(pattern=r"\A[0-9]{12}\Z")]
    # The names of the sources that work. They are only compared, so a damaged entry is harmless.
    working_sources: tuple[object, ...] = field(name="sources", default=())
    # Whether the member's last API call about unreachable members succeeded.
    last_check_succeeded: bool = field(name="checks", default=True)

    def write(self) -> bytes:
        return encode(to_plain(self))


def decode_record(body: bytes) -> MemberInstance | None:
    """Decode a published record, or return None if it is invalid."""
    try:
        return from_plain(decode(body, thing=FACT), MemberInstance, thing=FACT)
    except InputError:
        return None


def is_designated_poller(
    this_member: MemberId, live_members: Mapping[MemberId, MemberInstance], source: str
) -> bool:
    """Return whether this member should poll a source on behalf of the others.

    The task falls to the live member with the lowest ID among those in the same region and account
    for which the source works. `this_member` must be in `live_members`.
    """
    this_instance = live_members[this_member]
    eligible = [
        member
        for member, instance in live_members.items()
        if (instance.region, instance.account) == (this_instance.region, this_instance.account)
        and source in instance.working_sources
    ]
    return this_member == min(eligible, default=this_member)


def is_designated_checker(
    this_member: MemberId, live_members: Mapping[MemberId, MemberInstance]
) -> bool:
    """Return whether this member should check the instances of unreachable members.

    The task falls to the live member with the lowest ID in the same account, preferring members
    whose last check succeeded. `this_member` must be in `live_members`.
    """
    same_account = {
        member: instance
        for member, instance in live_members.items()
        if instance.account == live_members[this_member].account
    }
    succeeding = [
        member for member, instance in same_account.items() if instance.last_check_succeeded
    ]
    return this_member == min(succeeding or same_account)


def find_terminated(
    unreachable: Iterable[tuple[MemberId, MemberInstance, float]],
    states: Mapping[str, str],
    own_id: str,
) -> dict[MemberId, str]:
    """Return the members whose instances were terminated, each mapped to the reason.

    `unreachable` lists the unreachable members with their instance and the number of seconds for
    which they have been unreachable. `states` holds the states that AWS reports for those instances
    and for this host's instance, `own_id`. If that one is missing, the credentials may belong to
    another account, so unlisted instances are not treated as terminated.
    """
    reasons = {}
    for member, record, unreachable_s in unreachable:
        state = states.get(record.instance)
        if state in TERMINATED_STATES:
            reasons[member] = f"its instance {record.instance} was terminated"
        elif state is None and own_id in states and unreachable_s >= UNLISTED_TIMEOUT_S:
            reasons[member] = f"AWS no longer lists its instance {record.instance}"
    return reasons
