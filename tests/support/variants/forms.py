"""The forms in which a text is saved, and the names that its file gets."""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import StrEnum

OUTSIDE = re.compile(r"""("[^"\n]*"|'[^'\n]*')|([ ])""")  # a blank, but not one of a quoted value


class Writer(StrEnum):
    """What has written a file decides what happens to it."""

    PERSON = "person"
    PROGRAMMER = "programmer"  # in a language whose own tool explains wrong quotation marks
    TOOL = "tool"  # nobody edits it; git and editors still save it in another form


def forms(text: str, writer: Writer = Writer.PERSON) -> Iterator[tuple[str, bytes]]:
    """Each form with its bytes. The text needs a character beyond ASCII, else it is the same in
    many encodings.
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
    yield "no-break spaces", OUTSIDE.sub(lambda found: found[1] or "\u00a0", text).encode()


def names(name: str) -> Iterator[str]:
    """The names that a file gets where letter case does not matter, and where Windows hides the end
    of a name.
    """
    folder, slash, own = name.rpartition("/")
    yield from (
        f"{folder}{slash}{each}"
        for each in dict.fromkeys((own.capitalize(), own.upper(), own.lower(), f"{own}.txt"))
        if each != own
    )
