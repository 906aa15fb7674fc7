"""Decide which ring member deregisters the load balancer targets of a crashed host.

Each host publishes its cloud instance and the targets it has registered as a ring fact (a record
that is gossiped to all members):

    member/<id>/targets
    {"instance": …, "account": …, "region": …, "targets": [[load balancer, target], …]}

- Only published targets are removed. A target that a live host has registered is never removed,
  because a new host may reuse the address of a dead one.
- A host that the ring cannot reach may still be serving requests. Its targets are removed only
  after its instance is stopped or terminated.
- The cleanup is done by the live member with the lowest ID among those that use the same load
  balancer, because those members have permission to call its API.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from msgspec import Struct

from steadlib.errors import InputError
from steadlib.limits import RING_FACT_MAX
from steadlib.wire import decode_map, encode
from supervisor.gossip.messages import MemberId
from supervisor.model.spec.load_balancer import LoadBalancer

FACT: Final = "targets"


class HostTargets(Struct, frozen=True, kw_only=True):
    """A host's cloud instance and its registered (load balancer, target) pairs.

    `instance` is empty if the host is not a cloud instance.
    """

    instance: str = ""
    account: str = ""
    region: str = ""
    targets: tuple[tuple[str, str], ...] = ()

    def body(self) -> bytes:
        """Encode the ring fact, dropping the last targets if it exceeds the size limit."""
        included_targets = self.targets
        while len(body := encode(self._table(included_targets))) > RING_FACT_MAX:
            included_targets = included_targets[:-1]
        return body

    def _table(self, targets: Iterable[tuple[str, str]]) -> dict[str, object]:
        location = {"instance": self.instance, "account": self.account, "region": self.region}
        return {**location, "targets": [list(pair) for pair in targets]}

    @classmethod
    def parse(cls, body: bytes) -> HostTargets | None:
        """Parse a fact published by any host, or return None if it is malformed."""
        try:
            fields = decode_map(body, subject=FACT, limit=RING_FACT_MAX)
            location = {key: fields.get(key, "") for key in ("instance", "account", "region")}
            targets = [(balancer, target) for balancer, target in fields["targets"]]
            values = [*location.values(), *(value for pair in targets for value in pair)]
            if not all(isinstance(value, str) for value in values):
                return None
            for balancer, _ in targets:
                LoadBalancer.parse(balancer)
        except InputError, KeyError, TypeError, ValueError:
            return None
        return cls(**location, targets=tuple(targets))


def assign_responsible_members(
    published: Mapping[MemberId, HostTargets], live_members: Collection[MemberId]
) -> dict[str, MemberId]:
    """Map each load balancer to the member that maintains it on behalf of the ring."""
    responsible: dict[str, MemberId] = {}
    # The lowest member ID comes last, so it overwrites the others.
    for member in sorted(set(live_members) & published.keys(), reverse=True):
        responsible |= {balancer: member for balancer, _ in published[member].targets}
    return responsible


def find_orphaned_targets(
    published: Mapping[MemberId, HostTargets], live_members: Collection[MemberId], own_id: MemberId
) -> dict[MemberId, list[tuple[str, str]]]:
    """Return the targets that this member must clean up, keyed by dead member.

    The targets may be removed only after the dead member's instance is gone.
    """
    # Compare only the targets, because one target group can have two names.
    in_use = {
        target
        for member, live_fact in published.items()
        if member in live_members
        for _, target in live_fact.targets
    }
    responsible = assign_responsible_members(published, live_members)
    orphaned = {}
    for member, fact in published.items():
        removable = [
            (balancer, target)
            for balancer, target in fact.targets
            if target not in in_use and responsible.get(balancer) == own_id
        ]
        if removable and fact.instance and member not in live_members:
            orphaned[member] = removable
    return orphaned
