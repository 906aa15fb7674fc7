"""Tests for the Handlebars parser's syntax tree and error messages."""

from __future__ import annotations

import pytest

from hart.template.nodes import Block, Expression, HelperCall, Literal, Output, Path
from hart.template.parser import parse
from hart.template.source import TemplateSource
from steadlib.errors import LimitError, TemplateError


def parse_single_node(text: str) -> Output | Block:
    (node,) = parse(TemplateSource("t", text))
    assert isinstance(node, Output | Block)
    return node


def parse_expression(text: str) -> Expression:
    node = parse_single_node(f"{{{{{text}}}}}")
    assert isinstance(node, Output)
    return node.expression


@pytest.mark.parametrize(
    ("text", "keys", "up", "local", "root", "here"),
    [
        ("a", ("a",), 0, False, False, False),
        ("a.b.c", ("a", "b", "c"), 0, False, False, False),
        ("a/b", ("a", "b"), 0, False, False, False),
        ("list.[0].x", ("list", "0", "x"), 0, False, False, False),
        ("list[0]", ("list", "0"), 0, False, False, False),
        ("list.0", ("list", "0"), 0, False, False, False),
        ("[odd key].x", ("odd key", "x"), 0, False, False, False),
        ("a-b_c:d", ("a-b_c:d",), 0, False, False, False),
        ("this", (), 0, False, False, True),
        (".", (), 0, False, False, True),
        ("this.a", ("a",), 0, False, False, True),
        ("this/a", ("a",), 0, False, False, True),
        ("./a", ("a",), 0, False, False, True),
        ("thisone", ("thisone",), 0, False, False, False),
        ("..", (), 1, False, False, False),
        ("../a", ("a",), 1, False, False, False),
        ("../../a.b", ("a", "b"), 2, False, False, False),
        ("../this", (), 1, False, False, True),
        ("@index", ("index",), 0, True, False, False),
        ("@../index", ("index",), 1, True, False, False),
        ("../@index", ("index",), 1, True, False, False),
        ("@root", (), 0, False, True, False),
        ("@root.a.b", ("a", "b"), 0, False, True, False),
    ],
)
def test_path_syntax_is_parsed(
    text: str, keys: tuple[str, ...], up: int, local: bool, root: bool, here: bool
) -> None:
    """`up` counts the `../` segments, and the three flags describe how the path starts.

    `local` means `@name`, `root` means `@root`, and `here` means `this` or `./`.
    """
    path = parse_expression(text)
    assert isinstance(path, Path)
    assert (path.keys, path.up, path.local, path.root, path.here) == (keys, up, local, root, here)


@pytest.mark.parametrize(
    "text", ["a..b", "a.", "a/../b", "[a]b", "@", "@root.", "a.[", "a[0]b", "...", "/a"]
)
def test_malformed_path_is_rejected(text: str) -> None:
    with pytest.raises(TemplateError):
        parse_expression(text)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ('"a"', "a"),
        ("'a \"b\"'", 'a "b"'),
        (r"'it\'s'", "it's"),
        (r'"a\n\t\"\\\u0041"', 'a\n\t"\\A'),
        (r"'\\'", "\\"),
        ("12", 12),
        ("-3", -3),
        ("1.5", 1.5),
        ("1e3", 1000.0),
        ("true", True),
        ("false", False),
        ("null", None),
    ],
)
def test_literal_is_parsed(text: str, value: object) -> None:
    """Strings use JSON escapes."""
    call = parse_expression(f"f {text}")
    assert isinstance(call, HelperCall)
    (literal,) = call.arguments
    assert isinstance(literal, Literal)
    assert literal.value == value
    assert type(literal.value) is type(value)


@pytest.mark.parametrize("text", [r'f "\q"', r'f "\ud800"', "f 1e999", "f " + "9" * 50])
def test_invalid_literal_is_rejected(text: str) -> None:
    """The cases are an unknown escape, a lone surrogate and numbers that are too large."""
    with pytest.raises(TemplateError):
        parse_expression(text)


def test_helper_call_has_positional_named_and_nested_arguments() -> None:
    call = parse_expression("f a.b (g 'x' (h)) n=1 m=(g)")
    assert isinstance(call, HelperCall)
    assert call.name == "f"
    assert [type(argument) for argument in call.arguments] == [Path, HelperCall]
    assert [name for name, _ in call.hash] == ["n", "m"]  # `hash` holds the named arguments.


