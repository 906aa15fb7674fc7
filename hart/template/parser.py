"""Parse the lexer's output into a syntax tree.

The grammar is the Handlebars dialect of Habitat's plans, plus the sections of the original
JavaScript implementation. It is based on the Handlebars language guide and the Rust crate's
grammar.

- A block opens with a known block helper, or with a path if it is a section.
- A closing tag must repeat the block's name. The error for a mismatch gives both locations.
- Inside a block, `{{^name}}` acts as `{{else name}}` if `name` is a block helper, as in the Rust
  crate. Otherwise, it opens an inverted section.
- Literals are strings with JSON escapes, numbers, true, false and null.

The parser's limits on depth and counts also bound the recursion of later stages. Names are resolved
by scope.py and vocabulary.py.
"""

from __future__ import annotations

import json
import math
import re
from typing import Final

from msgspec import Struct

from hart.template.lexer import Piece, Tag, TagKind, TemplateWord, WordKind, pieces
from hart.template.nodes import (
    Block,
    Body,
    Expression,
    HelperCall,
    Literal,
    Node,
    Output,
    Path,
    Text,
)
from hart.template.source import TemplateSource
from steadlib.errors import SteadError

# Nesting depth of blocks. Python cannot compile more than 20 nested loops.
TEMPLATE_DEPTH: Final = 16
# Total `else if` branches of all open blocks. Each adds a nesting level in Python's parser.
TEMPLATE_BRANCHES: Final = 100
TEMPLATE_EXPRESSION_DEPTH: Final = 16  # Nesting depth of subexpressions, as in (helper (helper …)).
TEMPLATE_ARGUMENTS: Final = 100  # Arguments per helper call.
# Segments per path, including ../. A configuration is at most CONFIG_DEPTH levels deep.
TEMPLATE_PATH_PARTS: Final = 32
BLOCK_HELPERS: Final = frozenset({"if", "unless", "each", "with", "eachAlive", "raw"})
# These helpers can also open a block, as in {{#eq a b}}.
TESTS: Final = frozenset({"eq", "ne", "gt", "gte", "lt", "lte", "and", "or", "not"})
# For example, `8080`, `-1.5` or `1e6`.
NUMBER = re.compile(r"-?[0-9]+(?P<fraction>\.[0-9]+)?(?P<exponent>[eE][+-]?[0-9]+)?")
NUMBER_DIGITS_MAX: Final = 40  # No configuration format supports longer numbers.
# One path segment, such as `[0]` or `port`.
SEGMENT = re.compile(r"\[(?P<bracketed>[^\]]*)\]|(?P<plain>[^./\[\]@]+)")
KEYWORDS: Final[dict[str, bool | None]] = {
    "true": True,
    "false": False,
    "null": None,
    "undefined": None,
}


def parse(source: TemplateSource, expanded: list[Piece] | None = None) -> Body:
    """Parse a template into a syntax tree, or raise TemplateError or LimitError.

    `expanded` is the result of `expand_partials`. Without it, the tree omits the partials.
    """
    return _Parser(source).run(pieces(source) if expanded is None else expanded)


class _Open(Struct):
    """A block that is not closed yet. See `Block` for the fields that both classes have.

    `branch` collects the nodes of the current branch. `body` is None until an else tag ends the
    first branch.
    """

    tag: Tag
    name: str
    helper: str | None
    arguments: tuple[Expression, ...] = ()
    hash: tuple[tuple[str, Expression], ...] = ()
    params: tuple[str, ...] = ()
    inverted: bool = False
    chained: bool = False
    body: Body | None = None
    branch: list[Node] = []

    def close(self) -> Block:
        nodes = tuple(self.branch)
        if self.body is None:
            body, inverse = nodes, None
        else:
            body, inverse = self.body, nodes
        return Block(
            self.helper,
            self.arguments,
            self.hash,
            self.params,
            body,
            inverse,
            self.inverted,
            chained=self.chained,
            at=self.tag.at,
        )


