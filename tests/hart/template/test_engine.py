"""Tests for the template engine's strict mode, error messages, limits and shell safety.

Strict mode rejects undefined names. A hook is a templated shell script, in which values must be
quoted with the `sh` helper. An error's `next` attribute is the hint shown to the user.
"""

from __future__ import annotations

import shlex
import subprocess
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.template.engine import compile_template, unquoted_in_shell
from steadlib.errors import LimitError, TemplateError

CONTEXT: dict[str, Any] = {
    "cfg": {"port": 80, "motd": "hello $(touch x)", "list": ["a b", "c"], "table": {"inner": 1}},
    "bind": {},
    "pkg": {"path": "/hab/pkgs/a/b/1/20240101000000", "deps": [], "odd": "a b"},
}


def render_strict(text: str, context: Any = CONTEXT, *, hook: bool = False) -> str:
    return compile_template(text, name="hooks/run", strict=True, hook=hook).render(context)


def get_render_error(text: str, *, hook: bool = False) -> TemplateError:
    with pytest.raises(TemplateError) as caught:
        render_strict(text, hook=hook)
    return caught.value


@pytest.mark.parametrize(
    "text",
    [
        "{{cfg.prot}}",
        "{{#if cfg.prot}}{{/if}}",
        "{{#unless cfg.prot}}{{/unless}}",
        "{{#each cfg.prot}}{{/each}}",
        "{{#eachAlive cfg.prot}}{{/eachAlive}}",
        "{{#with cfg.prot}}{{/with}}",
        "{{#cfg.prot}}{{/cfg.prot}}",
        "{{^cfg.prot}}{{/cfg.prot}}",
        "{{toUppercase cfg.prot}}",
        "{{#if (and cfg.port cfg.prot)}}{{/if}}",
        "{{#if 0}}{{else if cfg.prot}}{{/if}}",
        "{{lookup cfg.prot 'a'}}",
        "{{sh cfg.prot}}",
    ],
)
def test_strict_mode_rejects_an_undefined_name_in_any_position(text: str) -> None:
    """The error gives the location, the source line and a spelling suggestion."""
    error = get_render_error(f"first\n  {text}")
    assert error.data["name"] == "hooks/run"
    assert error.data["line"] == 2
    # Columns start at 1, and the line is indented by two spaces.
    assert error.data["column"] == 3 + text.index("cfg.prot")
    assert error.data["source"] == text
    assert "cfg.prot is not defined" in str(error)
    assert "did you mean cfg.port?" in error.next


def test_lookup_allows_optional_values() -> None:
    """`lookup` returns null for a missing entry."""
    assert (
        render_strict(
            '{{#if (lookup bind "db")}}1{{else}}2{{/if}}{{#with (lookup cfg "table") as '
            "|t|}}{{t.inner}}{{/with}}"
        )
        == "21"
    )
    assert render_strict('{{lookup (lookup bind "db") "ip"}}{{lookup cfg.list 7}}') == ""


def test_a_hint_lists_the_defined_names() -> None:
    """The hint offers similar names, the available names, or `@root` inside a block."""
    assert "available keys: inner" in get_render_error("{{cfg.table.zzz}}").next
    assert "@root.cfg.port" in get_render_error("{{#each cfg.list}}{{cfg.port}}{{/each}}").next
    assert "2 entries" in get_render_error("{{cfg.list.[2]}}").next
    assert 'lookup cfg "prot"' in get_render_error("{{cfg.prot}}").next


def test_strict_each_requires_a_list_or_table() -> None:
    """Null counts as an empty list."""
    assert "a list or a table, not a number" in str(get_render_error("{{#each cfg.port}}{{/each}}"))
    assert render_strict("{{#each (lookup cfg 'x')}}{{else}}none{{/each}}") == "none"


def test_undefined_loop_variables_are_rejected() -> None:
    assert "@index" in str(get_render_error("{{@index}}"))
    assert "@foo" in str(get_render_error("{{#each cfg.list}}{{@foo}}{{/each}}"))


def test_strict_hook_rejects_unquoted_values_with_shell_syntax() -> None:
    """Simple values such as ports are allowed. Package values and triple braces are trusted."""
    assert (
        render_strict("listen {{cfg.port}} {{#each cfg.list}}{{@index}}{{/each}}", hook=True)
        == "listen 80 01"
    )
    for text in (
        "echo {{cfg.motd}}",
        '"{{cfg.motd}}"',
        "{{strJoin cfg.list ','}}",
        "{{toJson cfg}}",
        "{{#each cfg.list}}{{this}}{{/each}}",
    ):
        assert "the shell would interpret" in str(get_render_error(text, hook=True))
    assert render_strict("{{pkg.odd}} {{{cfg.motd}}}", hook=True) == "a b hello $(touch x)"
    assert render_strict("echo {{cfg.motd}}") == "echo hello $(touch x)", (
        "only hooks are checked for shell syntax"
    )


