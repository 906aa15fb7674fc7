"""Tests for the lint that finds unquoted template values in hooks, which are shell scripts.

Values from outside the package can inject commands unless the `sh` helper quotes them.
"""

from __future__ import annotations

import pytest

from hart.template.engine import unquoted_in_shell
from steadlib.errors import TemplateError


def find_unquoted(text: str) -> list[str]:
    return [finding.expression for finding in unquoted_in_shell(text, name="run")]


@pytest.mark.parametrize(
    "expression",
    [
        "{{cfg.x}}",
        "{{{cfg.x}}}",
        "{{&cfg.x}}",
        "{{~cfg.x~}}",
        "{{bind.db.first.sys.ip}}",
        "{{svc.me.member_id}}",
        "{{sys.ip}}",
        "{{toJson cfg}}",
        "{{strJoin cfg.list ' '}}",
        "{{lookup cfg 'x'}}",
        "{{@root.cfg.x}}",
    ],
)
def test_unquoted_external_value_is_reported(expression: str) -> None:
    """Configuration, binds, and service or host data all come from outside the package."""
    assert find_unquoted(f"a\n{expression} {{{{sh cfg.y}}}}") == [expression]


@pytest.mark.parametrize(
    "text",
    [
        "{{sh cfg.x}}",
        "{{sh (strJoin cfg.list ',')}}",
        "{{pkg.path}}/bin/x",
        "{{pkgPathFor 'core/x'}}",
        "{{#if cfg.x}}a{{/if}}",
        "{{#each cfg.list}}{{@index}}{{sh this}}{{/each}}",
        "{{eq cfg.x 1}} {{len cfg.list}}",
        "{{log cfg.x}}",
        "{{'text'}}",
        "{{! cfg.x }}",
        "{{#with pkg}}{{path}}{{/with}}",
        "{{#each pkg.deps as |dep|}}{{dep.name}}{{/each}}",
    ],
)
def test_safe_expression_is_not_reported(text: str) -> None:
    """Quoted values, package data, comparisons, loop indexes and block arguments are safe."""
    assert find_unquoted(text) == []


def test_values_are_followed_through_blocks() -> None:
    """A value inside a block is trusted only if the block's subject is trusted."""
    assert find_unquoted("{{#each cfg.list}}{{this}}{{@key}}{{../pkg.path}}{{/each}}") == [
        "{{this}}",
        "{{@key}}",
    ]
    assert find_unquoted(
        "{{#with pkg as |p|}}{{p.path}}{{../cfg.x}}{{else}}{{cfg.y}}{{/with}}"
    ) == [
        "{{../cfg.x}}",
        "{{cfg.y}}",
    ]
    assert find_unquoted(
        "{{#eachAlive svc.members as |m|}}{{m.ip}}{{/eachAlive}}{{#bind.x}}{{ip}}{{/bind.x}}"
    ) == ["{{m.ip}}", "{{ip}}"]
    assert find_unquoted("{{^cfg.x}}{{cfg.y}}{{/cfg.x}}") == ["{{cfg.y}}"]


@pytest.mark.parametrize(
    ("text", "is_inside_quotes"),
    [
        ('echo "{{sh cfg.x}}"', True),
        ("echo '{{sh cfg.x}}'", True),
        ("echo 'a' {{sh cfg.x}} 'b'", False),
        ('echo \\" {{sh cfg.x}}', False),
        ("# don't {{sh cfg.x}}", False),
        ("echo \"{{sh 'a'}}\" {{sh cfg.x}}", False),
        ("'\n{{sh cfg.x}}", False),  # A quote on an earlier line is not considered.
    ],
)
def test_sh_inside_quotes_is_reported(text: str, is_inside_quotes: bool) -> None:
    """The quotes that `sh` adds have no effect inside other quotes."""
    assert [
        finding.expression
        for finding in unquoted_in_shell(text, name="run")
        if "cfg" in finding.expression
    ] == (["{{sh cfg.x}}"] if is_inside_quotes else [])


def test_finding_has_a_line_a_reason_and_a_suggestion() -> None:
    first, second, third = unquoted_in_shell(
        "a\n{{cfg.x}} {{toJson cfg.y}}\n'{{sh cfg.z}}'", name="run"
    )
    assert (first.line, first.suggestion) == (2, "{{sh cfg.x}}")
    assert (second.line, second.suggestion) == (2, "{{sh (toJson cfg.y)}}")
    assert (third.line, third.suggestion) == (3, "{{sh cfg.z}} without the quotes around it")
    assert "interpret" in first.reason


def test_template_syntax_error_is_raised() -> None:
    with pytest.raises(TemplateError):
        unquoted_in_shell("{{#if x}}", name="run")