class _Parser:
    """Builds the syntax tree from text and tags, using a stack of the open blocks."""

    def __init__(self, source: TemplateSource) -> None:
        self.source = source
        self.root: list[Node] = []
        self.branch = self.root  # The list to which the next node is appended.
        self.stack: list[_Open] = []
        self.paths: dict[str, Path] = {}  # A cache of parsed paths, by their text.

    def run(self, template_pieces: list[Piece]) -> Body:
        for piece in template_pieces:
            self.take(piece)
        if self.stack:
            block = next(block for block in reversed(self.stack) if not block.chained)
            raise self.source.error(
                block.tag.at,
                "this block is not closed before the end of the file at line "
                f"{self.source.line_of(len(self.source.text))}",
                next=f"close it with {{{{/{block.name}}}}}",
            )
        return tuple(self.root)

    def take(self, piece: Piece) -> None:
        """Add a text or a tag to the tree."""
        if isinstance(piece, str):
            self.branch.append(Text(piece))
            return
        tag_parser = _TagParser(self.source, piece, self.paths)
        match piece.kind:
            case TagKind.OUTPUT | TagKind.RAW_OUTPUT:
                raw = piece.kind is TagKind.RAW_OUTPUT
                self.branch.append(Output(tag_parser.output(), raw=raw, at=piece.at, end=piece.end))
            case TagKind.OPEN | TagKind.RAW_OPEN:
                self.open(piece, tag_parser, inverted=False)
            case TagKind.CARET:
                self.caret(piece, tag_parser)
            case TagKind.ELSE:
                self.otherwise(piece, tag_parser)
            case TagKind.CLOSE:
                self.close(piece, tag_parser)
            case TagKind.PARTIAL:
                pass

    def caret(self, tag: Tag, words: _TagParser) -> None:
        """Handle `{{^…}}`, which either acts as an else tag or opens an inverted section."""
        can_start_else = bool(self.stack) and self.stack[-1].body is None
        if not tag.words or (can_start_else and tag.words[0].text in BLOCK_HELPERS | TESTS):
            self.otherwise(tag, words)
        else:
            self.open(tag, words, inverted=True)

    def open(self, tag: Tag, words: _TagParser, *, inverted: bool, chained: bool = False) -> None:
        # A chained block (`{{else if …}}`) is on the stack but adds no nesting. The stack's length
        # is therefore only a quick first check, and the second check counts the other blocks.
        if (
            len(self.stack) >= TEMPLATE_DEPTH
            and sum(not block.chained for block in self.stack) >= TEMPLATE_DEPTH
        ):
            raise self.source.limit(
                f"nests blocks more than {TEMPLATE_DEPTH} levels deep, at line "
                f"{self.source.line_of(tag.at)}"
            )
        block = words.block(inverted=inverted, chained=chained)
        self.stack.append(block)
        self.branch = block.branch

    def otherwise(self, tag: Tag, words: _TagParser) -> None:
        """Start the else branch of the current block.

        For `{{else name …}}`, the branch consists of a single chained block.
        """
        if not self.stack:
            raise self.source.error(tag.at, "else outside of a block")
        block = self.stack[-1]
        if block.body is not None:
            raise self.source.error(
                tag.at,
                f"the block opened at line {self.source.line_of(block.tag.at)} already has an else",
            )
        if block.helper == "raw":
            raise self.source.error(tag.at, "a raw block cannot have an else")
        block.body = tuple(block.branch)
        block.branch = self.branch = []
        if tag.words:
            if sum(block.chained for block in self.stack) >= TEMPLATE_BRANCHES:
                raise self.source.limit(
                    f"has more than {TEMPLATE_BRANCHES} branches in one block, at line "
                    f"{self.source.line_of(tag.at)}"
                )
            self.open(tag, words, inverted=False, chained=True)

    def close(self, tag: Tag, words: _TagParser) -> None:
        name = words.closing()
        if not self.stack:
            raise self.source.error(tag.at, f"closing tag for {name}, but no block is open")
        block = next(block for block in reversed(self.stack) if not block.chained)
        if block.name != name:
            raise self.source.error(
                tag.at,
                f"closing tag for {name} does not match {block.name}, opened at line "
                f"{self.source.line_of(block.tag.at)}",
                next=f"close it with {{{{/{block.name}}}}}",
            )
        while True:  # Chained blocks are closed together with their parent.
            closed_block = self.stack.pop()
            self.branch = self.stack[-1].branch if self.stack else self.root
            self.branch.append(closed_block.close())
            if not closed_block.chained:
                return