def test_strict_hook_rejects_sh_inside_quotes_if_the_value_needs_quoting() -> None:
    """Inside other quotes, the quotes that `sh` adds would not protect the value."""
    assert render_strict('"{{sh cfg.port}}"', hook=True) == '"80"'
    assert "inside other quotes" in str(get_render_error('echo "{{sh cfg.motd}}"', hook=True))
    assert "inside other quotes" in str(get_render_error("echo '{{sh cfg.list}}'", hook=True))
    assert render_strict("echo 'x' {{sh cfg.motd}}", hook=True) == "echo 'x' 'hello $(touch x)'"


def test_lenient_hooks_are_rendered_as_habitat_does() -> None:
    """Existing packages keep working; `unquoted_in_shell` finds the unsafe places."""
    template = compile_template("echo {{cfg.motd}}", name="run", strict=False, hook=True)
    assert template.render(CONTEXT) == "echo hello $(touch x)"
    assert [
        finding.expression for finding in unquoted_in_shell("echo {{cfg.motd}}", name="run")
    ] == ["{{cfg.motd}}"]


def test_template_exposes_its_name_and_options() -> None:
    template = compile_template("a", name="redis.conf", strict=True)
    assert template.name == "redis.conf"
    assert template.strict is True
    assert template.hook is False


def test_a_template_that_is_too_large_is_refused() -> None:
    with pytest.raises(LimitError, match="larger"):
        compile_template("x" * (1024 * 1024 + 1), name="t", strict=True)


def test_total_helper_output_is_limited() -> None:
    """Output is counted against the limit before it is allocated."""
    big = {"a": "x" * 100_000, "l": ["y" * 1000] * 100}
    for text in (
        "{{len (strReplace a '' a)}}",
        "{{len (strReplace a 'x' a)}}",
        "{{len (strJoin l a)}}",
        "{{#each l}}{{len (strConcat @root.a @root.a)}}{{/each}}",
        "{{#each l}}{{len (toJson @root.l)}}{{/each}}",
        "{{#each l}}{{len (sh @root.a)}}{{/each}}",
        "{{#each l}}{{len (toUppercase @root.a)}}{{/each}}",
    ):
        with pytest.raises(LimitError, match="characters"):
            render_strict(text, big)


FRAGMENTS = (
    "{{ }} {{{ }}} {{# {{/ {{^ {{else if each with cfg . ../ @index [0] ( ) a ' \" | as|v| = ~ \\ "
    "!-- --}} {{{{raw}}}} {{{{/raw}}}} sh lookup toJson \0 é"
)
fragments = st.sampled_from([*FRAGMENTS.split(" "), " ", "\n", "#if ", " as |v|"])
garbage = st.one_of(st.lists(fragments, max_size=25).map("".join), st.text(max_size=60))
leaves = st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=8)
data = st.recursive(
    leaves,
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(st.sampled_from(["cfg", "a", "v", "x"]), inner, max_size=3)
    ),
    max_leaves=12,
)


@given(garbage, st.booleans(), st.booleans(), st.fixed_dictionaries({"cfg": data, "a": data}))
def test_arbitrary_source_raises_only_template_or_limit_errors(
    text: str, is_strict: bool, hook: bool, context: dict[str, Any]
) -> None:
    with suppress(TemplateError, LimitError):
        compile_template(text, name="t", strict=is_strict, hook=hook).render(context)
    with suppress(TemplateError, LimitError):
        unquoted_in_shell(text, name="t")


EXPRESSIONS = (
    "cfg, a, a.x, cfg.v, this, ../a, @index, @key, lookup a 'x', lookup cfg 0, toJson cfg, toYaml "
    "a, toToml a, sh a, strJoin cfg ';', strConcat a cfg 1, len a, eq a cfg, strReplace a 'x' 'y', "
    "toUppercase a, pkgPathFor a"
)
expressions = st.sampled_from(EXPRESSIONS.split(", "))
block_helpers = st.sampled_from(["if", "unless", "each", "with", "eachAlive"])
bodies = st.recursive(
    expressions.map(lambda text: f"{{{{{text}}}}}"),
    lambda inner: st.builds(
        lambda helper, subject, body, else_body: (
            f"{{{{#{helper} {subject}}}}}{body}{{{{else}}}}{else_body}{{{{/{helper}}}}}"
        ),
        block_helpers,
        st.sampled_from(["a", "cfg", "this", "../a", "a.v"]),
        st.lists(inner, max_size=3).map("".join),
        inner,
    ),
    max_leaves=8,
)


