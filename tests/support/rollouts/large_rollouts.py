"""A factory for rollouts with many members."""

from __future__ import annotations

import dataclasses
from random import Random

from supervisor.cluster.rollout.core.document import (
    Rollout,
    RosterEntry,
)
from tests.support.rollouts.decision_inputs import ROLLOUT


def make_large_rollout(count: int) -> Rollout:
    """Return a reproducible rollout with `count` members that have EC2-style host names."""
    rng = Random(count)
    names = (
        f"ip-10-0-{rng.randrange(256)}-{rng.randrange(256)}.eu-central-1.compute.internal"
        for _ in range(count)
    )
    return dataclasses.replace(
        ROLLOUT,
        roster=tuple(RosterEntry(rng.randbytes(16), name, rng.choice([0, 0, 7])) for name in names),
    )
