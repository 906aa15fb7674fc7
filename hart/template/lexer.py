"""Split a template into literal text and tokenized tags, and apply whitespace control.

The rules follow Handlebars and the Rust crate that Habitat uses:
- A single backslash before `{{` makes the braces literal. With two or more backslashes, one is
  removed and the tag is evaluated.
- A `~` inside a tag strips all whitespace on that side of the tag.
- If a block, else, closing, partial or comment tag is alone on its line, the whole line is removed.
- `{{!-- … --}}` may contain `}}`, but `{{! … }}` may not.
- Everything in `{{{{raw}}}} … {{{{/raw}}}}` is literal text.

The tokens inside a tag are called words. Interpreting them is left to the parser.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from hart.template.source import TemplateSource

# Token limit per template. This many take about a second to compile.
TEMPLATE_WORDS: Final = 20_000


class TagKind(StrEnum):
    OUTPUT = "{{"
    RAW_OUTPUT = "{{{"
    OPEN = "{{#"
    CARET = "{{^"
    ELSE = "{{else"
    CLOSE = "{{/"
    RAW_OPEN = "{{{{"
    PARTIAL = "{{>"


class WordKind(StrEnum):
    """The type of a token.

    `NAME` is a path, a number, a keyword or a helper name. `MARK` is one of `(`, `)`, `=` and `|`.
    """

    NAME = "name"
    STRING = "string"
    MARK = "mark"


@dataclass(frozen=True, slots=True)
class TemplateWord:
    """One token of a tag. `at` is its offset in the source."""

    kind: WordKind
    text: str
    at: int


@dataclass(frozen=True, slots=True)
class Tag:
    """A tokenized tag. `at` and `end` are its start and end offsets in the source."""

    kind: TagKind
    words: tuple[TemplateWord, ...]
    at: int
    end: int


Piece = str | Tag

# The start of a tag, such as `{{`, `{{~#` or `{{!--`. The sigil determines the kind of tag.
HEAD = re.compile(r"\{\{(?P<tilde>~?)\s*(?P<sigil>\{~?|!--|!|\#\*|\#>|\#|/|\^|&|>|\*|)")
ELSE = re.compile(r"\s*else(?=[\s~}])")
# The next token in a tag: the closing braces, a name such as `cfg.hosts.[0]`, a quoted string, or a
# punctuation mark. CLOSE is a placeholder for the pattern of the closing braces.
_WORD = r"""\s*(?:
    (?P<close>CLOSE)
  | (?P<name>(?:[^\s!"\#%&'()*+,;<=>`{|}~\[\]\\^]|\[[^\]\n]*\])+)
  | (?P<string>"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*')
  | (?P<mark>[()=|])
)"""


def _compile_word_pattern(close: str) -> re.Pattern[str]:
    return re.compile(_WORD.replace("CLOSE", close), re.VERBOSE | re.DOTALL)


# The word patterns for tags that close with two, three and four braces.
DOUBLE: Final = _compile_word_pattern(r"~?\}\}")
TRIPLE: Final = _compile_word_pattern(r"~?\}\}\}|\}~?\}\}")
QUADRUPLE: Final = _compile_word_pattern(r"~?\}\}\}\}")
LONG_COMMENT_END = re.compile(r"--~?\}\}")
# The end of a raw block, such as `{{{{/raw}}}}`, with an optional tilde on either side.
RAW_END = re.compile(
    r"\{\{\{\{\s*(?P<tilde_before>~?)\s*/\s*(?P<name>[^\s~}]*)\s*(?P<tilde_after>~?)\s*\}\}\}\}"
)
# Only spaces and tabs up to and including the end of the line.
BLANK_AFTER = re.compile(r"[ \t]*(?:\r?\n|\r|\Z)")
KINDS: Final = {kind.value: kind for kind in WordKind}
SIGILS: Final = {
    "": TagKind.OUTPUT,
    "{": TagKind.RAW_OUTPUT,
    "{~": TagKind.RAW_OUTPUT,
    "&": TagKind.RAW_OUTPUT,
    "#": TagKind.OPEN,
    "^": TagKind.CARET,
    "/": TagKind.CLOSE,
    ">": TagKind.PARTIAL,
}
UNSUPPORTED: Final = {
    "#>": "partial blocks",
    "*": "decorators",
    "#*": "inline partials",
}
# The tags that keep their line even if they are alone on it.
INLINE: Final = frozenset({TagKind.OUTPUT, TagKind.RAW_OUTPUT})


def pieces(source: TemplateSource) -> list[Piece]:
    """Split a template into text and tags, or raise TemplateError or LimitError."""
    return _Lexer(source).run()


def stands_alone(text: str, start: int, end: int) -> bool:
    """Return whether the tag between two offsets has only whitespace around it on its line."""
    while start > 0 and text[start - 1] in " \t":
        start -= 1
    starts_line = start == 0 or text[start - 1] in "\r\n"
    return starts_line and BLANK_AFTER.match(text, end) is not None


class _Lexer:
    """A single-pass lexer for one template.

    The entries of `texts` and `tags` alternate in the source, starting and ending with a text. A
    comment is stored as None in `tags`.
    """

    def __init__(self, source: TemplateSource) -> None:
        self.source = source
        self.text = source.text
        self.texts: list[str] = []
        self.tags: list[Tag | None] = []
        self.eats_space = False  # Whether the previous tag strips the whitespace that follows it.
        self.eats_line = False  # Whether the previous tag was alone on its line, which is removed.
        # Whether a `--}}` may still follow. This is cleared after a failed search, because
        # repeating the search would take quadratic time.
        self.long_comments = True
        self.words_left = TEMPLATE_WORDS

    def run(self) -> list[Piece]:
        position = 0
        literal = ""
        text = self.text
        while (start := text.find("{{", position)) >= 0:
            text_before = text[position:start]
            backslash_count = len(text_before) - len(text_before.rstrip("\\"))
            if backslash_count == 1:  # The braces are escaped, and the backslash is dropped.
                opening = "{{{{" if text.startswith("{{{{", start) else "{{"
                literal += text_before[:-1] + opening
                position = start + len(opening)
                continue
            literal += text_before.removesuffix("\\")
            if text.startswith("{{{{", start):
                position = self.raw_block(start, literal)
            else:
                position = self.tag(start, literal)
            literal = ""
        self.push_text(literal + text[position:])
        return self._interleave()

    def _interleave(self) -> list[Piece]:
        """Return the texts and tags in source order, without empty texts and comments."""
        result: list[Piece] = []
        for index, literal in enumerate(self.texts):
            if literal:
                result.append(literal)
            tag = self.tags[index] if index < len(self.tags) else None
            if tag is not None:
                result.append(tag)
        return result

    def push_text(self, literal: str) -> None:
        """Add literal text, without the whitespace that the preceding tag strips."""
        if self.eats_space:
            literal = literal.lstrip()
        elif self.eats_line and literal:
            literal = literal[BLANK_AFTER.match(literal).end() :]  # type: ignore[union-attr]
        self.eats_space = self.eats_line = False
        self.texts.append(literal)

    def push_tag(
        self, tag: Tag | None, start: int, end: int, *, before: bool, after: bool, inline: bool
    ) -> None:
        """Add a tag and strip the whitespace around it.

        `before` and `after` indicate whether the tag has a tilde on that side.
        """
        self.tags.append(tag)
        if before:
            self.texts[-1] = self.texts[-1].rstrip()
        if not inline and stands_alone(self.text, start, end):
            self.texts[-1] = self.texts[-1].rstrip(" \t")
            self.eats_line = True
        self.eats_space = after

    def tag(self, start: int, literal: str) -> int:
        """Read the tag at `start`, and return the offset after it."""
        self.push_text(literal)
        head = HEAD.match(self.text, start)
        assert head is not None
        has_tilde_before = head["tilde"] == "~"
        sigil = head["sigil"]
        if sigil in ("!", "!--"):
            return self.comment(start, head.end(), before=has_tilde_before, long=sigil == "!--")
        if sigil in UNSUPPORTED:
            raise self.source.error(
                start,
                f"{UNSUPPORTED[sigil]} are not supported",
                next="copy the text into this template",
            )
        kind, position = SIGILS[sigil], head.end()
        if kind is TagKind.OUTPUT and (match := ELSE.match(self.text, position)):
            kind, position = TagKind.ELSE, match.end()
        pattern = TRIPLE if sigil.startswith("{") else DOUBLE
        words, end, has_tilde_after = self.words(start, position, pattern)
        self.push_tag(
            Tag(kind, words, start, end),
            start,
            end,
            before=has_tilde_before or sigil == "{~",
            after=has_tilde_after,
            inline=kind in INLINE,
        )
        return end

    def words(
        self, start: int, position: int, pattern: re.Pattern[str]
    ) -> tuple[tuple[TemplateWord, ...], int, bool]:
        """Return a tag's tokens, the offset after the tag, and whether it ends with a tilde."""
        text = self.text
        tokens: list[TemplateWord] = []
        while True:
            match = pattern.match(text, position)
            if match is None:
                raise self.unreadable(start, position)
            group = match.lastgroup
            assert group is not None
            if group == "close":
                return tuple(tokens), match.end(), "~" in match[0]
            self.words_left -= 1
            if self.words_left < 0:
                raise self.source.limit(
                    f"has more than {TEMPLATE_WORDS} tokens in its tags", next="split the template"
                )
            tokens.append(TemplateWord(KINDS[group], match[group], match.start(group)))
            position = match.end()

    def unreadable(self, start: int, position: int) -> Exception:
        """Return the syntax error for the tag at `start`, which is invalid from `position` on."""
        rest = self.text[position:].lstrip()
        at = len(self.text) - len(rest)
        if not rest:
            return self.source.error(
                start,
                "this tag is never closed",
                next="close it with as many braces as it opens with",
            )
        if rest[0] in "\"'":
            return self.source.error(at, f"the string that starts with {rest[0]} is never closed")
        if rest[0] == "}":
            return self.source.error(at, "the tag's closing braces do not match its opening braces")
        if rest.startswith("{{"):
            return self.source.error(start, "this tag is not closed before the next one opens")
        return self.source.error(at, f"unexpected {rest[0]!r} inside a tag")

    def comment(self, start: int, position: int, *, before: bool, long: bool) -> int:
        """Skip the comment at `start`, and return the offset after it.

        `position` is the start of the comment's text, and `long` is true for `{{!--`.
        """
        text = self.text
        match = None
        if long and self.long_comments:
            match = LONG_COMMENT_END.search(text, position)
            self.long_comments = match is not None
        if match:
            end = match.end()
        else:
            # If no `--}}` follows, `{{!-- x }}` is treated as a short comment.
            closing_braces = text.find("}}", position)
            if closing_braces < 0:
                raise self.source.error(
                    start, "this comment is never closed", next="close it with }} or --}}"
                )
            end = closing_braces + len("}}")
        tilde_offset = end - len("~}}")
        has_tilde_after = text[tilde_offset] == "~" and tilde_offset >= position
        self.push_tag(None, start, end, before=before, after=has_tilde_after, inline=False)
        return end

    def raw_block(self, start: int, literal: str) -> int:
        """Read a raw block as an opening tag, a single literal text and a closing tag."""
        self.push_text(literal)
        position = start + len("{{{{")
        has_tilde_before = self.text.startswith("~", position)
        if has_tilde_before:
            position += 1
        words, body_start, has_tilde_after = self.words(start, position, QUADRUPLE)
        if not words or words[0].text != "raw":
            raise self.source.error(
                start,
                "four braces are only valid in {{{{raw}}}}, which opens a raw block",
                next="{{{{raw}}}} … {{{{/raw}}}}",
            )
        self.push_tag(
            Tag(TagKind.RAW_OPEN, words, start, body_start),
            start,
            body_start,
            before=has_tilde_before,
            after=has_tilde_after,
            inline=False,
        )
        end = RAW_END.search(self.text, body_start)
        while end is not None and end["name"] != "raw":
            end = RAW_END.search(self.text, end.end())
        if end is None:
            raise self.source.error(
                start, "this raw block is never closed", next="close it with {{{{/raw}}}}"
            )
        self.push_text(self.text[body_start : end.start()])
        closing = Tag(
            TagKind.CLOSE,
            (TemplateWord(WordKind.NAME, "raw", end.start("name")),),
            end.start(),
            end.end(),
        )
        self.push_tag(
            closing,
            end.start(),
            end.end(),
            before=end["tilde_before"] == "~",
            after=end["tilde_after"] == "~",
            inline=False,
        )
        return end.end()
