"""Detect possible shell injection in hook templates.

In a hook, a value from outside the package (cfg, bind, svc or sys) must be written as `{{sh …}}`,
without surrounding quotes. `unquoted` finds violations at build time. For strict hooks, compiler.py
also adds checks at render time.

Only a tag's own line is examined to determine whether the tag is inside quotes, so the result can
be wrong for multiline strings.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeGuard

from hart.template.nodes import Block, Body, Expression, HelperCall, Output, Text
from hart.template.scope import ROOT, FrameKind, Scope, enter, is_foreign
from hart.template.source import TemplateSource

_SCAN_LENGTH_MAX = 10_000  # The number of characters before a tag that are scanned for quotes.


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """An unsafe output tag, with the reason and a suggested replacement."""

    line: int
    expression: str
    reason: str
    suggestion: str


def unquoted(source: TemplateSource, body: Body) -> list[Finding]:
    """Return the tags that output an external value unsafely, in source order.

    A tag is unsafe if it does not use `sh`, or if it uses `sh` inside quotes.
    """
    findings: list[Finding] = []
    _search(source, body, (ROOT,), findings)
    return findings


def _search(source: TemplateSource, body: Body, scope: Scope, findings: list[Finding]) -> None:
    for node in body:
        if isinstance(node, Output):
            _check_output(source, node, scope, findings)
        elif isinstance(node, Block):
            _search(source, node.body, inner_scope(node, scope), findings)
            _search(source, node.inverse or (), scope, findings)
        else:
            assert isinstance(node, Text)


def inner_scope(block: Block, scope: Scope) -> Scope:
    """Return the scope of a block's body."""
    if (
        block.inverted
        or block.helper not in (None, "each", "eachAlive", "with")
        or not block.arguments
    ):
        return scope
    if block.helper == "with":
        kind = FrameKind.WITH
    elif block.helper == "eachAlive":
        kind = FrameKind.ALIVE
    else:
        kind = FrameKind.LOOP
    return enter(scope, kind, block.params, foreign=is_foreign(block.arguments[0], scope))


def is_quoted(expression: Expression) -> TypeGuard[HelperCall]:
    return isinstance(expression, HelperCall) and expression.name == "sh"


def _check_output(
    source: TemplateSource, node: Output, scope: Scope, findings: list[Finding]
) -> None:
    if not is_foreign(node.expression, scope):
        return  # The value comes from the package itself.
    if isinstance(node.expression, HelperCall) and node.expression.name == "log":
        return  # The `log` helper outputs nothing.
    text = source.text[node.at : node.end]
    inner = text.strip("{}~& \t\n")
    if is_quoted(node.expression):
        if not inside_quotes(source, node.at):
            return
        reason = (
            "sh is inside quotes, where the shell treats the quotes that sh adds as literal text"
        )
        suggestion = "{{" + inner + "}} without the quotes around it"
    else:
        reason = "the shell would interpret this value"
        argument = f"({inner})" if isinstance(node.expression, HelperCall) else inner
        suggestion = "{{sh " + argument + "}}"
    findings.append(
        Finding(line=source.line_of(node.at), expression=text, reason=reason, suggestion=suggestion)
    )


def inside_quotes(source: TemplateSource, offset: int) -> bool:
    """Return whether an offset is inside single or double quotes on its line."""
    quote, in_comment = before(source, offset)
    return bool(quote) and not in_comment


def inside_comment(source: TemplateSource, offset: int) -> bool:
    """Return whether an offset is in a shell comment, where a newline would start a command."""
    _quote, in_comment = before(source, offset)
    return in_comment


def before(source: TemplateSource, offset: int) -> tuple[str, bool]:
    """Scan a line up to `offset`, and return the open quote and whether a comment has begun."""
    start = source.text.rfind("\n", 0, offset) + 1
    quote = ""
    escaped = False
    in_comment = False
    tag_depth = 0
    for index in range(max(start, offset - _SCAN_LENGTH_MAX), offset):
        character = source.text[index]
        if source.text.startswith("{{", index):
            tag_depth += 1
        elif source.text.startswith("}}", index):
            tag_depth -= 1
        # Quotes inside a tag are template syntax, not shell syntax.
        if tag_depth > 0 or in_comment:
            continue
        if escaped:
            escaped = False
        elif character == "\\" and quote != "'":
            escaped = True
        elif quote:
            quote = "" if character == quote else quote
        elif character in "\"'":
            quote = character
        elif character == "#" and (index == start or source.text[index - 1] in " \t;"):
            in_comment = True
    return quote, in_comment
