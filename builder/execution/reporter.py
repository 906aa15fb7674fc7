"""Report the progress of a build on stderr.

The report lists each step with its duration and shows the end of a failed step's log. With -v, it
includes the full output of every step. A running step shows its time and the last line of its log.
"""

from __future__ import annotations

import re
import sys
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from msgspec import Struct

from builder.execution.faults import Fault
from builder.execution.process import TAIL_LINE_LENGTH_MAX, Log, tail
from builder.plan.private_content import without_credentials
from steadlib.cli.console import DIM, GREEN, RED, colorize, supports_color, warn, write_stderr_line
from steadlib.cli.duration import describe_duration
from steadlib.cli.live_line import LiveLine, LoggedLine
from steadlib.errors import BuildError, SteadError
from steadlib.files import translate_os_errors

# This prefix is a log format: a line that starts with it is also reported as a warning.
# Writers must use this constant.
WARNING_PREFIX = "warning: "
ADVICE_PREFIX = "advice: "  # Such a line is passed to `Reporter.advise`.
# Shell steps need their own prefix, because compilers print many irrelevant warnings.
STEP_WARNING_PREFIX = "stead: warning: "
ACTIVITY_LENGTH_MAX = 100  # This is enough to recognize a line of output.
EXCERPT_LINES = 6  # The number of lines that are shown from each end of a program's output.


class Reporter:
    """The progress display for one build.

    The `on_step_start` callback receives the name of each step as it starts. A brief reporter omits
    advice, and the progress of a build that goes well. Each of the `refused_faults` fails the
    build.
    """

    def __init__(
        self,
        *,
        verbose: bool = False,
        is_brief: bool = False,
        on_step_start: Callable[[str], None] = lambda _step: None,
        refused_faults: Collection[str] = (),
    ) -> None:
        self.verbose = verbose
        self._is_brief = is_brief
        self._refused_faults = refused_faults
        self.on_step_start = on_step_start
        self.live_line: LiveLine | LoggedLine | None = None
        self._log: Log | None = None
        self.step = ""
        self.started_s = 0.0
        self._noted: set[str] = set()

    def note(self, text: str) -> None:
        write_stderr_line(text)

    def progress(self, text: str) -> None:
        """Print a line that only shows how far the build has come."""
        if not self._is_brief:
            self.note(text)

    def note_once(self, text: str) -> None:
        """Print a note unless this method has already printed it."""
        if text not in self._noted:
            self._noted.add(text)
            self.note(text)

    def warning(self, text: str) -> None:
        warn(text)

    def advise(self, text: str) -> None:
        """Warn once about something that correct packages have too, unless the report is brief."""
        if not self._is_brief:
            self.warn_once(text)

    def fault(self, fault: Fault, text: str) -> None:
        """Warn about a fault, or raise BuildError if this build refuses it."""
        if fault in self._refused_faults:
            advice = f"correct that; or to deploy it anyway, add --accept {fault}"
            raise BuildError("the build", f"is not deployed: {text}", next=advice, fault=str(fault))
        self.warning(text)

    def warn_once(self, text: str) -> None:
        if text not in self._noted:
            self._noted.add(text)
            self.warning(text)

    def begin(self, step: str) -> None:
        self.clear()
        self.step = step
        self.started_s = time.monotonic()
        self.on_step_start(step)
        if self.verbose:
            self.note(f"== {step}")
        self.resume()

    def pause(self) -> None:
        """Hide the live timer until `resume()` so that another program can use the terminal."""
        self.clear()

    def resume(self) -> None:
        """Show the progress of the current step."""
        self.clear()
        is_live = not self.verbose and supports_color(sys.stderr)
        self.live_line = (LiveLine if is_live else LoggedLine)(self._describe_progress)
        self.live_line.start()

    def _describe_progress(self, _since_resumed_s: int) -> str:
        log = self._log
        lines = tail(log.path) if log and not log.output.file.closed else []
        # `tail` has replaced the escape character of each color.
        last_line = re.sub(r"�\[[\d;?]*[A-Za-z]", "", lines[-1]) if lines else "running"
        activity = _clean_line(without_credentials(last_line)).strip()[:ACTIVITY_LENGTH_MAX]
        return f"  {self.step:<10} {int(time.monotonic() - self.started_s):>6} s  … {activity}"

    def end(self, *, ok: bool) -> None:
        self.clear()
        duration = describe_duration(time.monotonic() - self.started_s)
        failure = "interrupted" if isinstance(sys.exception(), KeyboardInterrupt) else "failed"
        status = colorize("ok", GREEN, sys.stderr) if ok else colorize(failure, RED, sys.stderr)
        report = self.progress if ok else self.note
        report(f"  {self.step:<10} {duration:>8}  {status}")
        self.step = ""

    def clear(self) -> None:
        """Remove the live timer."""
        if self.live_line is not None:
            self.live_line.stop()
            self.live_line = None

    def show_failed_log(self, lines: Sequence[str], path: Path) -> None:
        """Print the end of a failed step's log, unless -v has already shown it."""
        if not self.verbose and lines:
            self.note("".join(f"  | {line}\n" for line in lines).rstrip("\n"))
            self.note(colorize(f"  complete log: {path}", DIM, sys.stderr))

    def show_output_ends(self, output: str, path: Path) -> None:
        """Print the first and last lines of a failed program, since either may name the cause."""
        lines = list(filter(str.strip, without_credentials(output).splitlines()))
        if len(lines) > 2 * EXCERPT_LINES:
            lines[EXCERPT_LINES:-EXCERPT_LINES] = ["…"]
        self.show_failed_log(list(map(_clean_line, lines)), path)

    @contextmanager
    def log_step(self, name: str, log: Log) -> Iterator[Tee]:
        """Report the block as a step, and close its log afterwards."""
        self.begin(name)
        started_s = time.monotonic()
        try:
            yield self.tee(log)
        except SteadError as error:
            log.line(f"failed: {error.describe()}")
            self.end(ok=False)
            error.data.setdefault("log", str(log.path))
            raise
        except BaseException:
            log.line("interrupted")
            self.end(ok=False)
            raise
        else:
            log.line(f"done in {describe_duration(time.monotonic() - started_s)}")
            self.end(ok=True)
        finally:
            log.close()

    def tee(self, log: Log) -> Tee:
        self._log = log
        # With -v, warnings are already echoed as part of the output.
        return Tee(log, echo=self.verbose, reporter=None if self.verbose else self)


