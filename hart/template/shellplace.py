"""Determine the shell quoting context of each template tag in a script.

A tag can be in a command word, in quotes, in a comment or in a here-document. Tags are treated as
opaque words, and both branches of a template's `if` are scanned in sequence. `$( … )` starts a new
command context, even inside double quotes. See POSIX.1-2017, Shell Command Language, sections 2.2,
2.3 and 2.7.4.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple


class ShellPlace(StrEnum):
    """A quoting context, which determines how the shell interprets characters."""

    WORD = "word"
    SINGLE = "single quotes"
    DOUBLE = "double quotes"
    BACKQUOTE = "backquotes"
    COMMENT = "comment"
    HERE = "here-document"
    HERE_RAW = "here-document without expansion"


# A token that can change the context: a backslash escape, `<<` or `<<<`, `(` or `$(`, a quote, `)`,
# `#` or a newline.
STRUCTURE = re.compile(r"""\\. | <<<? | \$?\( | ['"`()\#\n]""", re.VERBOSE | re.DOTALL)
CLOSES = {'"': '"', "`": "`", "(": ")"}  # The closing character for each opening one.
# What follows `<<` in a here-document, such as EOF, -EOF, 'EOF', "EOF" or \EOF.
DELIMITER = re.compile(
    r"(?P<dash>-?)[ \t]*(?:"
    r"'(?P<single_quoted>[^'\n]+)'"
    r'|"(?P<double_quoted>[^"\n]+)"'
    r"|(?P<backslash>\\?)(?P<bare>[A-Za-z0-9_.-]+))"
)


class _HereDocument(NamedTuple):
    delimiter: str
    is_raw: bool  # Whether the delimiter is quoted, which disables expansion.
    is_indented: bool  # Whether `<<-` allows tabs before the closing delimiter.


def _parse_here_document(match: re.Match[str]) -> _HereDocument:
    """Return the here-document that a match of `DELIMITER` announces."""
    return _HereDocument(
        delimiter=match["single_quoted"] or match["double_quoted"] or match["bare"],
        is_raw=match["bare"] is None or bool(match["backslash"]),
        is_indented=bool(match["dash"]),
    )


def places(text: str, tags: Iterable[tuple[int, int]]) -> dict[int, ShellPlace]:
    """Return the context of each tag by start offset, given sorted (start, end) pairs."""
    return _Scanner(text, list(tags)).run()


class _Scanner:
    """A single-pass script scanner. `stack` holds the open quotes and parentheses."""

    def __init__(self, text: str, tags: list[tuple[int, int]]) -> None:
        self.tags = tags
        self.found: dict[int, ShellPlace] = {}  # The context of each tag, by start offset.
        # Overwrite the tags, so that their quotes are not mistaken for shell syntax.
        masked = list(text)
        for start, end in tags:
            masked[start:end] = "x" * (end - start)
        self.text = "".join(masked)
        self.stack: list[str] = []
        # The here-documents whose text starts on the next line.
        self.waiting: list[_HereDocument] = []

    def run(self) -> dict[int, ShellPlace]:
        position = 0
        while match := STRUCTURE.search(self.text, position):
            self.mark(position, match.start(), self.place)
            position = self.step(match)
        self.mark(position, len(self.text), self.place)
        return self.found

    @property
    def place(self) -> ShellPlace:
        """The context at the current position. The top level is treated like `( … )`."""
        innermost = self.stack[-1] if self.stack else "("
        return {"'": ShellPlace.SINGLE, '"': ShellPlace.DOUBLE, "`": ShellPlace.BACKQUOTE}.get(
            innermost, ShellPlace.WORD
        )

    def mark(self, start: int, end: int, place: ShellPlace) -> None:
        """Assign `place` to the remaining tags that begin between `start` and `end`."""
        while self.tags:
            offset, _tag_end = self.tags[0]
            if offset >= end:
                break
            del self.tags[0]
            assert offset >= start, offset
            self.found[offset] = place

    def step(self, match: re.Match[str]) -> int:
        """Process one match of `STRUCTURE`, and return the position at which to continue."""
        lexeme, start, end = match[0], match.start(), match.end()
        innermost = self.stack[-1] if self.stack else "("
        if innermost == "'":
            if lexeme == "'":
                self.stack.pop()
            # A backslash escapes nothing in single quotes, so scan the next character again.
            return start + 1
        if lexeme[0] == "\\":
            return end  # Skip the escaped character.
        if self.stack and lexeme == CLOSES[innermost]:
            self.stack.pop()
        elif lexeme in ('"', "`", "$("):
            self.stack.append(lexeme[-1])  # `$(` is pushed as `(`.
        elif innermost == '"':
            return end  # All other tokens are literal text in double quotes.
        elif lexeme in ("'", "("):
            self.stack.append(lexeme)
        elif lexeme == "#" and (start == 0 or self.text[start - 1] in " \t\n;&|()"):
            line_end = self.text.find("\n", start)
            line_end = len(self.text) if line_end < 0 else line_end
            self.mark(start, line_end, ShellPlace.COMMENT)
            return line_end
        elif lexeme == "<<" and (delimiter_match := DELIMITER.match(self.text, end)):
            self.waiting.append(_parse_here_document(delimiter_match))
            return delimiter_match.end()
        elif lexeme == "\n":
            return self.documents(end)
        return end

    def documents(self, position: int) -> int:
        """Scan the pending here-documents, and return the position after them."""
        for document in self.waiting:
            indentation = r"\t*" if document.is_indented else ""
            last_line = re.compile(f"^{indentation}{re.escape(document.delimiter)}$", re.MULTILINE)
            end = last_line.search(self.text, position)
            if end is not None:  # If the delimiter never appears, the << was an arithmetic shift.
                context = ShellPlace.HERE_RAW if document.is_raw else ShellPlace.HERE
                self.mark(position, end.start(), context)
                position = end.end()
        self.waiting.clear()
        return position
