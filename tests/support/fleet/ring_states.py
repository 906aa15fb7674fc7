"""The state of a ring with two SSH hosts, for tests of the rules of `stead apply`."""

from __future__ import annotations

from collections.abc import Collection

from stead.plan.ring_state import RingState
from supervisor.fleet.core.declaration import Declaration, DeclaredHost
from supervisor.fleet.messages import FleetHost, FleetState
from supervisor.fleet.planning_messages import GroupFacts, RingFacts

MEMBER_IDS = {"me@web": "a" * 32, "me@db": "b" * 32}


def build_state(
    groups: dict[str, GroupFacts] | None = None,
    *,
    has_nft: bool = False,
    lost: Collection[str] = (),
) -> RingState:
    hosts = [
        FleetHost(
            name=key,
            member_id=member_id,
            is_reachable=member_id not in lost,
            is_supported=True,
            has_nft=has_nft,
        )
        for key, member_id in MEMBER_IDS.items()
    ]
    declared = {key: DeclaredHost((), member_id) for key, member_id in MEMBER_IDS.items()}
    fleet = FleetState(
        ring="shop", revision=1, declaration=Declaration(hosts=declared), history=[], hosts=hosts
    )
    facts = RingFacts(member_id="a" * 32, now=0, is_locked=False, groups=groups or {})
    return RingState.build(facts, fleet)
