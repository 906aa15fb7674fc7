"""Turn the progress events of service groups into text. rollout_progress.py prints it."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from math import ceil
from typing import Final

from supervisor.base.control.progress import GroupState, RolloutEvent, TrafficSummary

BAR_WIDTH: Final = 20
LIVE_GROUPS_MAX: Final = 12  # More lines might not fit on the screen, and could not be redrawn.
HOST_LINES_MAX: Final = 10  # A larger group logs one line for each tenth of its hosts.
IDLE_STATES: Final = (GroupState.QUEUED, GroupState.DONE)


def format_lines(groups: Mapping[str, RolloutEvent], elapsed_s: int) -> list[str]:
    """Return the lines for a terminal. If there are too many, those of idle groups are omitted."""
    shown = sorted(groups, key=lambda name: groups[name].state in IDLE_STATES)[:LIVE_GROUPS_MAX]
    width = max(map(len, shown), default=0)
    lines = [
        f"{name:<{width}}  {format_bar(event, elapsed_s)}".lstrip()
        for name, event in groups.items()
        if name in shown
    ]
    if len(groups) > len(shown):
        lines.append(f"and {len(groups) - len(shown)} more")
    return lines


def format_bar(event: RolloutEvent, elapsed_s: int) -> str:
    """Return a status line such as `[=====     ] 1/2 hosts, 12 s, web2: health checks`."""
    text = describe_activity(event)
    if event.state not in IDLE_STATES:
        text = f"{elapsed_s} s, {text}"
    if event.traffic is not None and event.traffic.errors:
        text += f", failed requests: {event.traffic.errors}"
    if not event.total:
        return text
    filled = "=" * (BAR_WIDTH * event.finished // event.total)
    return f"[{filled:<{BAR_WIDTH}}] {event.finished}/{event.total} hosts, {text}"


def describe_activity(event: RolloutEvent) -> str:
    if event.is_rolling_back:
        return "rolling back"
    if event.state == GroupState.QUEUED:
        return event.detail
    if event.needs_operator or not event.host:
        return event.state
    if event.is_switching:
        activity = "health checks" if event.in_health_check else "updating"
    else:
        activity = "preparing" if event.state == "preparing" else "waiting"
    return f"{event.host}: {activity}"


def explain_wait(groups: Mapping[str, RolloutEvent], summary: str) -> str:
    """Return what a change waits for, or "" if that is known or only time has to pass.

    A group that waits for another one is never the answer.
    """
    busy = {name: event for name, event in groups.items() if event.state not in IDLE_STATES}
    for name, event in sorted(busy.items(), key=lambda item: not item[1].is_blocked):
        is_reported = event.needs_operator or event.can_skip or event.state == GroupState.FAILING
        if event.in_health_check or is_reported:
            continue
        detail = event.detail
        if event.is_switching and event.reason:
            detail = f"{event.host}: {event.reason}"
        if event.state == GroupState.STARTING:
            return f"{name} is still starting: {detail}"
        return f"{name}: {detail}" if name else detail
    return "" if busy else summary


class FailedRequests:
    """A filter that reports the first failed request, and then each doubling of their number."""

    def __init__(self) -> None:
        self._next_errors = 1

    def describe_increase(self, traffic: TrafficSummary | None) -> str:
        if traffic is None or traffic.errors < self._next_errors:
            return ""
        self._next_errors = 2 * traffic.errors
        return traffic.describe_counts()


class GroupLog:
    """The lasting lines about one group. Unless it `lists_hosts`, ordinary progress has none."""

    def __init__(self, name: str, *, lists_hosts: bool) -> None:
        self._name = name
        self._lists_hosts = lists_hosts
        self._told: set[object] = set()
        self._problem = ""
        self._failed_requests = FailedRequests()

    def describe_changes(self, event: RolloutEvent) -> Iterator[str]:
        prefix = f"{self._name}: " if self._name else ""
        if event.is_rolling_back:
            if self._is_news("rollback"):
                yield f"{prefix}rolling back"
        else:
            if self._lists_hosts:
                yield from self._describe_hosts(event)
            if line := self._failed_requests.describe_increase(event.traffic):
                yield prefix + line
        if problem := self._describe_new_problem(event):
            yield prefix + problem

    def _describe_hosts(self, event: RolloutEvent) -> Iterator[str]:
        prefix = f"{self._name} on " if self._name else ""
        if event.state == GroupState.STARTING and self._is_news("start"):
            yield f"{self._name}: starting on {event.total} host{'' if event.total == 1 else 's'}"
        for host, position in event.updating.items():
            if self._is_news((position - 1) // ceil(event.total / HOST_LINES_MAX)):
                yield f"{prefix}{host}: updating ({position}/{event.total})"
        if event.is_switching and not event.total and self._is_news(("host", event.host)):
            yield f"{event.host}: updating"

    def _describe_new_problem(self, event: RolloutEvent) -> str:
        """Return what needs the operator, unless only a count or a time in it has changed."""
        if event.state == GroupState.FAILING:
            return event.detail if self._is_news(_omit_numbers(event.detail)) else ""
        problem = ""
        if event.needs_operator:
            problem = f"{event.state}: {event.detail}"
        elif event.can_skip:
            problem = event.detail
        is_repeated = _omit_numbers(problem) == _omit_numbers(self._problem)
        self._problem = problem
        return "" if is_repeated else problem

    def _is_news(self, subject: object) -> bool:
        is_new = subject not in self._told
        self._told.add(subject)
        return is_new


def _omit_numbers(text: str) -> str:
    """Remove counts and times, but not the digits in a name such as web2."""
    return re.sub(r" ?(?<![\w.-])\d[\d.]*( (s|min|h|d)\b)?", "", text)
