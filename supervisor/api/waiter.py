"""Wait for the outcome of a change. Each kind of change supplies only an observation."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from math import inf
from typing import Final

from msgspec.structs import replace

from steadlib.errors import SteadError, joined
from steadlib.listing import summarize_names
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.progress import warning
from supervisor.model.groups.change_outcome import ChangeOutcome, ChangeState
from supervisor.model.lifecycle.events import TRIAL_S
from supervisor.ring import permits

# The time allowed between a member reporting a failure and its rollback arriving. It covers one
# disk write and one round of gossip.
ROLLBACK_WAIT_S: Final = 3.0
POLL_S: Final = 1.0  # An outcome can also change because time passes.
QUIET_WAIT_S: Final = 3.0  # How long a command waits before it reports what it is waiting for.


def include_trial(observe: Callable[[], ChangeOutcome]) -> Callable[[], ChangeOutcome]:
    """Keep an applied change pending for as long as a crash would roll it back."""
    applied_at = inf

    def observe_trial() -> ChangeOutcome:
        nonlocal applied_at
        outcome, now = observe(), clock.now()
        if outcome.state is not ChangeState.APPLIED or not outcome.tally.rendered:
            applied_at = inf
            return outcome
        applied_at = min(applied_at, now)
        if now - applied_at >= TRIAL_S:
            return outcome
        reason = f"{outcome.reason}; watching for failures for {TRIAL_S:g} s"
        return replace(outcome, state=ChangeState.PENDING, reason=reason, trial_s=TRIAL_S)

    return observe_trial


def warn_about_unpermitted(host: Host, group: str, say: ProgressCallback) -> None:
    """Name the hosts for which a change without a rollout does not wait."""
    if names := permits.name_unpermitted(host.ring, group):
        text = (
            f"the change may not take effect on hosts without a permit: {summarize_names(names)}; "
            f"next: {permits.suggest_permits(group)}"
        )
        say(warning(text, left_out=names))


async def wait_for_change(
    host: Host,
    observe: Callable[[], ChangeOutcome],
    wait_s: float,
    say: ProgressCallback,
    *,
    reports_progress: bool = True,
    recovery_s: float = ROLLBACK_WAIT_S,
) -> ChangeOutcome:
    """Return the outcome of a change once it is applied, or raise the error for any other outcome.

    A failure is final after `recovery_s`. Until then, a rollback or a retry can change the outcome.
    """
    started_at = clock.now()
    deadline = started_at + wait_s
    failing_since = None
    reported_reason = ""
    while (outcome := observe()).state in (ChangeState.PENDING, ChangeState.FAILING):
        now, until = clock.now(), deadline
        if outcome.trial_s:
            until += outcome.trial_s + POLL_S
        if outcome.state is ChangeState.FAILING:
            failing_since = now if failing_since is None else failing_since
            until = min(deadline, failing_since + recovery_s)
        if now >= until:
            break
        is_news = outcome.state is ChangeState.PENDING and outcome.reason != reported_reason
        if reports_progress and is_news and now - started_at >= QUIET_WAIT_S:
            reported_reason = outcome.reason
            say(f"{outcome.subject}: {outcome.reason}")
        await host.changed.wait_for_change_since(host.changed.count, min(POLL_S, until - now))
    if (error := outcome.build_error(wait_s)) is not None:
        raise error
    if unreachable := ", ".join(outcome.tally.unreachable):
        say(warning(f"unreachable hosts will receive the change when they return: {unreachable}"))
    return outcome


async def wait_for_all(waits: Iterable[Awaitable[object]]) -> None:
    """Wait for several changes, and raise one error with the highest of their exit codes."""
    results = await asyncio.gather(*waits, return_exceptions=True)
    for result in results:
        if isinstance(result, BaseException) and not isinstance(result, SteadError):
            raise result
    if errors := [result for result in results if isinstance(result, SteadError)]:
        raise joined(sorted(errors, key=lambda error: -error.exit_code))