def test_block_has_parameters_a_body_and_an_else_branch() -> None:
    block = parse_single_node("{{#each a as |v k|}}x{{else}}y{{/each}}")
    assert isinstance(block, Block)
    assert block.helper == "each"
    assert block.params == ("v", "k")
    assert len(block.body) == 1
    assert block.inverse is not None  # `inverse` is the else branch.


def test_an_else_with_a_helper_chains() -> None:
    """`{{else if}}` opens a nested block in the else branch, which closes with its parent."""
    block = parse_single_node("{{#if a}}1{{else if b}}2{{else unless c}}3{{else}}4{{/if}}")
    assert isinstance(block, Block)
    assert block.inverse is not None
    (second,) = block.inverse
    assert isinstance(second, Block)
    assert second.chained
    assert second.inverse is not None
    (third,) = second.inverse
    assert isinstance(third, Block)
    assert (third.helper, third.chained) == ("unless", True)


def test_a_caret_is_else_or_opens_an_inverted_section() -> None:
    """`{{^}}` means else, `{{^name}}` inverts a section, and `{{^if}}` in a block means else if."""
    with_else = parse_single_node("{{#if a}}1{{^}}2{{/if}}")
    assert isinstance(with_else, Block)
    assert with_else.inverse is not None
    inverted = parse_single_node("{{^a}}1{{/a}}")
    assert isinstance(inverted, Block)
    assert (inverted.helper, inverted.inverted) == (None, True)
    chained = parse_single_node("{{#if a}}1{{^if b}}2{{/if}}")
    assert isinstance(chained, Block)
    assert chained.inverse is not None


@pytest.mark.parametrize(
    ("text", "cause", "line"),
    [
        ("a\n{{#if x}}\n{{#each y}}\n", "not closed before the end of the file at line 4", 3),
        (
            "{{#if x}}\n{{#each y}}\n{{/if}}",
            "closing tag for if does not match each, opened at line 2",
            3,
        ),
        ("\n{{/if}}", "no block is open", 2),
        ("{{else}}", "outside of a block", 1),
        ("{{#if x}}\n{{else}}\n{{else}}{{/if}}", "block opened at line 1 already has an else", 3),
        ("{{#if x}}{{else if y}}\n", "not closed", 1),
        ("{{#iff x}}{{/iff}}", "unknown block helper 'iff'", 1),
        ("{{#if x as |y|}}{{/if}}", "takes no block parameters", 1),
        ("{{#each x as |a b c|}}{{/each}}", "one or two", 1),
        ("{{#each x as |a a|}}{{/each}}", "one or two", 1),
        ("{{#each x as |}}{{/each}}", "block parameters", 1),
        ("{{}}", "empty", 1),
        ("{{(f x}}", "not closed", 1),
        ("{{f n=1 x}}", "positional arguments must come before", 1),
        ("{{#(f)}}{{/f}}", "a block needs a name", 1),
    ],
)
def test_syntax_error_reports_its_line(text: str, cause: str, line: int) -> None:
    """An unclosed or mismatched block reports both where it starts and where the error occurs."""
    with pytest.raises(TemplateError, match=cause) as caught:
        parse(TemplateSource("t", text))
    assert caught.value.data["line"] == line
    assert "template t, line" in str(caught.value)


def test_depth_and_counts_are_capped() -> None:
    """The parser's limits also bound recursion in the compiler."""
    for text in (
        "{{#if a}}" * 17 + "{{/if}}" * 17,
        "{{#if a}}" + "{{else if a}}" * 101 + "{{/if}}",
        "{{f " + "(f " * 20 + "a" + ")" * 20 + "}}",
        "{{f " + "a " * 101 + "}}",
    ):
        with pytest.raises(LimitError):
            parse(TemplateSource("t", text))
    # The limits themselves, 16 nested blocks and 100 else branches, are allowed.
    parse(TemplateSource("t", "{{#if a}}" * 16 + "{{/if}}" * 16))
    parse(TemplateSource("t", "{{#if a}}" + "{{else if a}}" * 100 + "{{/if}}"))
    with pytest.raises(TemplateError, match="parts"):
        parse(TemplateSource("t", "{{" + "../" * 40 + "a}}"))
