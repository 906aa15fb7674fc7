"""Show the progress of a rollout as one line per host, with a progress bar on a terminal."""

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from steadlib.cli import console
from steadlib.cli.live_line import LiveLine
from supervisor.base.control.progress import RolloutEvent, TrafficSummary, WarningEvent, get_event

BAR_WIDTH: Final = 20
# After this long without progress, the user is told what the rollout waits for.
REMINDER_DELAY_S: Final = 20.0


def format_bar(event: RolloutEvent, elapsed_s: int) -> str:
    """Return a status line such as `[=====     ] 1/2 hosts, 12 s, web2: health checks`."""
    text = f"{elapsed_s} s, {describe_activity(event)}"
    if event.traffic is not None and event.traffic.errors:
        text += f", failed requests: {event.traffic.errors}"
    if not event.total:  # Supervisors of old releases send no counts.
        return text
    filled = "=" * (BAR_WIDTH * event.finished // event.total)
    return f"[{filled:<{BAR_WIDTH}}] {event.finished}/{event.total} hosts, {text}"


def describe_activity(event: RolloutEvent) -> str:
    if event.is_rolling_back:
        return "rolling back"
    if event.needs_operator or not event.host:
        return event.state
    if event.is_switching:
        activity = "health checks" if event.in_health_check else "updating"
    else:
        activity = "preparing" if event.state == "preparing" else "waiting"
    return f"{event.host}: {activity}"


class FailedRequests:
    """A filter that reports the first failed request, and then each doubling of their number."""

    def __init__(self) -> None:
        self._next_errors = 1

    def describe_increase(self, traffic: TrafficSummary | None) -> str:
        if traffic is None or traffic.errors < self._next_errors:
            return ""
        self._next_errors = 2 * traffic.errors
        return traffic.describe_counts()


class RolloutDisplay:
    """The progress output of one command. Messages not about a rollout go to `fallback`."""

    def __init__(self, fallback: Callable[[str], None], indent: str) -> None:
        self._fallback = fallback
        self._indent = indent
        self._printed: set[str] = set()
        self._latest = RolloutEvent(state="preparing")
        self._failed_requests = FailedRequests()
        self._bar: LiveLine | None = None
        self._reminder: threading.Timer | None = None

    def show(self, message: str) -> None:
        event = get_event(message)
        if isinstance(event, WarningEvent) and event.left_out:
            self._print_once(message)
            return
        if not isinstance(event, RolloutEvent):
            self._fallback(message)
            return
        self._latest = event
        self._start_bar()
        self._cancel_reminder()
        detail = message.removeprefix(f"{event.state}: ")
        if event.is_rolling_back:
            self._print_once("rolling back")
        else:
            for host, position in event.updating.items():
                self._print_once(f"{host}: updating ({position}/{event.total})")
            if event.is_switching and not event.total:
                self._print_once(f"{event.host}: updating")
            if line := self._failed_requests.describe_increase(event.traffic):
                self._print(line)
        if event.needs_operator:
            self._print(f"{event.state}: {detail}")
        elif event.can_skip:
            self._print(detail)
        elif not event.in_health_check:
            if event.is_switching and event.reason:
                detail = f"{event.host}: {event.reason}"
            self._remind_later(detail)

    def close(self) -> None:
        self._cancel_reminder()
        if self._bar is not None:
            self._bar.stop()

    def _print(self, line: str) -> None:
        console.say(self._indent + line)

    def _print_once(self, line: str) -> None:
        if line not in self._printed:
            self._printed.add(line)
            self._print(line)

    def _start_bar(self) -> None:
        # A non-empty `erase_sequence` means that another live line is already shown.
        if self._bar is None and not console.erase_sequence and console.supports_color(sys.stderr):
            self._bar = LiveLine(
                lambda elapsed_s: (
                    self._indent + console.escape_controls(format_bar(self._latest, elapsed_s))
                )
            )
            self._bar.start()

    def _remind_later(self, line: str) -> None:
        self._reminder = threading.Timer(REMINDER_DELAY_S, self._print_once, [line])
        self._reminder.daemon = True
        self._reminder.start()

    def _cancel_reminder(self) -> None:
        if self._reminder is not None:
            self._reminder.cancel()


@contextmanager
def show_progress(
    fallback: Callable[[str], None] = lambda _: None, *, indent: str = ""
) -> Iterator[Callable[[str], None]]:
    """Yield a callback for the progress messages of a request that may wait for a rollout.

    The reason for a rollback is not printed, because the command's error reports it.
    """
    display = RolloutDisplay(fallback, indent)
    try:
        yield display.show
    finally:
        display.close()
