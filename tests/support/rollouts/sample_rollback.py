"""A sample rollout with one member that is rolling back from a bad release to a good one."""

from __future__ import annotations

from hart.ident import Ident
from supervisor.cluster.rollout.core.document import Mode, Rollout, RosterEntry
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.model.spec.spec import ServiceGroup

GOOD, BAD = (
    RolloutTarget(Ident.parse_full(f"t/web/{version}/20260101000000")) for version in (1, 2)
)
ROLLBACK = Rollout(
    group=ServiceGroup.parse("web.default"),
    id="1",
    target=BAD,
    base=GOOD,
    roster=(RosterEntry(b"a", "a"),),
    mode=Mode.BACK,
)
