"""Print the data, messages, warnings and errors of all commands.

Data goes to stdout and messages go to stderr. Colour and progress bars appear only on a terminal.
With `--json`, a command prints exactly one JSON document. Failing to write data is an error, but
failing to write a message is not. sys.stdout and sys.stderr can be None if they are closed.

On a terminal and under `watch`, tables have a header and aligned columns, and long text is wrapped
(see text_layout.py). Otherwise, each row is one tab-separated line.
"""

from __future__ import annotations

import json
import os
import re
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import IO, Any, BinaryIO, Final, TextIO

from msgspec import Struct

from steadlib.cli.text_layout import (
    display_width,
    escape_controls,
    escape_document,
    format_cell,
    format_table,
    format_value,
    wrap,
)
from steadlib.errors import SteadError, StorageError, UsageError
from steadlib.messages import to_plain

# Re-exported from text_layout.py.
__all__ = ["display_width", "escape_controls", "format_table", "format_value"]

# A callback that receives the number of completed units and the total, if known.
type Progress = Callable[[int, int | None], None]

# ANSI SGR codes.
RED = "31"
GREEN = "32"
YELLOW = "33"
BOLD = "1"
DIM = "2"
DEFAULT_WIDTH: Final = 80
COMMAND_PATTERN: Final = re.compile(r"\bstead [^;,]+")
NO_BREAK_SPACE: Final = "\u00a0"
HANGING_INDENT: Final = " " * 4
# The escape sequence that erases the status line of live_line.py, while one is shown.
erase_sequence = ""
ERASE_LINE: Final = "\r\x1b[K"
stderr_lock: Final = threading.RLock()  # It keeps `erase_sequence` in step with the screen.
last_message_s = time.monotonic()  # The time of the last message.
_warning_collectors: Final[list[Callable[[str], None]]] = []


class HintRewriters(Struct):
    """Functions that add the running command's target to the commands that its output suggests."""

    messages: Callable[[str], str] = str
    data: Callable[[str], str] = str
    is_local: Callable[[str], bool] | None = None  # Whether a command's words allow no target.


hint_rewriters: Final = HintRewriters()


def supports_color(stream: IO[str] | None) -> bool:
    """Return whether the stream is a colour terminal and NO_COLOR is not set."""
    return (
        stream is not None
        and stream.isatty()
        and not os.environ.get("NO_COLOR")
        and os.environ.get("TERM") != "dumb"
    )


def get_terminal_width(stream: IO[str]) -> int:
    """Return the width of the stream's terminal in columns, or 80 if it is unknown."""
    try:
        return os.get_terminal_size(stream.fileno()).columns or DEFAULT_WIDTH
    except OSError, ValueError:
        return DEFAULT_WIDTH


def get_output_width(*, include_pipes: bool = False) -> int | None:
    """Return the width for standard output, or None if a program reads the output.

    If `include_pipes` is true, also return a width when an interactive command is piped into a
    program such as `less`.
    """
    if sys.stdout is None:
        return None
    if (width := get_columns_override()) is not None:
        return width
    if sys.stdout.isatty():
        return get_terminal_width(sys.stdout)
    return get_terminal_width(sys.stderr) if include_pipes and is_run_interactively() else None


def get_columns_override() -> int | None:
    """Return the value of COLUMNS if the user or `watch` has set it, or None.

    If LINES is set too, both may come from GNU readline, which exports them to all child processes,
    including scripts. In that case, COLUMNS is used only if the command runs under `watch`.
    """
    columns = os.environ.get("COLUMNS", "")
    if not (columns.isascii() and columns.isdecimal()):
        return None
    width = int(columns[:9])  # The slice limits the cost of parsing a huge number.
    if width == 0:
        return None
    if "LINES" in os.environ and not runs_below("watch"):
        return None
    return width


def runs_below(program: str) -> bool:
    """Return whether `program` is among the four nearest ancestor processes.

    Checking several levels allows for a shell, `env` or `sudo` in between.
    """
    pid = os.getppid()
    for _ in range(4):
        try:
            # The file has the form `PID (NAME) STATE PPID …`.
            with open(f"/proc/{pid}/stat", errors="replace") as file:
                name, _, rest = file.read().partition("(")[2].rpartition(")")
        except OSError:
            return False
        if name == program:
            return True
        _state, parent_pid, *_ = rest.split()
        pid = int(parent_pid)
    return False


def is_run_interactively() -> bool:
    """Return whether this command was typed at a terminal rather than run by a script.

    A typed command either leads its process group or is the terminal's only command, as with
    `ssh -t HOST COMMAND` or `script -c`.
    """
    if sys.stderr is None or not sys.stderr.isatty():
        return False
    leader = os.getpgrp()
    if leader != os.getsid(0):
        # An interactive shell gives each command its own process group, but a script does not.
        return leader == os.getpid()
    # The group leader also leads the session. If the leader is `SHELL -c COMMAND`, the terminal was
    # opened only to run this command.
    try:
        with open(f"/proc/{leader}/cmdline", "rb") as file:
            return b"-c" in file.read().split(b"\0")
    except OSError:
        return False


