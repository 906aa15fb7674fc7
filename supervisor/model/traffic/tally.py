"""The responses that a host has counted for a rollout, which it publishes in its report."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from supervisor.model.traffic.evidence import choose_reference
from supervisor.model.traffic.responses import NO_RESPONSES, Responses, parse_responses
from supervisor.model.verdict import Level

SIDES: Final = ("baseline", "control", "candidate")


class Tally(Struct, frozen=True, kw_only=True):
    """The responses before a rollout, and those of its old and new instances since it began.

    `level` is the host's verdict on the tallies of all hosts. `is_final` means that the host has
    stopped counting, and `is_excused` that it has a problem which explains errors.
    """

    baseline: Responses = NO_RESPONSES
    control: Responses = NO_RESPONSES
    candidate: Responses = NO_RESPONSES
    level: Level = Level.UNVERIFIED
    is_final: bool = False
    is_excused: bool = False

    @property
    def reference(self) -> Responses:
        """The responses of the old release with which the candidate's are compared."""
        return choose_reference(self.baseline, self.control)

    def to_wire(self) -> dict[str, object]:
        sides = {side: getattr(self, side).to_wire() for side in SIDES}
        return {
            **sides,
            "level": str(self.level),
            "final": self.is_final,
            "excused": self.is_excused,
        }

    @classmethod
    def from_wire(cls, value: object) -> Tally | None:
        """Parse a published tally, or return None if it is missing or invalid."""
        if not isinstance(value, dict) or value.get("level") not in list(Level):
            return None
        baseline, control, candidate = (parse_responses(value.get(side)) for side in SIDES)
        if baseline is None or control is None or candidate is None:
            return None
        return cls(
            baseline=baseline,
            control=control,
            candidate=candidate,
            level=Level(value["level"]),
            is_final=value.get("final") is True,
            is_excused=value.get("excused") is True,
        )


def pool(tallies: Iterable[Tally]) -> Tally:
    """Add up the responses of several hosts."""
    baseline = control = candidate = NO_RESPONSES
    for tally in tallies:
        baseline += tally.baseline
        control += tally.control
        candidate += tally.candidate
    return Tally(baseline=baseline, control=control, candidate=candidate)
