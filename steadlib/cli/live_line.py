"""Show a status line with the running operation and its elapsed time.

On a terminal, a thread redraws the line every second, so that it updates even while the command
waits for another program. `console.write_stderr_line` erases the line before it prints a message.
Only one status line exists at a time, so nested operations are not shown.

A log file or a pipe receives an ordinary line whenever the command has been silent for a while.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from steadlib.cli import console

ERASE: Final = console.ERASE_LINE
ERASE_ABOVE: Final = "\x1b[A\x1b[K"
QUIET_PERIOD_S: Final = 10  # After this many seconds without output, users start to suspect a hang.
REPEAT_PERIOD_S: Final = 20  # A step of ten minutes then adds 30 lines to a log.


class LiveLine:
    """A self-updating status of one or more lines. `text` builds it from the elapsed seconds."""

    def __init__(self, text: Callable[[int], str], *, after_s: float = 0) -> None:
        self._text = text
        self._after_s = after_s  # The line appears only after this many seconds.
        self._started_s = time.monotonic()
        self._stopped = threading.Event()

    def start(self) -> None:
        console.erase_sequence = ERASE
        threading.Thread(target=self._run, name="live line", daemon=True).start()

    def stop(self) -> None:
        with console.stderr_lock:
            self._stopped.set()
            write(console.erase_sequence or ERASE)
            console.erase_sequence = ""

    def _run(self) -> None:
        while True:
            elapsed_s = time.monotonic() - self._started_s
            with console.stderr_lock:
                if self._stopped.is_set():
                    return
                if elapsed_s >= self._after_s:
                    text = console.hint_rewriters.messages(self._text(int(elapsed_s)))
                    self._draw(text.split("\n"))
            self._stopped.wait(1 - elapsed_s % 1)  # Wake up at the next whole second.

    def _draw(self, lines: list[str]) -> None:
        max_length = console.get_terminal_width(sys.stderr) - 1
        write(console.erase_sequence + "\n".join(line[:max_length] for line in lines))
        console.erase_sequence = ERASE + ERASE_ABOVE * (len(lines) - 1)


class LoggedLine:
    """The counterpart of LiveLine for a log, which prints the status during long silences."""

    def __init__(self, text: Callable[[int], str]) -> None:
        self._text = text
        self._started_s = time.monotonic()
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name="logged line", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()

    def _run(self) -> None:
        period_s: float = QUIET_PERIOD_S
        delay_s = min(period_s, 1)  # A brief operation is not worth a line, even after a silence.
        while not self._stopped.wait(delay_s):
            if time.monotonic() - console.last_message_s >= period_s:
                console.write_stderr_line(self._text(int(time.monotonic() - self._started_s)))
                period_s = REPEAT_PERIOD_S
            delay_s = console.last_message_s + period_s - time.monotonic()


def write(text: str) -> None:
    # The terminal may be gone, or standard error may be closed.
    with suppress(OSError, ValueError, AttributeError):
        sys.stderr.write(text)
        sys.stderr.flush()


@contextmanager
def show_still_running(label: str) -> Iterator[None]:
    """Show that a program is running once no message has been printed for a while."""
    if console.erase_sequence or sys.stderr is None:
        yield
        return
    # Count from the last message, because several short programs can add up to a long silence.
    after_s = max(0.0, QUIET_PERIOD_S - (time.monotonic() - console.last_message_s))

    def describe(elapsed_s: int) -> str:
        return f"  {label} is still running ({elapsed_s} s)"

    is_terminal = console.supports_color(sys.stderr)
    line = LiveLine(describe, after_s=after_s) if is_terminal else LoggedLine(describe)
    line.start()
    try:
        yield
    finally:
        line.stop()
