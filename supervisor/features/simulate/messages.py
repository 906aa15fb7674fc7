"""The request and the reply of `stead simulate`."""

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType, field

from supervisor.base.control.messages import OperatorRole, Revision
from supervisor.model.messages.deploy import RolloutProposal


class RehearsalSummary(Struct, kw_only=True):
    """The results of simulating a rollout several times."""

    group: str
    to: str
    from_: str = field(name="from")
    policy: str
    members: int
    results: list[str] = field(name="ends")  # The results of the simulated rollouts.
    has_stuck_run: bool = field(name="wedges")  # Whether any run got stuck without a result.
    # The shortest and the longest duration.
    duration_range_s: list[int | float] | None = field(name="length_s")
    lowest_serving: int  # The lowest number of serving members in any run.
    # The highest number of unavailable members in any run.
    most_unavailable: int = field(name="most_away")
    runs: int
    seed: int  # The random seed of the worst run.
    reason: str = field(name="because")  # The explanation of the worst run's result.
    worst_run_log: list[str] = field(name="story")  # The log of the worst run.
    # The reason why a real rollout would be delayed.
    delay_reason: str | UnsetType = field(name="waits_for", default=UNSET)


class RehearseRollout(RolloutProposal[RehearsalSummary], tag="deploy rehearse"):
    required_role = OperatorRole.VIEW
    inject: list[str] = []  # The faults to simulate.
    runs: Annotated[int, Meta(ge=1)] = 20
    seed: Revision | None = None
