"""Format the progress output of a workspace build.

On a terminal, the running plans appear below the messages with their current step and elapsed time.
In a log, each built or failed plan gets one line, and a status line lists the running plans after a
minute without output. Unchanged plans appear only in the totals.
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Mapping

from msgspec import Struct

from builder.workspace.core.schedule import State
from builder.workspace.core.task import Result
from hart.ident import Ident
from steadlib.cli.duration import describe_duration
from steadlib.listing import summarize_names

HEARTBEAT_S = 60.0  # CI systems cancel jobs that print nothing for several minutes.
STATE_LABELS = {
    State.BUILT: "built",
    State.UNCHANGED: "unchanged",
    State.FAILED: "failed",
    State.BLOCKED: "blocked by a failed dependency",
    State.STOPPED: "not started",
    State.RUNNING: "running",
    State.WAITING: "waiting",
}
UNFINISHED_STATES = (State.RUNNING, State.WAITING)
BLOCKED_LISTED_MAX = 10  # The number of blocked plans that the summary names for each failure.


class RunningPlan(Struct):
    started_s: float
    step: str = "prepare"


def format_counts(counts: Counter[State], states: tuple[State, ...] = tuple(STATE_LABELS)) -> str:
    return ", ".join(f"{counts[state]} {STATE_LABELS[state]}" for state in states if counts[state])


def format_live_status(
    counts: Counter[State],
    running: Mapping[Ident, RunningPlan],
    now_s: float,
    started_s: float,
    height: int,
) -> list[str]:
    """Return the live display's lines: the totals, then the running plans, oldest first."""
    total = sum(counts.values())
    left = sum(counts[state] for state in UNFINISHED_STATES)
    finished_states = tuple(state for state in STATE_LABELS if state not in UNFINISHED_STATES)
    totals = f"{left} of {total} left"
    if finished := format_counts(counts, finished_states):
        totals += f", {finished}"
    lines = [f"{totals}  {describe_duration(now_s - started_s)}"]
    oldest_first = sorted(running.items(), key=lambda entry: entry[1].started_s)
    max_rows = max(1, height - 2)  # Leave room for the totals and for the "and N more" line.
    width = max((len(str(ident.family)) for ident, _ in oldest_first[:max_rows]), default=0)
    lines += [
        f"  {ident.family!s:<{width}}  {build.step:<10} "
        f"{describe_duration(now_s - build.started_s)}"
        for ident, build in oldest_first[:max_rows]
    ]
    if len(oldest_first) > max_rows:
        lines.append(f"  and {len(oldest_first) - max_rows} more")
    return lines


def format_heartbeat(
    counts: Counter[State], running: Mapping[Ident, RunningPlan], now_s: float
) -> str:
    """Return the status line to log after a period without output."""
    descriptions = (
        f"{ident.family} ({build.step}, {describe_duration(now_s - build.started_s)})"
        for ident, build in running.items()
    )
    return f"running: {', '.join(descriptions)}; {counts[State.WAITING]} waiting"


def format_result(result: Result, counts: Counter[State], *, verbose: bool) -> list[str]:
    """Return the lines that report a finished or failed plan."""
    total = sum(counts.values())
    finished = total - sum(counts[state] for state in UNFINISHED_STATES)
    position = f"[{finished}/{total}]"
    output = result.output.splitlines()
    if result.failure is not None:
        return [
            (
                f"{position} {result.plan.family} failed: {result.failure.thing}: "
                f"{result.failure.cause}"
            ),
            *output,
        ]
    warnings = output if verbose else [f"warning: {warning}" for warning in result.warnings]
    if result.reused:
        return [f"{result.plan.family}: {line}" for line in warnings]
    if result.reason and not verbose:
        warnings = [f"rebuilt because {result.reason}", *warnings]
    return [
        f"{position} {result.ident} built in {describe_duration(result.took_s)}",
        *(f"  {line}" for line in warnings),
    ]


def format_summary(
    counts: Counter[State],
    failures: Mapping[Ident, Result],
    blocked_by: Mapping[Ident, Ident],
    plan_dirs: Mapping[Ident, str],
    took_s: float,
) -> list[str]:
    """Return the final summary, with the totals and each failure's log and suggested command.

    `blocked_by` maps each blocked plan to the failed plan that blocks it.
    """
    lines = []
    for ident, result in failures.items():
        assert result.failure is not None
        lines.append(f"failed: {plan_dirs[ident]}: {result.failure.thing}: {result.failure.cause}")
        if result.failure.log:
            lines.append(f"  log: {result.failure.log}")
        if result.failure.next and not result.failure.log:
            lines.append(f"  next: {result.failure.next}")
        else:
            lines.append(f"  next: stead pkg build {shlex.quote(plan_dirs[ident])} -v")
        if blocked_names := sorted(
            str(other.family) for other, cause in blocked_by.items() if cause == ident
        ):
            listing = summarize_names(blocked_names, limit=BLOCKED_LISTED_MAX)
            lines.append(f"  not built: {listing}")
    totals = format_counts(counts) or "nothing to build"
    return [*lines, f"{totals} ({describe_duration(took_s)})"]
