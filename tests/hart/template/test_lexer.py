"""Tests for the Handlebars lexer: tags, whitespace control, escapes, comments and raw blocks."""

from __future__ import annotations

import pytest

from hart.template.lexer import Tag, TagKind, pieces
from hart.template.source import TemplateSource
from steadlib.errors import LimitError, TemplateError
from tests.support.errors import raises_error


def lex_literals(text: str) -> list[str]:
    """Return the literal text between the tags."""
    return [piece for piece in pieces(TemplateSource("t", text)) if isinstance(piece, str)]


def lex_tag_kinds(text: str) -> list[TagKind]:
    return [piece.kind for piece in pieces(TemplateSource("t", text)) if isinstance(piece, Tag)]


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        ("{{x}}", TagKind.OUTPUT),
        ("{{{x}}}", TagKind.RAW_OUTPUT),
        ("{{{~x~}}}", TagKind.RAW_OUTPUT),
        ("{{~{x}~}}", TagKind.RAW_OUTPUT),
        ("{{&x}}", TagKind.RAW_OUTPUT),
        ("{{#x}}", TagKind.OPEN),
        ("{{ # x }}", TagKind.OPEN),
        ("{{^x}}", TagKind.CARET),
        ("{{^}}", TagKind.CARET),
        ("{{else}}", TagKind.ELSE),
        ("{{~ else if x ~}}", TagKind.ELSE),
        ("{{elsewhere}}", TagKind.OUTPUT),
        ("{{/x}}", TagKind.CLOSE),
    ],
)
def test_tag_kind_is_recognised(text: str, kind: TagKind) -> None:
    assert lex_tag_kinds(text) == [kind]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("a \n {{~x~}} \n b", ["a", "b"]),
        ("a {{~x}} b", ["a", " b"]),
        ("a {{x~}} b", ["a ", "b"]),
        ("a {{~! c ~}} b", ["a", "b"]),
        ("a {{~!-- c --~}} b", ["a", "b"]),
        ("a {{~#x~}} b {{~/x~}} c", ["a", "b", "c"]),
    ],
)
def test_tilde_strips_adjacent_whitespace(text: str, expected: list[str]) -> None:
    assert lex_literals(text) == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("a\n{{#x}}\nb\n{{/x}}\nc", ["a\n", "b\n", "c"]),
        ("a\n  {{#x}}  \nb\n\t{{/x}}\t\nc", ["a\n", "b\n", "c"]),
        ("{{#x}}\r\nb\r\n{{/x}}\r\nc", ["b\r\n", "c"]),
        ("a\n{{! note }}\nb", ["a\n", "b"]),
        ("a\n{{!-- note\n over two }} lines --}}\nb", ["a\n", "b"]),
        ("  {{#x}}\nb{{/x}}", ["b"]),
        ("a\n  {{/x}}  ", ["a\n"]),
        ("a\n {{else}} \nb", ["a\n", "b"]),
        ("a\n  {{x}}\nb", ["a\n  ", "\nb"]),
        ("a {{#x}}\nb", ["a ", "\nb"]),
        ("{{#x}} a\n", [" a\n"]),
        ("{{#x}}{{#y}}\na", ["\na"]),
    ],
)
def test_line_with_a_standalone_block_tag_or_comment_is_removed(
    text: str, expected: list[str]
) -> None:
    """A line with an output tag is never removed."""
    assert lex_literals(text) == expected


def test_an_escaped_tag_is_text() -> None:
    r"""`\{{` is a literal `{{` and does not affect later tags."""
    assert lex_literals(r"a \{{x}} b {{y}}") == ["a {{x}} b "]
    assert lex_literals(r"\{{{{raw}}}}") == ["{{{{raw}}}}"]


def test_one_of_two_backslashes_before_a_tag_is_removed() -> None:
    r"""`\\{{x}}` is a backslash and a value."""
    assert lex_literals("\\\\{{x}}") == ["\\"]
    assert lex_literals("\\\\\\{{x}}") == ["\\\\"]


def test_long_comment_may_contain_braces() -> None:
    """`{{!--` ends at `--}}`, whereas `{{!` ends at the first `}}`."""
    assert lex_literals("a{{!-- {{x}} --}}b") == ["a", "b"]
    assert lex_literals("a{{! {{x}} b") == ["a", " b"]
    assert lex_literals("a{{!-- x }}b") == ["a", "b"], "without --}} it is a short comment"


def test_raw_block_content_is_literal_text() -> None:
    assert lex_literals("a {{{{raw}}}} {{x}} {{{y}}} \\{{ {{{{/raw}}}} b") == [
        "a ",
        " {{x}} {{{y}}} \\{{ ",
        " b",
    ]


def test_string_argument_may_contain_closing_braces() -> None:
    assert lex_literals("""{{f "}}" '}}'}}b""") == ["b"]


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("a\n{{x", "never closed"),
        ("{{x}", "do not match"),
        ("{{{x}}", "do not match"),
        ("{{f 'x}}", "string that starts with '"),
        ("{{! x", "comment is never closed"),
        ("{{{{raw}}}} x", "raw block is never closed"),
        ("{{{{foo}}}}{{{{/foo}}}}", "raw block"),
        ("{{#> x}}", "partial blocks are not supported"),
        ("{{#*inline 'x'}}", "inline partials are not supported"),
        ("{{* x}}", "decorators are not supported"),
        ("{{a % b}}", "unexpected '%'"),
        ("{{a {{b}}", "next one opens"),
    ],
)
def test_malformed_tag_is_reported_with_its_line(text: str, cause: str) -> None:
    with pytest.raises(TemplateError, match=cause) as caught:
        pieces(TemplateSource("t", text))
    assert caught.value.data["line"] == text.count("\n") + 1


def test_token_count_is_limited() -> None:
    with pytest.raises(LimitError, match="tokens"):
        pieces(TemplateSource("t", "{{a}}" * 60_000))


# Quadratic behavior shows as a timeout.
@pytest.mark.timeout(60)
def test_pathological_input_is_lexed_in_linear_time() -> None:
    assert lex_literals("{{!}}" * 100_000) == []
    assert lex_tag_kinds(" " * 500_000 + "{{#x}}") == [TagKind.OPEN]
    assert lex_literals("\\{{" * 100_000) == ["{{" * 100_000]
    for unclosed in ("{{!--" * 100_000, "{{" + " " * 500_000):
        with raises_error("template", line=1, column=1):
            lex_literals(unclosed)