def colorize(text: str, code: str, stream: IO[str] | None) -> str:
    return f"\x1b[{code}m{text}\x1b[0m" if supports_color(stream) else text


def write_stderr_line(line: str) -> None:
    """Write a line to standard error, if it is open."""
    global erase_sequence, last_message_s  # noqa: PLW0603  stderr is global as well
    last_message_s = time.monotonic()
    if sys.stderr is None:  # print() would fall back to standard output.
        return
    try:
        # Use a single write so that lines from different threads do not interleave.
        text = hint_rewriters.messages(line)
        with stderr_lock:
            print(f"{erase_sequence}{text}\n", end="", file=sys.stderr, flush=True)
            erase_sequence = erase_sequence and ERASE_LINE  # Nothing above is to be erased.
    except OSError:
        sys.stderr = None  # Otherwise Python fails at exit when it flushes the unwritten text.


def say(text: str) -> None:
    """Print a message to standard error."""
    write_stderr_line(escape_controls(text))


def say_wrapped(text: str, *, indent: str = "") -> None:
    """Print a message to standard error, wrapped if a person reads it.

    A suggested command stays on one line, because users copy it.
    """
    width = get_columns_override()
    if width is None and sys.stderr is not None and sys.stderr.isatty():
        width = get_terminal_width(sys.stderr)
    if width is None:
        say(indent + text)
        return
    text = hint_rewriters.messages(escape_controls(text))  # This can lengthen a command.
    text = COMMAND_PATTERN.sub(lambda command: command[0].replace(" ", NO_BREAK_SPACE), text)
    for line in wrap(text, width, indent=indent, hang=HANGING_INDENT):
        say(line.replace(NO_BREAK_SPACE, " "))


@contextmanager
def collect_warnings() -> Iterator[list[str]]:
    """Record the warnings that this process prints inside the block."""
    warnings: list[str] = []
    _warning_collectors.append(warnings.append)
    try:
        yield warnings
    finally:
        _warning_collectors.remove(warnings.append)


def warn(text: str) -> None:
    for collect in _warning_collectors:
        collect(escape_controls(text))
    _write_labelled("warning:", YELLOW, text)


def _write_labelled(label: str, color: str, text: str) -> None:
    lines = wrap_message(f"{label} {escape_controls(text)}")
    lines[0] = colorize(label, color, sys.stderr) + lines[0].removeprefix(label)
    for line in lines:
        write_stderr_line(line)


def standard_input() -> BinaryIO:
    """Return standard input as a binary stream, or raise UsageError if it is closed."""
    if sys.stdin is None:
        raise UsageError("standard input", "is closed")
    return sys.stdin.buffer


@contextmanager
def standard_output() -> Iterator[TextIO]:
    """Yield standard output, and flush it when the block exits.

    Raise BrokenPipeError if the reader has closed the pipe, and StorageError for other write
    errors.
    """
    if sys.stdout is None:
        raise StorageError("standard output", "is closed")
    try:
        yield sys.stdout
        sys.stdout.flush()
    except OSError as error:
        null = os.open(os.devnull, os.O_WRONLY)
        # Otherwise Python flushes again at exit and prints an error.
        os.dup2(null, sys.stdout.fileno())
        os.close(null)
        if isinstance(error, BrokenPipeError) or error.errno is None:
            raise
        raise StorageError("standard output", os.strerror(error.errno).lower()) from error


def show_lines(lines: Iterable[str]) -> None:
    """Print lines to standard output."""
    with standard_output() as out:
        for line in lines:
            print(hint_rewriters.data(line), file=out)


def get_encoding(stream: IO[str] | None) -> str:
    """Return the stream's encoding.

    In the C locale, return ASCII even though Python writes UTF-8.
    """
    locale = os.environ.get("LC_ALL") or os.environ.get("LC_CTYPE") or os.environ.get("LANG")
    if locale in ("C", "POSIX"):
        return "ascii"
    return getattr(stream, "encoding", None) or "utf-8"


def format_json(data: Any, *, indent: int | None = None, stream: IO[str] | None = None) -> str:
    """Serialize data as JSON, escaping characters that the stream cannot display.

    The stream defaults to standard output.
    """
    return escape_document(
        json.dumps(data, indent=indent, default=to_json_value, ensure_ascii=False),
        get_encoding(stream or sys.stdout),
    )


def to_json_value(value: object) -> object:
    return to_plain(value) if isinstance(value, Struct) else str(value)


def to_fields(record: Mapping[str, object] | Struct) -> Mapping[str, object]:
    return to_plain(record) if isinstance(record, Struct) else record


def show_json(data: Any) -> None:
    """Print one JSON document, preserving the order of its keys."""
    show_lines([format_json(data, indent=2)])


