"""Generate the variants of a text file that different editors and operating systems produce.

A form is one such variant, for example UTF-16 or Windows line endings.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import StrEnum

# Group 1 matches a quoted value, and group 2 matches a space outside quotes.
UNQUOTED_SPACE = re.compile(r"""("[^"\n]*"|'[^'\n]*')|([ ])""")


class Writer(StrEnum):
    """The author of a file, which determines the variants that are realistic for it."""

    PERSON = "person"
    PROGRAMMER = "programmer"  # The language's own tools report wrong quotation marks.
    TOOL = "tool"  # The file is generated, but Git or an editor may still convert it.


def generate_forms(text: str, writer: Writer = Writer.PERSON) -> Iterator[tuple[str, bytes]]:
    """Yield the name and the bytes of each variant of the text.

    The text must contain a non-ASCII character, or several encodings would be identical.
    """
    assert re.search(r"[\u0080-\u00ff]", text), "write an umlaut into a comment"
    yield "byte order mark", text.encode("utf-8-sig")
    yield "UTF-16", text.encode("utf-16")
    yield "UTF-16 without a mark", text.encode("utf-16-le")
    yield "Latin-1", text.encode("latin-1")
    yield "Windows line ends", text.replace("\n", "\r\n").encode()
    yield "line ends of old Macs", text.replace("\n", "\r").encode()
    if writer is Writer.TOOL:
        return
    yield "blank lines around it", f"\n\n{text}\n \n".encode()
    yield "blanks at line ends", text.replace("\n", "  \n").encode()
    yield "no line end at the end", text.rstrip("\n").encode()
    if writer is Writer.PROGRAMMER:
        return
    yield (
        "typographic quotation marks",
        re.sub(
            r'"([^"\n]*)"', "\u201c\\1\u201d", re.sub(r"'([^'\n]*)'", "\u2018\\1\u2019", text)
        ).encode(),
    )
    yield "no-break spaces", UNQUOTED_SPACE.sub(lambda match: match[1] or "\u00a0", text).encode()


def generate_wrong_names(name: str) -> Iterator[str]:
    """Yield likely misspellings of a file name: a different case, or a hidden `.txt` suffix."""
    folder, slash, basename = name.rpartition("/")
    yield from (
        f"{folder}{slash}{variant}"
        for variant in dict.fromkeys(
            (basename.capitalize(), basename.upper(), basename.lower(), f"{basename}.txt")
        )
        if variant != basename
    )