class _TagParser:
    """A left-to-right parser for the tokens (`words`) of one tag.

    A mark is one of the punctuation tokens `(`, `)`, `=` and `|`. A `depth` parameter counts the
    enclosing parentheses. The `at` attribute of a token or a tag is its offset in the source.
    """

    def __init__(self, source: TemplateSource, tag: Tag, paths: dict[str, Path]) -> None:
        self.source = source
        self.tag = tag
        self.words = tag.words
        self.index = 0
        self.paths = paths

    def peek(self, ahead: int = 0) -> TemplateWord | None:
        index = self.index + ahead
        return self.words[index] if index < len(self.words) else None

    def error(self, cause: str, *, next: str = "") -> SteadError:  # noqa: A002  As in SteadError.
        word = self.peek()
        return self.source.error(word.at if word else self.tag.at, cause, next=next)

    def is_mark(self, mark: str, ahead: int = 0) -> bool:
        word = self.peek(ahead)
        return word is not None and word.kind is WordKind.MARK and word.text == mark

    def output(self) -> Expression:
        """Parse an output tag, which contains either a value or a helper call."""
        first = self.peek()
        if first is None:
            raise self.error("this tag is empty")
        if first.kind is WordKind.NAME and len(self.words) > 1:
            return self.call(depth=0, end_mark=None)
        expression = self.expression(depth=0)
        if self.peek() is not None:
            raise self.error("a value takes no arguments")
        return expression

    def block(self, *, inverted: bool, chained: bool) -> _Open:
        """Parse the tag that opens a block or a section."""
        first = self.peek()
        if first is None or first.kind is not WordKind.NAME:
            raise self.error("a block needs a name")
        name = first.text
        if name in BLOCK_HELPERS or name in TESTS:
            self.index += 1
            arguments, hash_arguments = self.arguments(depth=0)
            params = self.params()
            if params and name not in ("each", "eachAlive", "with"):
                raise self.source.error(self.tag.at, f"{name} takes no block parameters")
            return _Open(
                self.tag,
                name,
                helper=name,
                arguments=arguments,
                hash=hash_arguments,
                params=params,
                inverted=inverted,
                chained=chained,
            )
        section = self.expression(depth=0)
        if not isinstance(section, Path) or not (self.peek() is None or self.is_as()):
            helper_names = ", ".join(sorted(BLOCK_HELPERS - {"raw"}))
            raise self.source.error(
                self.tag.at,
                f"unknown block helper {name!r}",
                next=f"use one of {helper_names}, or a section with a single name",
            )
        params = self.params()
        return _Open(
            self.tag,
            name,
            helper=None,
            arguments=(section,),
            params=params,
            inverted=inverted,
            chained=chained,
        )

    def closing(self) -> str:
        """Parse a closing tag, and return the name of its block."""
        if len(self.words) != 1:
            raise self.source.error(
                self.tag.at, "a closing tag must contain only the name of its block"
            )
        return self.words[0].text

    def params(self) -> tuple[str, ...]:
        """Parse the optional block parameters, `as |value key|`, which must end the tag."""
        if not self.is_as():
            if self.peek() is not None:
                raise self.error("unexpected token")
            return ()
        self.index += 2  # Skip `as` and `|`.
        names: list[str] = []
        while not self.is_mark("|"):
            word = self.peek()
            if (
                word is None
                or word.kind is not WordKind.NAME
                or not SEGMENT.fullmatch(word.text)
                or word.text.startswith("[")
            ):
                raise self.error("block parameters must have the form `as |value key|`")
            names.append(word.text)
            self.index += 1
        self.index += 1
        if not 1 <= len(names) <= 2 or len(set(names)) != len(names):
            raise self.error("a block takes one or two distinct parameters: `as |value key|`")
        if self.peek() is not None:
            raise self.error("block parameters must come last")
        return tuple(names)

    def is_as(self) -> bool:
        """Return whether the next tokens are `as |`, which starts the block parameters."""
        word = self.peek()
        return (
            word is not None
            and word.kind is WordKind.NAME
            and word.text == "as"
            and self.is_mark("|", ahead=1)
        )

    def call(self, depth: int, *, end_mark: str | None) -> HelperCall:
        """Parse `helper argument … name=argument …`, starting at the helper's name."""
        head = self.peek()
        if head is None or head.kind is not WordKind.NAME:
            raise self.error("expected a helper name")
        self.index += 1
        arguments, hash_arguments = self.arguments(depth)
        if end_mark is not None:
            if not self.is_mark(end_mark):
                raise self.error(f"{end_mark!r} is missing: the parenthesis is not closed")
            self.index += 1
        elif self.peek() is not None:
            raise self.error("unexpected token")
        return HelperCall(head.text, arguments, hash_arguments, head.at)

    def arguments(
        self, depth: int
    ) -> tuple[tuple[Expression, ...], tuple[tuple[str, Expression], ...]]:
        """Parse a helper's arguments, and return the positional and the `name=value` ones."""
        values: list[Expression] = []
        named: list[tuple[str, Expression]] = []
        while (word := self.peek()) is not None:
            if self.is_as() or (word.kind is WordKind.MARK and word.text != "("):
                break
            if len(values) + len(named) >= TEMPLATE_ARGUMENTS:
                raise self.source.limit(
                    f"passes more than {TEMPLATE_ARGUMENTS} arguments to a helper, at line "
                    f"{self.source.line_of(word.at)}"
                )
            if word.kind is WordKind.NAME and self.is_mark("=", ahead=1):
                self.index += 2  # Skip the name and `=`.
                named.append((word.text, self.expression(depth)))
            elif named:
                raise self.error("positional arguments must come before name=value arguments")
            else:
                values.append(self.expression(depth))
        return tuple(values), tuple(named)

    def expression(self, depth: int) -> Expression:
        word = self.peek()
        if word is None:
            raise self.error("a value is missing")
        if self.is_mark("("):
            if depth >= TEMPLATE_EXPRESSION_DEPTH:
                raise self.source.limit(
                    f"nests expressions more than {TEMPLATE_EXPRESSION_DEPTH} levels deep, at line "
                    f"{self.source.line_of(word.at)}"
                )
            self.index += 1
            return self.call(depth + 1, end_mark=")")
        if word.kind is WordKind.MARK:
            raise self.error(f"{word.text!r} is not expected here")
        self.index += 1
        return self.string(word) if word.kind is WordKind.STRING else self.name(word)

    def string(self, word: TemplateWord) -> Literal:
        """Parse a string literal in single or double quotes."""
        inner = word.text[1:-1]
        if "\\" not in inner:
            return Literal(inner, word.at)
        if word.text[0] == "'":
            # Convert to JSON's quoting: unescape \' and escape ", but keep other escape sequences.
            requoted = {"\\'": "'", '"': '\\"'}
            inner = re.sub(
                r"\\(.)|\"", lambda match: requoted.get(match[0], match[0]), inner, flags=re.DOTALL
            )
        try:
            value = json.loads(f'"{inner}"', strict=False)
            value.encode()
        except ValueError:  # This includes the UnicodeEncodeError for an unpaired surrogate.
            raise self.source.error(
                word.at,
                "a string contains an invalid escape sequence",
                next=r"use a JSON escape: \n \t \" \\ \/ or \u0041",
            ) from None
        return Literal(value, word.at)

    def name(self, word: TemplateWord) -> Expression:
        """Parse an unquoted token, which is a keyword, a number or a path."""
        text = word.text
        if text in KEYWORDS:
            return Literal(KEYWORDS[text], word.at)
        if match := NUMBER.fullmatch(text):
            if len(text) > NUMBER_DIGITS_MAX:
                raise self.source.error(word.at, "this number is too long")
            is_float = bool(match["fraction"] or match["exponent"])
            value = float(text) if is_float else int(text)
            if not math.isfinite(value):
                raise self.source.error(word.at, "this number is too large")
            return Literal(value, word.at)
        cached = self.paths.get(text)
        if cached is None:
            cached = self.paths[text] = self.path(word)
        return Path(cached.keys, cached.up, cached.local, cached.root, cached.here, text, word.at)

    def path(self, word: TemplateWord) -> Path:
        """Parse a path expression.

        Examples are `../a.b`, `a/b`, `list.[0]`, `list[0]`, `this`, `.`, `@index`, `@../index` and
        `@root.a`.
        """
        is_local = word.text.startswith("@")
        levels_up, rest = _strip_parent_prefix(word.text.removeprefix("@"))
        is_explicit_this, rest = _strip_this_prefix(rest)
        if rest.startswith("@") and levels_up and not is_local:  # For example, `../@index`.
            is_local = True
            rest = rest.removeprefix("@")
        keys = self._split_keys(rest, word)
        if len(keys) + levels_up > TEMPLATE_PATH_PARTS:
            raise self.source.error(word.at, f"a path has more than {TEMPLATE_PATH_PARTS} parts")
        is_from_root = is_local and not levels_up and bool(keys) and keys[0] == "root"
        if is_from_root:
            keys = keys[1:]
            is_local = False
        # Only paths such as `..`, `this` and `@root` may have no keys.
        names_a_scope = levels_up > 0 or is_explicit_this or is_from_root
        if not keys and (is_local or not names_a_scope):
            raise self._make_path_error(word)
        return Path(
            tuple(keys), levels_up, is_local, is_from_root, is_explicit_this, word.text, word.at
        )

    def _split_keys(self, text: str, word: TemplateWord) -> list[str]:
        """Split `text`, the part of the path `word` after its prefixes, into keys."""
        keys: list[str] = []
        position = 0
        while position < len(text):
            if position and text[position] in "./":
                position += 1
            match = SEGMENT.match(text, position)
            if match is None:
                raise self._make_path_error(word)
            is_separated = position == 0 or text[position] == "[" or text[position - 1] in "./"
            if not is_separated:
                raise self._make_path_error(word)
            keys.append(match["plain"] if match["bracketed"] is None else match["bracketed"])
            position = match.end()
        return keys

    def _make_path_error(self, word: TemplateWord) -> SteadError:
        return self.source.error(
            word.at,
            f"{word.text!r} is not a path",
            next="write a path such as a.b, a.[0], ../a, @root.a or @index",
        )


def _strip_parent_prefix(text: str) -> tuple[int, str]:
    """Return the number of leading `..` segments of a path, and the text after them."""
    levels_up = 0
    while text.startswith("../"):
        levels_up += 1
        text = text.removeprefix("../")
    if text == "..":
        return levels_up + 1, ""
    return levels_up, text


def _strip_this_prefix(text: str) -> tuple[bool, str]:
    """Return whether a path starts with `this` or `.`, and the text after that segment."""
    if text == ".":
        return True, ""
    if text.startswith("./"):
        return True, text.removeprefix("./")
    if text == "this" or text.startswith(("this.", "this/", "this[")):
        return True, text.removeprefix("this").lstrip("./")
    return False, text