def show_outcome(data: Any, text: str, *, as_json: bool) -> None:
    """Print a command's result, either `data` as JSON on stdout or `text` on stderr."""
    if as_json:
        show_json(data)
    else:
        say(text)


def show_toml(document: str) -> None:
    show_lines(
        [escape_document(document, get_encoding(sys.stdout), toml=True).removesuffix("\n")]
        if document
        else []
    )


def show_rows(
    records: Sequence[Mapping[str, object] | Struct],
    columns: Sequence[str],
    *,
    as_json: bool,
    empty_message: str,
) -> None:
    """Print records as a table with the given columns, or as a JSON array.

    If the table would have no rows, print the message `empty_message` to stderr instead.
    """
    rows = [to_fields(record) for record in records]
    if as_json:
        show_json([dict(row) for row in rows])
    elif not rows:
        say(empty_message)
    elif (width := get_output_width()) is None:
        # Print tab-separated lines for tools such as grep and cut.
        show_lines(
            "\t".join(format_cell(column, row.get(column)) for column in columns) for row in rows
        )
    else:
        formatted = [
            # Wrapping could separate `stead` from its command, so hints are rewritten first.
            {name: hint_rewriters.data(format_cell(name, row.get(name))) for name in columns}
            for row in rows
        ]
        show_lines(
            format_table(
                formatted,
                columns,
                width,
                style_header=lambda word: colorize(word, BOLD, sys.stdout),
                style_label=lambda word: colorize(word, DIM, sys.stdout),
            )
        )


def show_fields(record: Mapping[str, object] | Struct, *, as_json: bool) -> None:
    """Print one record as a list of names and values, or as a JSON object.

    Long values are wrapped on a terminal.
    """
    fields = to_fields(record)
    if as_json:
        show_json(dict(fields))
        return
    margin = max((len(name) for name in fields), default=0) + 2
    width = get_output_width()
    lines: list[str] = []
    for name, value in fields.items():
        # A list gets one line per item, and its wrapped lines are indented further.
        if isinstance(value, list):
            items = value or ["-"]
            hanging_indent = " " * (margin + 2)
        else:
            items = [value]
            hanging_indent = " " * margin
        for index, item in enumerate(items):
            label = name if index == 0 else ""
            prefix = label.ljust(margin)
            if width is None:
                lines.append(prefix + format_value(item))
            else:
                lines += wrap(format_value(item), width, indent=prefix, hang=hanging_indent)
    show_lines(lines)


def wrap_message(message: str) -> list[str]:
    """Split a message into lines, and wrap them if standard error is a terminal."""
    lines = hint_rewriters.messages(message).split("\n")
    if sys.stderr is None or not sys.stderr.isatty():
        return lines
    return [
        wrapped
        for line in lines
        for wrapped in wrap(line, get_terminal_width(sys.stderr), hang="  ")
    ]


def show_error(error: SteadError, excerpt: str = "") -> None:
    """Print an error's subject, cause and next step to stderr, as JSON with `--json`.

    `excerpt` is the line of a file that has caused the error.
    """
    if "--json" in sys.argv:
        document: dict[str, object] = {
            "error": type(error).__name__,
            "thing": error.thing,
            "cause": error.cause,
            "next": error.next,
            "exit_code": error.exit_code,
            "error_code": error.error_code,
        }
        if error.data:
            document["data"] = error.data
        write_stderr_line(format_json(document, stream=sys.stderr))
        return
    _write_labelled("error:", RED, error.describe())
    if excerpt:
        say(excerpt)
    if error.next:  # Do not wrap this line, because users copy it.
        write_stderr_line(f"  next: {escape_controls(error.next)}")


def show_bug(error: Exception) -> None:
    """Print the traceback of an unexpected exception, and ask for a bug report."""
    write_stderr_line("".join(traceback.format_exception(error)).rstrip("\n"))
    write_stderr_line(
        f"{colorize('bug:', RED, sys.stderr)} unexpected error in stead: "
        "please report it with the lines above"
    )


@contextmanager
def progress_bar(label: str) -> Iterator[Progress]:
    """Yield a callback that updates a progress bar of bytes, shown only on a terminal."""
    if not supports_color(sys.stderr):
        yield lambda _done, _total, /: None
        return
    from rich.console import Console
    from rich.progress import BarColumn, DownloadColumn, TextColumn, TransferSpeedColumn
    from rich.progress import Progress as Bars

    columns = (
        TextColumn("{task.description}"),
        BarColumn(),
        DownloadColumn(),
        TransferSpeedColumn(),
    )
    with Bars(*columns, console=Console(stderr=True), transient=True) as bars:
        task = bars.add_task(label, total=None)
        yield lambda done, total, /: bars.update(task, completed=done, total=total)


def format_config_value(value: object) -> str:
    return "(none)" if value is None else format_json(value)
