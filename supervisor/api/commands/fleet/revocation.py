"""Make the revocation of tokens final, and wait for the other members to confirm it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from supervisor.api.host import Host
from supervisor.base.control import progress
from supervisor.base.control.client import ProgressCallback
from supervisor.base.text import summarize_names
from supervisor.gossip.concurrency import tables
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.facts import INTEGRITY_FEATURE
from supervisor.ring.revocations import list_unconfirmed_members

CONFIRMATION_WAIT_S: Final = 10.0  # Two rounds of gossip normally take less than a second.


async def record_revocation(host: Host, key: str, token_ids: Iterable[object]) -> None:
    """Record that tokens must never return to the document `key`."""
    await host.ring.add_rows(tables.REVOKED_KEY, tables.build_revocations(key, token_ids))


async def wait_for_confirmations(host: Host, say: ProgressCallback) -> list[str]:
    """Wait until the reachable members have all revocations, and return those that do not."""

    def can_confirm(member: RingMember) -> bool:
        version = host.rollouts.get_supervisor_version(member.id)
        is_supported = version is None or INTEGRITY_FEATURE in version.supported_features
        return member.health is MemberHealth.ALIVE and is_supported

    def list_unconfirmed() -> list[RingMember]:
        return list_unconfirmed_members(host.records, host.ring.members)

    await host.changed.wait_until(
        lambda: not any(map(can_confirm, list_unconfirmed())), CONFIRMATION_WAIT_S
    )
    names = sorted(member.display_name for member in list_unconfirmed())
    if names:
        say(
            progress.warning(
                f"{summarize_names(names)} did not confirm the revocation, because of an outage or "
                "an older version of Stead; it takes effect there once the ring reaches them"
            )
        )
    return names