@given(bodies, st.booleans(), st.booleans(), st.fixed_dictionaries({"cfg": data, "a": data}))
def test_arbitrary_context_raises_only_template_or_limit_errors(
    text: str, is_strict: bool, hook: bool, context: dict[str, Any]
) -> None:
    with suppress(TemplateError, LimitError):
        compile_template(text, name="t", strict=is_strict, hook=hook).render(context)


@given(st.text().filter(lambda text: "{{" not in text and text.isprintable()))
def test_text_without_tags_renders_to_itself(text: str) -> None:
    assert compile_template(text, name="t", strict=True).render({}) == text


@given(
    st.lists(
        st.text(st.characters(exclude_characters="\0", exclude_categories=["Cs"])),
        min_size=1,
        max_size=4,
    )
)
def test_sh_gives_the_shell_exactly_the_value(values: list[str]) -> None:
    """Any string becomes one shell word, and a list becomes one word per entry."""
    template = compile_template(
        "{{#each cfg.x}}{{sh this}} {{/each}}", name="run", strict=True, hook=True
    )
    assert shlex.split(template.render({"cfg": {"x": values}})) == values
    list_template = compile_template("{{sh cfg.x}}", name="run", strict=True, hook=True)
    assert shlex.split(list_template.render({"cfg": {"x": values}})) == values


def test_sh_prevents_command_injection_in_a_real_shell(tmp_path: Any) -> None:
    value = f"'; touch {tmp_path}/a; \"$(touch {tmp_path}/b)`touch {tmp_path}/c` {{{{x}}}}\n$HOME\\"
    script = compile_template("printf %s {{sh cfg.x}}", name="run", strict=True, hook=True).render(
        {"cfg": {"x": value}}
    )
    result = subprocess.run(
        ["/bin/sh", "-c", script], capture_output=True, text=True, check=True, timeout=10
    )
    assert result.stdout == value
    assert list(tmp_path.iterdir()) == []
    with pytest.raises(TemplateError, match="NUL"):
        render_strict("{{sh cfg.x}}", {"cfg": {"x": "a\0b"}}, hook=True)


def test_newline_in_a_value_inside_a_shell_comment_is_rejected() -> None:
    """Quotes have no effect in a comment, so the text after the newline would be executed."""
    template = compile_template("echo a # for {{sh cfg.x}}\n", name="run", strict=True, hook=True)
    assert template.render({"cfg": {"x": "two words"}}) == "echo a # for 'two words'\n"
    with pytest.raises(TemplateError, match="line break"):
        template.render({"cfg": {"x": "a\ntouch /tmp/x #"}})


@pytest.mark.parametrize(
    ("text", "may_read"),
    [
        ("{{svc.me.ip}} {{cfg.members}} svc.members", False),
        # Inside `each` or `with`, `svc` is looked up in the block's value and not at the root.
        ("{{#each cfg.list}}{{svc.members}}{{this}}{{/each}}", False),
        ("{{#with cfg}}{{#on}}{{svc.members}}{{/on}}{{/with}}", False),
        ("{{#cfg.on}}x{{/cfg.on}}{{#each cfg.list}}{{this}}{{/each}}", False),
        ("{{svc.members.[0].ip}}", True),
        ("{{#eachAlive svc.members}}{{ip}}{{/eachAlive}}", True),
        ("{{#with svc as |s|}}{{s.members}}{{/with}}", True),
        ('{{lookup svc "members"}}', True),
        ("{{toJson this}}", True),
        ("{{#each cfg.list}}{{../svc.members}}{{/each}}", True),
        ("{{#each cfg.list}}{{toJson @root}}{{/each}}", True),
        ("{{#cfg.on}}{{#cfg.on}}{{svc.members}}{{/cfg.on}}{{/cfg.on}}", True),
        ("{{#if cfg.off}}{{else}}{{len svc.members}}{{/if}}", True),
    ],
)
def test_may_read_detects_every_way_to_access_a_value(text: str, may_read: bool) -> None:
    """A service is not rendered again for values that it cannot read, so no access may be
    missed.
    """
    template = compile_template(text, name="t", strict=False)
    assert template.may_read("svc", "members") is may_read
    cfg = {"on": True, "off": False, "list": [1]}
    one, two = (
        {"cfg": cfg, "svc": {"members": [{"ip": count, "alive": True}] * count}} for count in (1, 2)
    )
    if not may_read:  # Confirm that different members give the same output.
        assert template.render(one) == template.render(two)
