"""Serialize Python data as HCL, formatted like the output of `terraform fmt`.

An argument can be a string, a number, a boolean, a list, a dictionary or an instance of one of the
classes below. A `Block` or a list of them is rendered as nested blocks.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

from msgspec import Struct

IDENTIFIER: Final = re.compile(r"[A-Za-z_][\w-]*", re.ASCII)
# The heredoc delimiter. It never occurs as a line of a cloud-init configuration.
HEREDOC_END: Final = "END_OF_TEXT"


class Block(dict[str, Any]):
    """The body of an HCL block, which holds arguments and nested blocks."""


class Expression(Struct, frozen=True):
    text: str


class Text(Struct, frozen=True):
    """A string with interpolated expressions."""

    parts: tuple[str | Expression, ...]


class Call(Struct, frozen=True):
    function: str
    argument: Any


def render_block(head: str, body: Mapping[str, object]) -> str:
    """Render a top-level block."""
    return "\n".join([f"{head} {{", *indent_lines(render_body(body)), "}"]) + "\n"


def render_body(body: Mapping[str, object]) -> Iterator[str]:
    """Yield a block's arguments and then its nested blocks, separated by blank lines."""
    blocks: list[tuple[str, Block]] = []
    for name, value in body.items():
        items = value if isinstance(value, list) else [value]
        blocks += [(name, item) for item in items if isinstance(item, Block)]
    block_names = {name for name, _ in blocks}
    arguments = [(name, value) for name, value in body.items() if name not in block_names]
    yield from render_assignments(arguments)
    for index, (name, block) in enumerate(blocks):
        if arguments or index > 0:
            yield ""
        if block:
            yield from (f"{name} {{", *indent_lines(render_body(block)), "}")
        else:
            yield f"{name} {{}}"


def render_assignments(arguments: Iterable[tuple[str, Any]]) -> Iterator[str]:
    """Yield `name = value` lines, aligning consecutive single-line assignments."""
    group: list[tuple[str, str]] = []
    for name, value in arguments:
        first, *rest = render_expression(value)
        if rest:
            yield from align_assignments(group)
            group = []
            yield f"{name} = {first}"
            yield from rest
        else:
            group.append((name, first))
    yield from align_assignments(group)


def align_assignments(group: list[tuple[str, str]]) -> Iterator[str]:
    width = max((len(name) for name, _ in group), default=0)
    yield from (f"{name:{width}} = {value}" for name, value in group)


def indent_lines(source_lines: Iterable[str]) -> Iterator[str]:
    """Indent the lines, except for the contents of heredocs."""
    in_heredoc = False
    for line in source_lines:
        yield line if in_heredoc or not line else f"  {line}"
        if line.endswith(f"<<{HEREDOC_END}"):
            in_heredoc = True
        elif line == HEREDOC_END:
            in_heredoc = False


def render_expression(value: Any) -> list[str]:
    """Render a value as the lines of an HCL expression."""
    match value:
        case Expression():
            return [value.text]
        case Call(function, argument):
            first, *rest = render_expression(argument)
            if not rest:
                return [f"{function}({first})"]
            if rest[-1] == HEREDOC_END:  # The delimiter must be alone on its line.
                return [f"{function}({first}", *rest, ")"]
            return [f"{function}({first}", *rest[:-1], f"{rest[-1]})"]
        case Text(parts):
            return render_string(parts)
        case str():
            return render_string((value,))
        case dict() if value:
            assignments = (
                (key if IDENTIFIER.fullmatch(key) else json.dumps(key), item)
                for key, item in value.items()
            )
            return ["{", *indent_lines(render_assignments(assignments)), "}"]
        case list() if any(isinstance(item, dict) for item in value):
            item_lines = (line for item in value for line in append_comma(render_expression(item)))
            return ["[", *indent_lines(item_lines), "]"]
        case list():
            items = ", ".join(line for item in value for line in render_expression(item))
            return [f"[{items}]"]
        case dict():
            return ["{}"]
        case bool() | int():
            return [json.dumps(value)]
        case _:
            raise TypeError(f"{type(value).__name__} cannot be represented in Terraform")


def append_comma(value_lines: list[str]) -> list[str]:
    return [*value_lines[:-1], f"{value_lines[-1]},"]


def render_string(parts: tuple[str | Expression, ...]) -> list[str]:
    """Render a string, using a heredoc if it spans several lines.

    Inside a heredoc, only template sequences are escaped.
    """
    heredoc_text = join_parts(parts, escape_template)
    if heredoc_text.endswith("\n") and heredoc_text.count("\n") > 1:
        return [f"<<{HEREDOC_END}", *heredoc_text.removesuffix("\n").split("\n"), HEREDOC_END]
    quoted = join_parts(parts, escape_quoted)
    return [f'"{quoted}"']


def join_parts(parts: tuple[str | Expression, ...], escape: Callable[[str], str]) -> str:
    """Join the parts of a string, interpolating expressions and escaping literal text."""
    return "".join(
        "${" + part.text + "}" if isinstance(part, Expression) else escape(part) for part in parts
    )


def escape_quoted(part: str) -> str:
    """Escape text for use inside double quotes, without adding the quotes."""
    return json.dumps(escape_template(part), ensure_ascii=False)[1:-1]


def escape_template(part: str) -> str:
    return part.replace("${", "$${").replace("%{", "%%{")
