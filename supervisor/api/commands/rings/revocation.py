"""Make the revocation of tokens final, and wait for the other members to confirm it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from steadlib.listing import summarize_names
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control import progress
from supervisor.base.control.client import ProgressCallback
from supervisor.gossip.concurrency import tables
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.ring.keyfiles import read_key_document
from supervisor.ring.revocations import is_revoked, list_unconfirmed_members, read_revocations

CONFIRMATION_WAIT_S: Final = 10.0  # Two rounds of gossip normally take less than a second.
SYNC_S: Final = 1.0
SYNCS_MAX: Final = 4  # The number of members that are asked in each interval.


async def record_revocation(host: Host, key: str, token_ids: Iterable[object]) -> None:
    """Record that tokens must never return to the document `key`."""
    await host.ring.add_rows(tables.REVOKED_KEY, tables.build_revocations(key, token_ids))


def was_revoked(host: Host, key: str, token_id: object) -> bool:
    return is_revoked(read_revocations(host.records), key, token_id)


async def wait_for_members(
    host: Host, list_pending: Callable[[], Sequence[MemberId]], timeout_s: float
) -> None:
    """Wait until no member is pending.

    When all members confirm at once, gossip drops some confirmations, so those are fetched.
    """
    deadline = clock.now() + timeout_s
    while (remaining_s := deadline - clock.now()) > 0:
        if await host.changed.wait_until(lambda: not list_pending(), min(remaining_s, SYNC_S)):
            return
        pending = list_pending()
        host.ring.sync_with(host.random_source.sample(pending, min(len(pending), SYNCS_MAX)))


def list_unreached_peers(host: Host) -> list[str]:
    """Return the former peers of a host that has reached no member since it started.

    Such a peer is not in the member table, so only an expulsion can remove it.
    """
    ring = host.ring
    if ring.has_seen_member or ring.departure_reason:
        return []
    names = {member_id(peer.public_key): peer.name for peer in ring.saved_announcements}
    if (keys := read_key_document(host.records)) is not None:
        readmitted = ring.absent_members.select_eligible(keys)
        for member in set(keys.expelled).difference(readmitted):
            names.pop(member, None)
    return [f"{name} ({member.hex()[:8]})" for member, name in names.items()]


async def wait_for_former_peers(host: Host) -> None:
    """Give a host that has just started the time to reach its ring."""
    await host.changed.wait_until(lambda: not list_unreached_peers(host), CONFIRMATION_WAIT_S)


async def wait_for_confirmations(host: Host, say: ProgressCallback) -> list[str]:
    """Wait until the reachable members have all revocations, and return those that do not."""

    def list_unconfirmed() -> list[RingMember]:
        return list_unconfirmed_members(host.records, host.ring.members)

    def list_pending() -> list[MemberId]:
        return [member.id for member in list_unconfirmed() if member.health is MemberHealth.ALIVE]

    await wait_for_former_peers(host)
    await wait_for_members(host, list_pending, CONFIRMATION_WAIT_S)
    names = sorted(member.display_name for member in list_unconfirmed())
    names += sorted(list_unreached_peers(host))
    if names:  # Older clients and the dashboard's sign-out show only this warning.
        say(
            progress.warning(
                f"{summarize_names(names)} did not confirm the revocation; "
                "it takes effect there once the ring reaches them"
            )
        )
    return names
