"""Show the progress of a change, for `stead apply`, `stead up` and every rollout.

A terminal gets one line for each group, which is updated in place. A log gets one line for each
real change. Both get a lasting line for whatever needs attention, and for a long wait.
"""

import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from msgspec.structs import replace

from steadlib.cli import console
from steadlib.cli.live_line import LiveLine
from supervisor.base.control.progress import FleetEvent, RolloutEvent, WarningEvent, get_event
from supervisor.client.progress_text import GroupLog, explain_wait, format_lines

# After this long without progress, the user is told what the change waits for.
REMINDER_DELAY_S: Final = 20.0
BLOCKED_REMINDER_DELAY_S: Final = 5.0  # An ordinary change can be blocked for a moment too.


class RolloutDisplay:
    """The progress output of one command. Messages not about a change go to `fallback`."""

    def __init__(self, fallback: Callable[[str], None], indent: str) -> None:
        self._fallback = fallback
        self._indent = indent
        # A non-empty `erase_sequence` means that another live line is already shown.
        self._is_live = console.supports_color(sys.stderr) and not console.erase_sequence
        self._groups: Mapping[str, RolloutEvent] = {}  # A single rollout has the name "".
        self._logs: dict[str, GroupLog] = {}
        self._printed: set[str] = set()
        self._live_lines: LiveLine | None = None
        self._reminder: threading.Timer | None = None
        self._explanation = ""

    def show(self, message: str) -> None:
        match get_event(message):
            case WarningEvent(left_out=left_out) if left_out:
                self._print_once(message)
            case RolloutEvent() as event:
                detail = message.removeprefix(f"{event.state}: ")
                self._update({"": replace(event, detail=detail)}, "")
            case FleetEvent(groups):
                self._update(groups, message)
            case _:
                self._fallback(message)

    def close(self) -> None:
        self._cancel_reminder()
        if self._live_lines is not None:
            self._live_lines.stop()

    def _update(self, groups: Mapping[str, RolloutEvent], summary: str) -> None:
        """Show the groups' events. `summary` says what is awaited if no group is changing."""
        has_advanced = _list_positions(groups) != _list_positions(self._groups)
        self._groups = groups
        for name, event in groups.items():
            log = self._logs.setdefault(name, GroupLog(name, lists_hosts=not self._is_live))
            for line in log.describe_changes(event):
                self._print(line)
        self._explanation = explain_wait(groups, summary)
        if has_advanced or self._reminder is None:
            self._restart_reminder()
        if self._is_live and groups:
            self._draw()

    def _draw(self) -> None:
        def render(elapsed_s: int) -> str:
            lines = map(console.escape_controls, format_lines(self._groups, elapsed_s))
            return "\n".join(self._indent + line for line in lines)

        if self._live_lines is None:
            self._live_lines = LiveLine(render)
            self._live_lines.start()

    def _print(self, line: str) -> None:
        console.say_wrapped(self._indent + line)

    def _print_once(self, line: str) -> None:
        if line and line not in self._printed:
            self._printed.add(line)
            self._print(line)

    def _restart_reminder(self) -> None:
        self._cancel_reminder()
        is_blocked = any(event.is_blocked for event in self._groups.values())
        delay_s = BLOCKED_REMINDER_DELAY_S if is_blocked else REMINDER_DELAY_S
        self._reminder = threading.Timer(delay_s, self._remind)
        self._reminder.daemon = True
        self._reminder.start()

    def _remind(self) -> None:
        self._reminder = None  # The next event starts another one.
        self._print_once(self._explanation)

    def _cancel_reminder(self) -> None:
        if (reminder := self._reminder) is not None:
            reminder.cancel()


def _list_positions(groups: Mapping[str, RolloutEvent]) -> list[tuple[object, ...]]:
    return [
        (name, event.state, event.finished, event.host, event.in_health_check, event.is_blocked)
        for name, event in groups.items()
    ]


@contextmanager
def show_progress(
    fallback: Callable[[str], None] = lambda _: None, *, indent: str = ""
) -> Iterator[Callable[[str], None]]:
    """Yield a callback for the progress messages of a request that may wait for a change.

    The reason for a rollback is not printed, because the command's error reports it.
    """
    display = RolloutDisplay(fallback, indent)
    try:
        yield display.show
    finally:
        display.close()
