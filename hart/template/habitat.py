"""Translate templates so that Habitat's supervisor can run packages built by Stead.

Habitat has no `sh` helper. `translate` replaces `{{sh x}}` with conditions and string replacements
that quote any value for its shell context, and saves the original in a preceding comment. `restore`
recovers the original for Stead's engine.

A construct that Habitat's engine cannot express is reported as an Obstacle. Habitat's supervisor
would reject such a template or render an empty value.

The translation targets the grammar and helpers of the Rust crate `handlebars` 6, and was tested
with `hab plan render` 2.1.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from hart.template.lexer import Tag, TagKind, WordKind, pieces
from hart.template.nodes import Block, Body, Expression, HelperCall, Literal, Output, Path
from hart.template.parser import parse
from hart.template.shellplace import ShellPlace, places
from hart.template.source import TemplateSource

# A translated tag: `{{!-- stead: ORIGINAL --}}TRANSLATION{{!-- /stead --}}`. If the original strips
# whitespace with a tilde, all of this is wrapped in `{{~#if "~"}}…{{/if~}}`.
TRANSLATED: Final = re.compile(
    r"""(\{\{~?\#if\ "~"\}\})? \{\{!--\ stead:\ (?P<written>.*?)\ --\}\} .*? """
    r"""\{\{!--\ /stead\ --\}\} (?(1)\{\{/if~?\}\})""",
    re.DOTALL | re.VERBOSE,
)
# Matches Stead-only data in the space-separated keys of a path, such as `svc all_members` or
# `sys zone`. Keys below `cfg` are the user's own and do not match.
OUR_DATA: Final = re.compile(
    r"(?<!\S)(?!cfg\b)(?:.* )?(?P<keys>all_members|leader_term|sys zone)(?!\S)"
)

# The escapes for contexts in which the shell expands variables and commands.
EXPANDED: Final = (("\\", "\\\\"), ("$", "\\$"), ("`", "\\`"))

# For each shell context, the surrounding quote and the replacements to apply, in order.
QUOTING: Final[dict[ShellPlace, tuple[str, tuple[tuple[str, str], ...]]]] = {
    ShellPlace.WORD: ("'", (("'", "'\\''"),)),
    ShellPlace.SINGLE: ("", (("'", "'\\''"),)),
    ShellPlace.DOUBLE: ("", (*EXPANDED, ('"', '\\"'))),
    ShellPlace.COMMENT: ("", (("\n", " "),)),
    ShellPlace.HERE: ("", EXPANDED),  # A here-document.
    ShellPlace.HERE_RAW: ("", ()),  # A here-document with a quoted delimiter.
}

# Tokens for which the crate's grammar is stricter than Stead's.
# Equivalent to [A-Za-z0-9$:_\u0080-\U0010ffff-]+, which takes 30 times as long to compile.
_ID: Final = r"[^\x00-#%-,./;-@\[-^`{-\x7f]+"
_STEP: Final = rf"(?:{_ID}|\[[^\]]*\])"  # One path segment, such as `port` or `[0]`.
# A path, such as `cfg.port`, `../name` or `@root.cfg.hosts.[0]`.
PATH: Final = re.compile(rf"(?:this[/.]|\./)?(?:@root[/.])?@?(?:\.\.[/.])*{_STEP}(?:[/.]{_STEP})*")
NUMBER: Final = re.compile(r"-?[0-9]+\.?[0-9]*(?:E-?[0-9]+)?")  # For example, `-1.5E3`.
# Matches a[0], which Habitat requires to be written as a.[0].
BARE_INDEX: Final = re.compile(r"(?<=[^/.])\[")
# A comment with a tilde on either side, such as `{{~! x }}` or `{{! x ~}}`.
COMMENT_TILDE: Final = re.compile(r"\{\{~\s*!|\{\{!(?:(?!\}\}).)*~\}\}", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Obstacle:
    """A part of a template that Habitat's supervisor cannot parse, or has no data for."""

    line: int
    message: str


def translate(text: str, *, name: str) -> tuple[str, tuple[Obstacle, ...]]:
    """Return a template for both engines, and the constructs that Habitat cannot handle.

    This raises the same exceptions as `compile_template`.
    """
    dotted_text = with_dots(TemplateSource(name, text))
    source = TemplateSource(name, dotted_text)
    body = parse(source)
    tags = [piece for piece in pieces(source) if isinstance(piece, Tag)]
    # Map each tag's start offset (`at`) to its shell context, such as "inside double quotes".
    shell_contexts = places(source.text, [(tag.at, tag.end) for tag in tags])
    unsupported_syntax = list(unreadable(source, tags))
    unsupported_features = list(unknown(body))
    unsupported = [*unsupported_syntax, *unsupported_features]  # (offset, message) pairs
    edits: list[tuple[int, int, str]] = []
    for node in outputs(body):
        if not isinstance(node.expression, HelperCall) or node.expression.name != "sh":
            continue
        original = source.text[node.at : node.end]
        shell_context = shell_contexts[node.at]
        if shell_context not in QUOTING:
            unsupported.append((node.at, f"sh inside {shell_context}; write $( … ) instead"))
        elif isinstance(node.expression.arguments[0], Literal) or "--}}" in original:
            unsupported.append((node.at, "sh with a literal argument; write the text directly"))
        else:
            edits.append((node.at, node.end, without_sh(original, shell_context)))
    obstacles = sorted({(source.line_of(at), message) for at, message in unsupported})
    return edited(source.text, edits), tuple(Obstacle(*obstacle) for obstacle in obstacles)


def restore(text: str) -> str:
    """Return the original text of a translated template."""
    if "{{!-- stead: " not in text:
        return text
    return TRANSLATED.sub(lambda match: match["written"], text)


def without_originals(text: str) -> str:
    """Disable the saved originals, so that Stead's engine renders the translation."""
    return text.replace("{{!-- stead: ", "{{!-- ")


def edited(text: str, edits: list[tuple[int, int, str]]) -> str:
    """Apply (start, end, replacement) edits, which must be sorted and must not overlap."""
    out: list[str] = []
    position = 0
    for start, end, new in edits:
        out += [text[position:start], new]
        position = end
    return "".join([*out, text[position:]])


def with_dots(source: TemplateSource) -> str:
    """Return the template text with every index such as `a[0]` rewritten as `a.[0]`."""
    names = (
        word
        for tag in pieces(source)
        if isinstance(tag, Tag)
        for word in tag.words
        if word.kind is WordKind.NAME
    )
    starts = [word.at + match.start() for word in names for match in BARE_INDEX.finditer(word.text)]
    return edited(source.text, [(at, at, ".") for at in starts])


def without_sh(written: str, place: ShellPlace) -> str:
    """Translate an `sh` tag for Habitat, saving the original in a comment for `restore`."""
    # Reduce `{{~sh cfg.x}}` to `cfg.x`.
    value = re.sub(r"\A\{\{[~{&\s]*sh\s+|[\s~}]*\Z", "", written)
    translation = "{{!-- stead: " + written + " --}}" + quoted(value, place) + "{{!-- /stead --}}"
    # Preserve the tildes that strip whitespace before and after the tag.
    opening_braces = written.removesuffix(written.lstrip("{~"))
    closing_braces = written.removeprefix(written.rstrip("~}"))
    before = "~" * opening_braces.count("~")
    after = "~" * closing_braces.count("~")
    if not before and not after:
        return translation
    # Habitat does not support ~ in comments, so the tildes go on an `if` that is always true.
    return "{{" + before + '#if "~"}}' + translation + "{{/if" + after + "}}"


def quoted(value: str, place: ShellPlace) -> str:
    """Return the Habitat equivalent of `{{sh value}}`.

    The generated template escapes strings, leaves numbers and booleans unchanged, and quotes each
    item of a list.
    """
    quote, replacements = QUOTING[place]

    def build_output(expression: str) -> str:
        if expression.startswith("("):
            expression = expression[1:-1]
        return quote + "{{{" + expression + "}}}" + quote

    def quote_scalar(expression: str) -> str:
        replaced = expression
        for old, new in replacements:
            replaced = f"(strReplace {replaced} {json.dumps(old)} {json.dumps(new)})"
        # `len` is 0 for numbers and booleans, which need no escaping.
        condition = "{{#if (len " + expression + ")}}"
        return (
            condition + build_output(replaced) + "{{else}}" + build_output(expression) + "{{/if}}"
        )

    # A list either has a first item or is `[]` in JSON. The bracket is escaped because Habitat
    # would parse a plain [ as an index.
    is_list = f'(or (ne (lookup {value} 0) null) (eq (toJson {value}) "\\u005b]"))'
    separator = "{{#unless @last}} {{/unless}}"
    list_template = "{{#each " + value + "}}" + quote_scalar("this") + separator + "{{/each}}"
    return "{{#if " + is_list + "}}" + list_template + "{{else}}" + quote_scalar(value) + "{{/if}}"


def outputs(body: Body) -> Iterator[Output]:
    """Yield all output nodes in source order."""
    for node in body:
        if isinstance(node, Output):
            yield node
        elif isinstance(node, Block):
            yield from outputs(node.body)
            yield from outputs(node.inverse or ())


def unknown(body: Body) -> Iterator[tuple[int, str]]:
    """Yield (offset, description) for the helpers, blocks and data that Habitat lacks."""
    for node in body:
        if isinstance(node, Output):
            expression = node.expression
            if isinstance(expression, Literal):
                yield node.at, "a literal in braces; write the text directly"
            if isinstance(expression, HelperCall) and expression.name == "sh":
                # An outermost `sh` is translated, so only its arguments need checking.
                yield from unknown_in(expression.arguments)
            else:
                yield from unknown_in((expression,))
        elif isinstance(node, Block):
            if node.helper is None:
                yield node.at, "a section block; use if, unless, each or with"
            yield from unknown_in((*node.arguments, *(value for _, value in node.hash)))
            yield from unknown(node.body)
            yield from unknown(node.inverse or ())


def unknown_in(expressions: tuple[Expression, ...]) -> Iterator[tuple[int, str]]:
    """Yield (offset, description) for the Stead-only data and helpers in `expressions`."""
    for expression in expressions:
        if isinstance(expression, Path):
            if match := OUR_DATA.match(" ".join(expression.keys)):
                yield expression.at, match["keys"].replace(" ", ".")
        elif isinstance(expression, HelperCall):
            if expression.name == "sh":
                yield expression.at, "sh inside another helper; apply sh to the whole value"
            yield from unknown_in((*expression.arguments, *(value for _, value in expression.hash)))


def unreadable(source: TemplateSource, tags: list[Tag]) -> Iterator[tuple[int, str]]:
    """Yield (offset, description) for syntax that Habitat's parser does not accept."""
    position = 0
    for tag in tags:
        if match := COMMENT_TILDE.search(source.text, position, tag.at):
            yield match.start(), "a comment with ~"
        position = tag.end
        if (
            tag.kind is TagKind.RAW_OUTPUT
            and len(tag.words) > 1
            and source.text[tag.at : tag.end].lstrip("{~ ").startswith("&")
        ):
            yield tag.at, "a helper after &; use triple braces"
        for word in tag.words:
            if word.kind is WordKind.NAME and not (
                PATH.fullmatch(word.text) or NUMBER.fullmatch(word.text)
            ):
                yield word.at, f"the name {word.text}"
    if match := COMMENT_TILDE.search(source.text, position):
        yield match.start(), "a comment with ~"
