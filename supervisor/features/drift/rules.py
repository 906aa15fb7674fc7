"""Decide how to handle drift, meaning changes to installed or rendered files.

This module performs no I/O. drift_repair.py compares and repairs the files.

- Installed and rendered files are restored without restarting any service.
- A file that keeps changing is left alone after a few repairs, because its service evidently writes
  it.
- A package file that a program has modified is restored once, and the modified version is saved
  next to it. If it changes again, it is left alone.
- Files that a package does not list are reported but not removed, because a program may have
  created them.
- A package without a signed file list cannot be compared. This is reported once and does not count
  as drift.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import Final

from msgspec import Struct

from hart.file_list import CHANGED_SUFFIX, EXTRA_FILE_MESSAGE, NO_LIST_MESSAGE, Problem
from steadlib.errors import EXIT_DIFFERS
from steadlib.listing import summarize_names
from supervisor.features.drift.messages import DriftRow

# After this many consecutive repairs, the service is assumed to write the file itself.
MAX_CONSECUTIVE_REPAIRS: Final = 3


class DriftKind(StrEnum):
    DIRECTORY = "directory"
    RENDERED = "rendered file"
    FILE = "file of its group"
    PACKAGE = "package"
    PROCESS = "process"


class RepairOutcome(StrEnum):
    REPAIRED = "repaired"
    NOT_REPAIRED = "not repaired"  # The difference remains.
    NOTED = "noted"  # For information only. There is nothing to restore.


class DriftFinding(Struct, frozen=True, kw_only=True):
    """A difference found by a drift check.

    `subject` is a service name or a package ident, and `path` is relative to its directory.
    `reason` describes the problem and the action taken.
    """

    kind: DriftKind
    subject: str
    path: str
    outcome: RepairOutcome
    reason: str

    def to_row(self) -> DriftRow:
        return DriftRow(
            outcome=str(self.outcome),
            kind=str(self.kind),
            subject=self.subject,
            path=self.path,
            reason=self.reason,
        )

    def __str__(self) -> str:
        return (
            f"{self.kind} {self.path}: {self.reason}"
            if self.path
            else f"{self.kind}: {self.reason}"
        )


class DriftVerdict(Struct, frozen=True):
    """A package's problems, grouped by the action to take.

    Those in `needs_reinstall` are fixed by reinstalling the package. Those in `self_written`
    concern files that a program writes itself. Those in `report_only` do not count as drift.
    """

    needs_reinstall: tuple[Problem, ...]
    report_only: tuple[Problem, ...]
    self_written: tuple[Problem, ...] = ()


def classify_problems(problems: Iterable[Problem]) -> DriftVerdict:
    """Classify the differences between a package and its signed file list."""
    all_problems = tuple(problems)
    noted = tuple(
        problem
        for problem in all_problems
        if problem.cause in (EXTRA_FILE_MESSAGE, NO_LIST_MESSAGE)
    )
    unlisted_paths = {problem.path for problem in noted}
    # Restoring a file saves the modified version with CHANGED_SUFFIX. If such a copy exists, the
    # file has been restored before.
    self_written = tuple(
        Problem(problem.path, REWRITTEN_REASON)
        for problem in all_problems
        if f"{problem.path}{CHANGED_SUFFIX}" in unlisted_paths
    )
    need_reinstall = tuple(
        problem
        for problem in all_problems
        if problem not in noted and f"{problem.path}{CHANGED_SUFFIX}" not in unlisted_paths
    )
    return DriftVerdict(need_reinstall, noted, self_written)


def describe_problems(problems: Sequence[Problem], limit: int = 3) -> str:
    """Describe the first few problems and count the rest."""
    shown = [f"{problem.path} {problem.cause}" for problem in problems[:limit]]
    return summarize_names(shown, len(problems), limit=limit, are_clauses=True)


class RepairCounter:
    """The number of consecutive repairs of each file."""

    def __init__(self) -> None:
        self._counts: dict[tuple[str, str], int] = {}  # The keys are (subject, path).

    def filter_repairable(self, subject: str, paths: Iterable[str]) -> set[str]:
        """Return the paths that have not reached the repair limit."""
        return {
            path for path in paths if self._counts.get((subject, path), 0) < MAX_CONSECUTIVE_REPAIRS
        }

    def record_repairs(
        self, subject: str, restored: Iterable[str], differing: Iterable[str]
    ) -> None:
        """Increment the counts of restored files, and reset those of files that are unchanged."""
        differing_keys = {(subject, path) for path in differing}
        for key in [key for key in self._counts if key[0] == subject and key not in differing_keys]:
            del self._counts[key]
        for path in restored:
            self._counts[subject, path] = self._counts.get((subject, path), 0) + 1

    def forget(self, subject: str) -> None:
        for key in [key for key in self._counts if key[0] == subject]:
            del self._counts[key]


REWRITTEN_REASON: Final = (
    "changed again after it was restored: the service writes this file itself, so it is left "
    "unchanged"
)
REPAIR_LIMIT_REASON: Final = (
    f"changed again after each of {MAX_CONSECUTIVE_REPAIRS} consecutive repairs: "
    "the service writes this file itself, so it is left unchanged"
)


def exit_code(findings: Iterable[DriftFinding]) -> int:
    """Return EXIT_DIFFERS if any drift remains unrepaired, and 0 otherwise."""
    has_drift = any(finding.outcome is RepairOutcome.NOT_REPAIRED for finding in findings)
    return EXIT_DIFFERS if has_drift else 0
