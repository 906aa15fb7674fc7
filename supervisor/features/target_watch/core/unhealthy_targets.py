"""Find and publish unhealthy targets: those of live hosts that get no load balancer traffic.

One member polls each load balancer on behalf of the ring. It is the same member that cleans up
after crashed hosts (see stale_targets.py). While there are unhealthy targets, it publishes this
fact, a record that is gossiped to all members:

    member/<id>/unhealthy-targets     {"targets": [[load balancer, target], …]}

The fact is only a hint. It prompts the host that owns a listed target to query the load balancer
immediately instead of minutes later.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from steadlib.errors import InputError
from steadlib.limits import RING_FACT_MAX
from steadlib.wire import decode_map, encode
from supervisor.features.target_watch.core.stale_targets import (
    HostTargets,
    assign_responsible_members,
)
from supervisor.gossip.messages import MemberId
from supervisor.model.lifecycle.registration import (
    RegistrationStep,
    TargetReading,
    TargetState,
    next_register_step,
)
from supervisor.model.spec.load_balancer import LoadBalancer

FACT: Final = "unhealthy-targets"

BalancerTarget = tuple[str, str]  # A (load balancer, target) pair.


def encode_fact(targets: Iterable[BalancerTarget]) -> bytes:
    """Encode the ring fact, dropping the last targets if it exceeds the size limit."""
    included_targets = sorted(targets)
    while True:
        encoded = encode({"targets": [list(pair) for pair in included_targets]})
        if len(encoded) <= RING_FACT_MAX:
            return encoded
        included_targets = included_targets[: len(included_targets) * 3 // 4]


def parse_fact(data: bytes) -> frozenset[BalancerTarget]:
    """Parse a fact published by any host, or return an empty set if it is malformed."""
    try:
        return frozenset(
            (str(balancer), str(target))
            for balancer, target in decode_map(data, subject=FACT, limit=RING_FACT_MAX)["targets"]
        )
    except InputError, KeyError, TypeError, ValueError:
        return frozenset()


def find_polled_targets(
    published: Mapping[MemberId, HostTargets], live_members: Collection[MemberId], own_id: MemberId
) -> dict[str, set[str]]:
    """Map each load balancer that this member polls to the targets of live hosts.

    Only load balancers that can list all their targets in one API call are included.
    """
    own_balancers = {
        name
        for name, member in assign_responsible_members(published, live_members).items()
        if member == own_id and LoadBalancer.parse(name).lists_all_targets
    }
    targets: dict[str, set[str]] = {balancer: set() for balancer in own_balancers}
    for member, host_targets in published.items():
        if member not in live_members:
            continue
        for balancer, target in host_targets.targets:
            if balancer in targets:
                targets[balancer].add(target)
    return targets


def find_unhealthy_targets(
    targets: Iterable[str], readings: Mapping[str, TargetReading]
) -> set[str]:
    """Return the targets that receive no requests.

    `readings` holds the state that the load balancer reports for each target. A target is unhealthy
    if the host that owns it would not consider its registration complete.
    """
    missing = TargetReading(TargetState.ABSENT)
    return {
        target
        for target in targets
        if next_register_step(readings.get(target, missing), since_request_s=None)
        is not RegistrationStep.DONE
    }
