"""Replace each `{{> name}}` with the text and tags of the named template.

A partial sees the data and block parameters of the place that includes it. If the tag is alone on
its line, the lines of the partial get the tag's indentation. Rendering errors point to the tag.
"""

from __future__ import annotations

import textwrap
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Final

from hart.template.habitat import restore
from hart.template.lexer import TEMPLATE_WORDS, Piece, Tag, TagKind, pieces, stands_alone
from hart.template.source import TemplateSource
from steadlib.limits import TEMPLATE_MAX
from steadlib.text import decode_text

# A function that returns the content of the template with the given name, or None if there is none.
FindPartial = Callable[[str], str | bytes | None]
# The nesting depth of partials. This limit also stops a partial that includes itself.
PARTIAL_DEPTH: Final = 16


def expand_partials(source: TemplateSource, find_partial: FindPartial | None) -> list[Piece]:
    """Return a template's pieces with all partials included, within the limits of one template."""
    size = len(source.text)

    def expand(current: TemplateSource, depth: int) -> Iterator[Piece]:
        nonlocal size
        for piece in pieces(current):
            if isinstance(piece, str) or piece.kind is not TagKind.PARTIAL:
                yield piece
                continue
            if depth == PARTIAL_DEPTH:
                raise current.error(
                    piece.at, "partials include each other or are nested too deeply"
                )
            partial = _load_partial(current, piece, find_partial)
            size += len(partial.text)
            if size > TEMPLATE_MAX:
                raise source.limit(f"is larger than {TEMPLATE_MAX} bytes with its partials")
            yield from (_relocate(included, piece) for included in expand(partial, depth + 1))

    expanded = list(expand(source, 0))
    if sum(len(piece.words) for piece in expanded if isinstance(piece, Tag)) > TEMPLATE_WORDS:
        raise source.limit(f"has more than {TEMPLATE_WORDS} tokens with its partials")
    return expanded


def _load_partial(
    source: TemplateSource, tag: Tag, find_partial: FindPartial | None
) -> TemplateSource:
    if find_partial is None:
        raise source.error(
            tag.at,
            "partials are supported only in config/ and config_install/",
            next="copy the text into this template",
        )
    if len(tag.words) != 1:
        raise source.error(
            tag.at,
            "a partial takes a file name and no arguments",
            next="to select its data, write {{#with VALUE}}{{> NAME}}{{/with}}",
        )
    name = tag.words[0].text.strip("\"'[]")
    content = find_partial(name)
    if content is None:
        raise source.error(
            tag.at,
            f"the partial {name} does not exist",
            next="use the file's path relative to config/ or config_install/",
        )
    text = restore(decode_text(content, subject=name))
    if stands_alone(source.text, tag.at, tag.end):
        line_start = tag.at - source.column_of(tag.at) + 1
        indentation = source.text[line_start : tag.at]
        if len(indentation) * text.count("\n") > TEMPLATE_MAX:
            raise source.limit(f"indents the partial {name} by more than {TEMPLATE_MAX} bytes")
        text = textwrap.indent(text, indentation)
    return TemplateSource(name, text)


def _relocate(piece: Piece, partial_tag: Tag) -> Piece:
    """Give an included tag the source position of the tag that includes it."""
    if isinstance(piece, str):
        return piece
    words = tuple(replace(word, at=partial_tag.at) for word in piece.words)
    return Tag(piece.kind, words, partial_tag.at, partial_tag.end)
