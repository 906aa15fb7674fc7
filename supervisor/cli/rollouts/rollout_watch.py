"""Follow a rollout for `stead rollout status --watch`.

A terminal shows a live view. If the output is piped, one line is printed per event.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final

from steadlib.cli.console import say
from steadlib.errors import UnavailableError
from supervisor.client.progress_text import FailedRequests
from supervisor.model.messages.deploy import (
    MemberProgress,
    RolloutFailure,
    RolloutState,
    RolloutStatus,
)

if TYPE_CHECKING:
    from rich.console import RenderableType

REFRESH_S: Final = 0.5
OUTAGE_S: Final = 30.0  # How long to retry an unreachable supervisor, which may be restarting.
SERVING_LABELS: Final = {True: "yes", False: "no", None: ""}
# In these steps, a member's reason only repeats the cause of the rollback.
ROLLBACK_STEPS: Final = ("unchanged", "reverting", "reverted")
FAILED_STEPS: Final = ("failing", "failed", "sick")
# The Rich style for each step of a member and each result of a rollout.
COLOURS: Final = {
    "done": "green",
    "prepared": "cyan",
    "preparing": "cyan",
    "switching": "bold yellow",
    "failing": "bold red",
    "failed": "red",
    "sick": "bold red",
    "reverting": "bold magenta",
    "reverted": "magenta",
    "unchanged": "dim",
    "left": "dim",
    "skipped": "yellow",
    "absent": "yellow",
    "rolled back": "bold red",
    "aborted": "magenta",
    "halted": "bold red",
    "rolling back": "bold magenta",
}


def follow(fetch_status: Callable[[], RolloutStatus]) -> None:
    """Show the rollout's progress until it finishes or the user presses Ctrl-C."""
    fetch_status()  # Fail immediately if the group does not exist or the supervisor is not running.
    fetch_status = add_retries(fetch_status)
    try:
        if sys.stdout.isatty():
            draw(fetch_status)
        else:
            print_events(fetch_status)
    except KeyboardInterrupt:
        return


def add_retries(
    fetch_status: Callable[[], RolloutStatus], *, sleep: Callable[[float], None] = time.sleep
) -> Callable[[], RolloutStatus]:
    """Wrap a status query so that it retries while the supervisor is unreachable.

    The rollout continues without this supervisor, so a short outage is not an error.
    """

    def fetch_with_retries() -> RolloutStatus:
        for _ in range(int(OUTAGE_S / REFRESH_S)):
            try:
                return fetch_status()
            except UnavailableError:
                sleep(REFRESH_S)
        return fetch_status()

    return fetch_with_retries


def draw(fetch_status: Callable[[], RolloutStatus]) -> None:
    from rich.console import Console
    from rich.live import Live

    with Live(console=Console(), refresh_per_second=4) as live:
        while True:
            rollout = fetch_status()
            live.update(render_rollout(rollout))
            if not rollout.is_unfinished:
                return
            time.sleep(REFRESH_S)


def render_rollout(rollout: RolloutStatus) -> RenderableType:
    """Render the rollout and its members as a Rich renderable."""
    from rich.console import Group
    from rich.table import Table
    from rich.text import Text

    heading = Text.assemble(
        (f"{rollout.group}  ", "bold"), (rollout.result, COLOURS.get(rollout.result, "yellow"))
    )
    parts: list[RenderableType] = [heading]
    if rollout.rollout_id:
        parts.append(
            Text(f"from {rollout.from_}\n  to {rollout.to}\n{rollout.policy}", style="dim")
        )
    table = Table(box=None, pad_edge=False)
    for name in ("turn", "host", "step", "has", "serves", "because"):
        table.add_column(name, overflow="fold")
    for row in rollout.rows:
        # `row.reachability` is "yes" for a reachable host, which needs no note.
        reachability_note = "" if row.reachability in ("yes", "") else f" ({row.reachability})"
        serves = SERVING_LABELS[row.is_serving]
        table.add_row(
            Text(str(row.position or "")),
            Text(f"{row.host}{reachability_note}"),
            Text(row.step, style=COLOURS.get(row.step, "")),
            Text(row.running_description),
            Text(serves, style="red" if row.is_serving is False else ""),
            Text(get_own_reason(row, rollout)),
        )
    parts.append(table)
    done_count = sum(row.step == "done" for row in rollout.rows)
    parts.append(Text(f"{done_count} of {len(rollout.rows)} done; {describe_state(rollout)}"))
    if rollout.failure:
        parts.append(Text(describe_failure(rollout.failure), style="red"))
    elif rollout.traffic:
        parts.append(Text(rollout.traffic.describe()))
    if rollout.freeze_description:
        parts.append(Text(rollout.freeze_description, style="bold blue"))
    return Group(*parts)


def describe_failure(failure: RolloutFailure) -> str:
    return (
        f"cause on {failure.host}: {failure.reason}" if failure.host else f"cause: {failure.reason}"
    )


def get_own_reason(row: MemberProgress, rollout: RolloutStatus) -> str:
    """Return the reason for a member's step, unless it repeats the rollout's failure."""
    if rollout.failure and (row.step in ROLLBACK_STEPS or row.reason == rollout.failure.reason):
        return ""
    return row.reason


def describe_state(rollout: RolloutStatus) -> str:
    """Describe the state of a rollout without repeating its failure."""
    if not rollout.failure:
        return f"{rollout.result}: {rollout.reason}" if rollout.reason else rollout.result
    if rollout.can_skip:
        skip = f"stead rollout skip {rollout.group} {rollout.blocked_by}"
        return f"{rollout.result}, but {rollout.blocked_by} is unreachable; next: {skip}"
    if rollout.result in (RolloutState.HALTED, RolloutState.FAILED):
        return f"{rollout.result}; next: stead rollout status {rollout.group}"
    if rollout.result == RolloutState.ROLLED_BACK:
        return f"{rollout.result} to {rollout.desired}"
    return rollout.result


class EventLog:
    """The lines that describe how a rollout changes from one status to the next."""

    def __init__(self) -> None:
        self._steps: dict[str, str] = {}
        self._state = ""
        self._failures: set[str] = set()  # The reasons that have been stated.
        self._failed_requests = FailedRequests()

    def describe_changes(self, rollout: RolloutStatus) -> Iterator[str]:
        if rollout.failure:
            if self._state_once(rollout.failure.reason):
                yield describe_failure(rollout.failure)
        elif line := self._failed_requests.describe_increase(rollout.traffic or None):
            yield line
        for row in rollout.rows:
            if self._steps.get(row.host) != row.step:
                self._steps[row.host] = row.step
                reason = get_own_reason(row, rollout)
                if row.step in FAILED_STEPS:
                    reason = self._state_once(reason)
                yield f"{row.host}: {row.step} ({reason})" if reason else f"{row.host}: {row.step}"
        if rollout.traffic and rollout.result == RolloutState.DONE:
            yield rollout.traffic.describe()
        if (state := describe_state(rollout)) != self._state:
            self._state = state
            yield state

    def _state_once(self, reason: str) -> str:
        is_new = reason not in self._failures
        self._failures.add(reason)
        return reason if is_new else ""


def print_events(fetch_status: Callable[[], RolloutStatus]) -> None:
    """Print a line whenever a host's step or the rollout's state changes, or requests fail."""
    log = EventLog()
    while True:
        rollout = fetch_status()
        for line in log.describe_changes(rollout):
            say(line)
        if not rollout.is_unfinished:
            return
        time.sleep(REFRESH_S)
