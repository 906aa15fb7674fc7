"""Rollout requests that are queued while a group is rolling back.

The rollback finishes first, and the request then starts from the last good state.

    ring/next/<service.group>    {group, id, target, by, why, at, policy, urgent, despite}

- A group has at most one queued request. A later request is merged into it, just as a later
  proposal is merged into a rollout, and the ID stays the same.
- The request is stored in the ring, so it outlives the host that wrote it. That host normally
  starts it. Otherwise, another host does after a delay.
- `id` becomes the rollout's ID. Two hosts that start the request therefore write the same rollout,
  and the request's record can be deleted at any time afterwards.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.errors import InputError
from steadlib.limits import GROUP_AUTHOR_MAX, RING_CONFIG_MAX, ROLLOUT_ID_MAX, ROLLOUT_REASON_MAX
from steadlib.wire import decode_map, encode
from supervisor.base.text import coerce_timestamp, one_line
from supervisor.cluster.rollout.core.target import ANY_STATE, RolloutTarget, encode_hashes
from supervisor.gossip.messages import MemberId, Record
from supervisor.gossip.record_types import classify_key
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.spec.update_policy import Policy

# How long each host has to start a queued request before the next host tries. This is long enough
# for its record to arrive.
TAKEOVER_DELAY_S: Final = 5.0
KEY_PREFIX: Final = "ring/next/"


class QueuedRequest(Struct, frozen=True, kw_only=True):
    """A queued rollout request.

    Values that `target` does not specify stay unchanged. If `policy` is None, the group's policy
    applies.
    """

    group: ServiceGroup
    id: str
    target: RolloutTarget = ANY_STATE
    author: str = ""
    reason: str = ""
    requested_at: float = 0.0  # A Unix time.
    policy: Policy | None = None
    urgent: bool = False
    despite_quarantine: bool = False  # Whether to accept a quarantined release.

    def merged_with(self, earlier: QueuedRequest | None) -> QueuedRequest:
        """Return this request merged with an earlier one."""
        if earlier is None:
            return self
        return replace(
            self,
            id=earlier.id,
            target=self.target.with_defaults(earlier.target),
            policy=self.policy or earlier.policy,
            urgent=self.urgent or earlier.urgent,
            despite_quarantine=self.despite_quarantine or earlier.despite_quarantine,
        )

    def body(self) -> bytes:
        value: dict[str, object] = {
            "group": str(self.group),
            "id": self.id,
            "target": self.target.to_wire(),
            **encode_hashes(target=self.target),
            "by": one_line(self.author, GROUP_AUTHOR_MAX),
            "why": one_line(self.reason, ROLLOUT_REASON_MAX),
            "at": self.requested_at,
            "urgent": self.urgent,
            "despite": self.despite_quarantine,
        }
        if self.policy is not None:
            value["policy"] = self.policy.to_wire()
        return encode(value)


def key_of(group: ServiceGroup) -> str:
    """Return the record key, hashing a group name that is too long for the ring."""
    key = f"{KEY_PREFIX}{group}"
    if classify_key(key) is not None:
        return key
    return KEY_PREFIX + hashlib.blake2b(str(group).encode(), digest_size=16).hexdigest()


def read(record: Record | None) -> QueuedRequest | None:
    """Decode a queued request, or return None if the record is missing or invalid."""
    if record is None or record.body is None:
        return None
    try:
        fields = decode_map(record.body, subject=record.key, limit=RING_CONFIG_MAX)
        target = RolloutTarget.from_wire(
            fields.get("target"), record.key, fields.get("target_hash")
        )
        policy = Policy.from_wire(fields["policy"], record.key) if "policy" in fields else None
        group = ServiceGroup.parse(str(fields.get("group")))
    except InputError:
        return None
    request_id = fields.get("id")
    if not isinstance(request_id, str) or not 0 < len(request_id) <= ROLLOUT_ID_MAX:
        return None
    return QueuedRequest(
        group=group,
        id=request_id,
        target=target,
        author=one_line(fields.get("by"), GROUP_AUTHOR_MAX),
        reason=one_line(fields.get("why"), ROLLOUT_REASON_MAX),
        requested_at=coerce_timestamp(fields.get("at")),
        policy=policy,
        urgent=fields.get("urgent") is True,
        despite_quarantine=fields.get("despite") is True,
    )


def start_delay_s(this_member: MemberId, author: MemberId, alive: Collection[MemberId]) -> float:
    """Return how long this host waits for other hosts to start a request.

    The request's author goes first, followed by the reachable hosts in ID order.
    """
    order = sorted(alive, key=lambda member: (member != author, member))
    hosts_ahead = order.index(this_member) if this_member in alive else len(alive)
    return TAKEOVER_DELAY_S * hosts_ahead
