"""Tests for translating Stead's templates so that Habitat's engine can render them.

`translate` replaces extensions such as the `sh` quoting helper, and `restore` reverses that.
Stead's engine is a superset of Habitat's, so it stands in for Habitat here. The last test uses the
real `hab` if it is on PATH.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.template.engine import compile_template
from hart.template.habitat import restore, translate, without_originals

# This script uses a value in every shell quoting context. `p` prints each argument followed by a
# separator byte.
SCRIPT = """\
#!/bin/sh
p() { for it in "$@"; do printf '%s\\001' "$it"; done; }
# {{sh cfg.it}}
p {{sh cfg.it}}
p "<{{sh cfg.it}}>"
p '<{{sh cfg.it}}>' "$(printf %s {{sh cfg.it}})"
p "$(cat <<EOF
<{{sh cfg.it}}>
EOF
)" "$(cat <<'EOF'
<{{sh cfg.it}}>
EOF
)"
"""
VALUES: list[Any] = [
    "plain",
    "",
    "two words",
    "it's",
    "''",
    "$HOME `id` $(id) \\",
    '"',
    "a\\",
    "-n",
    "*",
    "~",
    "# no",
    "two\nlines",
    "é €",
    "!x",
    "[]",
    "{{x}}",
    0,
    5,
    -1.5,
    True,
    False,
]


def render_as_habitat(template: str, value: Any) -> str:
    """Translate a template and render it as Habitat would, without restoring the original."""
    text, obstacles = translate(template, name="run")
    assert obstacles == ()
    return compile_template(
        without_originals(text),
        name="run",
        strict=True,
        hook=True,
    ).render({"cfg": {"it": value}})


def run_script(script: str) -> list[str]:
    """Run a shell script and return the arguments that it printed."""
    result = subprocess.run(
        ["sh", "-c", script],
        capture_output=True,
        check=True,
        text=True,
        env={"PATH": os.environ["PATH"]},
    )
    assert result.stderr == ""
    return result.stdout.split("\001")[:-1]


def format_value(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value)


def build_expected_output(text: str) -> list[str]:
    """Return the six arguments that SCRIPT prints. `$(...)` strips trailing newlines."""
    return [text, f"<{text}>", f"<{text}>", text.rstrip("\n"), f"<{text}>", f"<{text}>"]


@pytest.mark.parametrize("value", VALUES, ids=repr)
def test_value_is_preserved_in_every_quoting_context(value: Any) -> None:
    assert run_script(render_as_habitat(SCRIPT, value)) == build_expected_output(
        format_value(value)
    )


@given(st.text(st.characters(codec="utf-8", exclude_characters="\0\1\r"), max_size=12))
def test_arbitrary_text_is_preserved(text: str) -> None:
    assert run_script(
        render_as_habitat('p() { printf "%s\\001" "$@"; }\np {{sh cfg.it}} "{{sh cfg.it}}"', text)
    ) == [text, text]


@pytest.mark.parametrize("value", [["a b", "it's", ""], [1, 2], ["one"], []])
def test_list_expands_to_one_word_per_entry(value: list[Any]) -> None:
    assert run_script(
        render_as_habitat(
            'p() { for it in "$@"; do printf "%s\\001" "$it"; done; }\np {{sh cfg.it}}', value
        )
    ) == list(map(format_value, value))


@pytest.mark.parametrize(
    "text",
    [
        SCRIPT,
        "a {{~sh cfg.it~}} b",
        "a {{~sh cfg.it}} b{{#if cfg.it}}{{sh cfg.it}}{{/if}}",
        "{{sh (strJoin cfg.it ',')}}{{{sh cfg.it}}}{{& sh cfg.it}}",
        "no {{cfg.it}} {{! nor }} this",
    ],
)
def test_restore_reverses_translate(text: str) -> None:
    """Stead renders the original template, so its checks and error messages are unchanged."""
    assert restore(translate(text, name="run")[0]) == text
    assert restore(text) == text


def test_stead_renders_the_original_template() -> None:
    """A simple value stays unquoted, which files other than shell scripts may rely on."""
    text, _ = translate("name={{sh cfg.it}}", name="env")
    assert (
        compile_template(text, name="env", strict=True).render({"cfg": {"it": "plain"}})
        == "name=plain"
    )


def test_whitespace_control_is_preserved() -> None:
    """Habitat does not support `~` on comments, so the translation has to emulate it."""
    assert render_as_habitat("a {{~sh cfg.it~}} b", "x") == "a'x'b"
    assert render_as_habitat("a {{sh cfg.it~}} b", "x") == "a 'x'b"


def test_index_syntax_is_rewritten_with_a_dot() -> None:
    """Habitat accepts only `a.[0]`, while Stead also accepts `a[0]`."""
    assert translate("{{cfg.a[0].b}} {{cfg.a.[0]}} {{sh cfg.a[1]}} x[0]", name="t")[0].startswith(
        "{{cfg.a.[0].b}} {{cfg.a.[0]}} "
    )
    assert render_as_habitat("{{sh cfg.it[1]}}", ["x", "y z"]) == "'y z'"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("{{#cfg.a}}x{{/cfg.a}}", "a section"),
        ("{{^cfg.a}}x{{/cfg.a}}", "a section"),
        ("{{'text'}}", "a literal"),
        ("{{sh 'text'}}", "a literal"),
        ("{{strConcat (sh cfg.a) 'b'}}", "sh inside another helper"),
        ("{{#if (eq (sh cfg.a) 'b')}}x{{/if}}", "sh inside another helper"),
        ("`echo {{sh cfg.a}}`", "sh inside backquotes"),
        ("a {{~! why ~}} b", "a comment with ~"),
        ("a {{! why ~}} b", "a comment with ~"),
        ("{{& toJson cfg.a}}", "a helper after &"),
        # The remaining cases use template data that only Stead provides.
        ("{{svc.leader_term}}", "leader_term"),
        ("{{#each svc.all_members as |m|}}{{m.sys.ip}}{{/each}}", "all_members"),
        ("{{bind.db.first.sys.zone}}{{cfg.sys.zone}}{{cfg.all_members}}", "sys.zone"),
        ("{{#with svc}}{{#if leader_term}}x{{/if}}{{/with}}", "leader_term"),
    ],
)
def test_untranslatable_construct_is_reported_with_its_line(text: str, message: str) -> None:
    """The package can then be labelled as incompatible with Habitat."""
    (obstacle,) = translate(f"one\n{text}\n", name="t")[1]
    assert obstacle.line == 2
    assert message in obstacle.message


@pytest.mark.skipif(shutil.which("hab") is None, reason="Habitat's own program is not on PATH")
@pytest.mark.parametrize("value", [*VALUES, ["a b", "it's", ""], [1, 2], []], ids=repr)
def test_habitats_engine_renders_the_same(value: Any, tmp_path: Path) -> None:
    """`hab plan render` uses the same engine as Habitat's supervisor."""
    (tmp_path / "run").write_text(translate(SCRIPT, name="run")[0])
    (tmp_path / "default.toml").write_text("")
    (tmp_path / "mock.json").write_text(json.dumps({"cfg": {"it": value}}))
    command = ["hab", "plan", "render", "run", "-d", "default.toml", "-m", "mock.json", "-r", "out"]
    subprocess.run(
        command,
        cwd=tmp_path,
        check=True,
        capture_output=True,
        env={**os.environ, "HAB_LICENSE": "accept-no-persist"},
    )
    assert (tmp_path / "out" / "run").read_text() == render_as_habitat(SCRIPT, value)
