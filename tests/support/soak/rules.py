"""The promises that the soak test checks, and the decisions about the client's writes."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import StrEnum


class Rule(StrEnum):
    NO_LOST_WRITE = "no acknowledged write is lost, unless a restore has announced it"
    NO_FALSE_SUCCESS = (
        "exit code 0, and a page without problems, mean that clients get what was requested"
    )
    NO_FALSE_FAILURE = "a valid request succeeds, and the fleet recovers from a fault"
    NO_INTERRUPTION = "a commit fails no write, whether it is good or bad"
    ONE_LEADER = "two database servers are never primaries at the same time"


class ViolationError(AssertionError):
    def __init__(self, rule: Rule, evidence: object) -> None:
        super().__init__(f"violated: {rule}: {evidence}")
        self.rule = rule


def require(is_met: object, rule: Rule, evidence: object) -> None:
    if not is_met:
        raise ViolationError(rule, evidence)


@dataclass(frozen=True)
class Restore:
    """A restore of the data of `moment`, by a command that ran from `began_at` to `ended_at`."""

    moment: float
    began_at: float
    ended_at: float


def list_lost(writes: Iterable, stored: Collection[int], restores: Collection[Restore]) -> list:
    """Return the acknowledged writes that are missing, although no restore can have undone them."""

    def may_be_undone(write):
        return any(
            write.ended_at >= restore.moment and write.began_at <= restore.ended_at
            for restore in restores
        )

    missing = (write for write in writes if not write.error and write.number not in stored)
    return [write for write in missing if not may_be_undone(write)]


def list_survivors(writes: Iterable, stored: Collection[int], restore: Restore) -> list:
    """Return the stored writes that the restore should have undone."""
    acknowledged = (write for write in writes if not write.error and write.number in stored)
    return [
        write
        for write in acknowledged
        if restore.moment < write.began_at and write.ended_at < restore.began_at
    ]
