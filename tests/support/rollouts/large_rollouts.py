"""DESCRIBE ME."""

from __future__ import annotations

import dataclasses
from random import Random

from supervisor.cluster.rollout.core.document import (
    Rollout,
    RosterEntry,
)
from tests.support.rollouts.situations import CHANGE


def of(count: int) -> Rollout:
    chance = Random(count)
    names = (
        f"ip-10-0-{chance.randrange(256)}-{chance.randrange(256)}.eu-central-1.compute.internal"
        for _ in range(count)
    )
    return dataclasses.replace(
        CHANGE,
        roster=tuple(
            RosterEntry(chance.randbytes(16), name, chance.choice([0, 0, 7])) for name in names
        ),
    )