class Tee(Struct, frozen=True):
    """A writer that sends output to a log and, with -v, also to stderr.

    Passwords and tokens in URLs are removed from both. The builder's warnings are always printed.
    """

    log: Log
    echo: bool
    reporter: Reporter | None

    def write(self, data: bytes, /) -> None:
        if b"://" in data:
            text = without_credentials(data.decode("utf-8", "surrogateescape"))
            data = text.encode("utf-8", "surrogateescape")
        self.log.write(data)
        if self.echo:
            sys.stderr.write(data.decode("utf-8", "replace"))
            sys.stderr.flush()

    def line(self, text: str) -> None:
        text = without_credentials(text)
        self.write(f"{text}\n".encode())
        if self.reporter is None:
            return
        if text.startswith(WARNING_PREFIX):
            self.reporter.warning(text.removeprefix(WARNING_PREFIX))
        elif text.startswith(ADVICE_PREFIX):
            self.reporter.advise(text.removeprefix(ADVICE_PREFIX))

    def warn(self, text: str) -> None:
        self.line(f"{WARNING_PREFIX}{text}")

    def advise(self, text: str) -> None:
        self.line(f"{ADVICE_PREFIX}{text}")


def read_step_warnings(path: Path) -> list[str]:
    """Return the warnings in a shell step's log that are addressed to the user."""
    with translate_os_errors(path), path.open(encoding="utf-8", errors="replace") as lines:
        return [
            _clean_line(line.removeprefix(STEP_WARNING_PREFIX))
            for line in lines
            if line.startswith(STEP_WARNING_PREFIX)
        ]


def _clean_line(line: str) -> str:
    """Remove colors and control characters from a program's line, and limit its length."""
    text = re.sub(r"\x1b\[[\d;]*m", "", line).expandtabs()
    return "".join(filter(str.isprintable, text))[:TAIL_LINE_LENGTH_MAX]
