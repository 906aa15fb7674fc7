"""Find the tags that join two lines which Habitat 1.6 keeps apart.

Habitat 1.6 keeps the line break after a block tag that is alone on its line, so its templates
remove the preceding line break with `{{~#if …}}`. Habitat 2 and Stead remove the tag's whole line.
Together with the tilde, that removes both line breaks.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from hart.template.habitat import restore
from hart.template.lexer import INLINE, Tag, pieces, stands_alone
from hart.template.source import TemplateSource

JOINED_LINES_WARNING: Final = (
    "the ~ in this tag joins the lines before and after it, unlike in Habitat 1.6: "
    "remove the ~ from each block tag that is alone on its line"
)


def find_joined_line(text: str, *, name: str) -> int | None:
    """Return the line of the first such tag, or None. Raise TemplateError for invalid syntax."""
    return next(iter_joined_lines(text, name=name), None)


def iter_joined_lines(text: str, *, name: str) -> Iterator[int]:
    if "{{~" not in text:
        return
    text = restore(text)
    source = TemplateSource(name, text)
    content_start, content_end = len(text) - len(text.lstrip()), len(text.rstrip())
    for tag in pieces(source):
        if (
            isinstance(tag, Tag)
            and tag.kind not in INLINE
            and text.startswith("{{~", tag.at)
            and not text.endswith("~}}", 0, tag.end)
            and content_start < tag.at
            and tag.end < content_end
            and stands_alone(text, tag.at, tag.end)
        ):
            yield source.line_of(tag.at)
