"""Measure text, wrap lines and lay out tables for a terminal.

Control characters are escaped. Words are never split, so that users can copy a package name or a
path.
"""

from __future__ import annotations

import codecs
import json
import re
import unicodedata
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

EMPTY_CELL: Final = "-"  # The placeholder for an empty cell.
COLOUR: Final = re.compile(r"\x1b\[[0-9;:]{0,40}m")  # An ANSI colour code, such as ESC [1;31m.
# A timestamp as the depot sends it, such as `2026-01-31T23:00:00.123456`.
FRACTIONAL_TIMESTAMP: Final = re.compile(
    r"(?P<seconds>[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2})\.[0-9]+"
)
# The start of a colour code, or a carriage return, at the end of the text.
INCOMPLETE_SEQUENCE: Final = re.compile(r"(?:\x1b(?:\[[0-9;:]{0,40})?|\r)\Z")
COLUMN_GAP: Final = "  "
# Values from columns that do not fit are printed on extra lines with this indentation and gap.
OVERFLOW_INDENT: Final = " " * 4
OVERFLOW_GAP: Final = " " * 3


def format_value(value: Any) -> str:
    """Format a value for a table cell, escaping control characters."""
    if value is None or value == "":
        return EMPTY_CELL
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, (list, tuple)):
        return ", ".join(format_value(item) for item in value) or EMPTY_CELL
    return "".join(char if char.isprintable() else repr(char)[1:-1] for char in str(value))


def format_cell(column: str, value: Any) -> str:
    """Format a value for a column, dropping the microseconds of depot UTC timestamps."""
    formatted = format_value(value)
    if column.endswith("_at") and (match := FRACTIONAL_TIMESTAMP.fullmatch(formatted)):
        return f"{match['seconds']}Z"
    return formatted


def escape_controls(text: str) -> str:
    """Escape all control characters except newline and tab.

    Messages need this because they can contain names from untrusted sources.
    """
    return "".join(
        char if char.isprintable() or char in "\n\t" else repr(char)[1:-1] for char in text
    )


class SafeOutputDecoder:
    """An incremental decoder that makes untrusted output safe to print on a terminal.

    It removes colour codes and escapes other control characters.
    """

    def __init__(self) -> None:
        self._decoder = codecs.getincrementaldecoder("utf-8")("backslashreplace")
        self._pending = ""

    def feed(self, block: bytes) -> str:
        decoded = self._pending + self._decoder.decode(block)
        # Hold back an incomplete colour code or line ending until the next block.
        incomplete = INCOMPLETE_SEQUENCE.search(decoded)
        self._pending = decoded[incomplete.start() :] if incomplete else ""
        complete = decoded.removesuffix(self._pending)
        return escape_controls(COLOUR.sub("", complete).replace("\r\n", "\n"))


def escape_document(document: str, encoding: str, *, toml: bool = False) -> str:
    """Escape unprintable and unencodable characters in a JSON or TOML document."""
    if document.isascii() and "\x7f" not in document:
        return document
    unsafe = {
        char
        for char in set(document)
        if char > "~" and not (char.isprintable() and is_encodable(char, encoding))
    }
    return document.translate({ord(char): escape_character(char, toml=toml) for char in unsafe})


def is_encodable(char: str, encoding: str) -> bool:
    try:
        char.encode(encoding)
    except UnicodeEncodeError, LookupError:
        return False
    return True


def escape_character(char: str, *, toml: bool) -> str:
    if ord(char) < 0x10000:
        return f"\\u{ord(char):04x}"
    return f"\\U{ord(char):08x}" if toml else json.dumps(char)[1:-1]


def display_width(word: str) -> int:
    """Return the display width of text that contains no control characters."""
    if word.isascii():
        return len(word)
    width = 0
    for char in word:
        if not unicodedata.combining(char):
            is_wide = unicodedata.east_asian_width(char) in "WF"  # Wide or fullwidth.
            width += 2 if is_wide else 1
    return width


def wrap(text: str, width: int, *, indent: str = "", hang: str | None = None) -> list[str]:
    """Wrap text between words into lines of at most `width` terminal cells.

    `indent` is the prefix of the first line, and `hang` is the prefix of the other lines.
    """
    lines: list[str] = []
    line = indent
    used_width = display_width(indent)
    has_words = False
    for word in text.split(" "):
        size = display_width(word)
        if has_words and used_width + 1 + size > width:
            lines.append(line.rstrip())
            line = indent if hang is None else hang
            used_width = display_width(line)
            has_words = False
        if has_words:
            line += " "
            used_width += 1
        line += word
        used_width += size
        # The terminal wraps an overlong word itself, so continue from the column where the word
        # ends.
        if used_width > width:
            used_width = used_width % width or width
        has_words = True
    return [*lines, line.rstrip()]


def measure_columns(rows: Sequence[Sequence[str]]) -> list[int]:
    """Return the width of each column in terminal cells."""
    return [max(map(display_width, column)) for column in zip(*rows, strict=True)]


def format_table(
    rows: Sequence[Mapping[str, str]],
    columns: Sequence[str],
    width: int,
    *,
    style_header: Callable[[str], str] = str,
    style_label: Callable[[str], str] = str,
) -> list[str]:
    """Return the lines of a table that fits into `width` terminal cells.

    If a column does not fit, its nonempty values are printed below their rows, labelled with the
    column name. `style_header` styles the header, and `style_label` styles those labels.
    """
    titles = {column: column.replace("_", " ") for column in columns}
    widths = {
        column: max(display_width(titles[column]), *(display_width(row[column]) for row in rows))
        for column in columns
    }
    fitting: list[str] = []
    for column in columns:
        used_width = sum(widths[other] + len(COLUMN_GAP) for other in fitting)
        if not fitting or used_width + widths[column] <= width:
            fitting.append(column)
    overflowing = [column for column in columns if column not in fitting]

    def format_line(values: Mapping[str, str], style: Callable[[str], str] = str) -> str:
        padded = [
            style(values[column]) + " " * (widths[column] - display_width(values[column]))
            for column in fitting
        ]
        return COLUMN_GAP.join(padded).rstrip()

    lines = [format_line(titles, style_header)]
    for row in rows:
        lines.append(format_line(row))
        cells = [
            (titles[column], row[column]) for column in overflowing if row[column] != EMPTY_CELL
        ]
        lines += _format_overflow(cells, width, style_label)
    return lines


def _format_overflow(
    cells: Sequence[tuple[str, str]], width: int, style_title: Callable[[str], str]
) -> list[str]:
    """Lay out (column title, value) pairs below a row, with as many on each line as fit."""
    lines: list[str] = []
    used_width = 0  # The width of the last line, or 0 if there is none yet.
    for title, value in cells:
        cell_width = display_width(title) + 1 + display_width(value)
        if used_width and used_width + len(OVERFLOW_GAP) + cell_width <= width:
            lines[-1] += f"{OVERFLOW_GAP}{style_title(title)} {value}"
            used_width += len(OVERFLOW_GAP) + cell_width
            continue
        # Wrap before styling the title, because colour codes take up no width.
        first_line, *continuation_lines = wrap(
            f"{title} {value}", width, indent=OVERFLOW_INDENT, hang=OVERFLOW_INDENT + "  "
        )
        after_title = first_line[len(OVERFLOW_INDENT) + len(title) :]
        lines += [f"{OVERFLOW_INDENT}{style_title(title)}{after_title}", *continuation_lines]
        # Nothing is added to the last line of a wrapped value.
        used_width = width if continuation_lines else len(OVERFLOW_INDENT) + cell_width
    return lines
