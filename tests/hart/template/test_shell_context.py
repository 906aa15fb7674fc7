"""Tests for detecting the quoting context (`ShellPlace`) of a template tag in a shell script."""

from __future__ import annotations

import re

import pytest

from hart.template.shellplace import ShellPlace, places


def find_tag_contexts(text: str) -> list[ShellPlace]:
    return list(places(text, [match.span() for match in re.finditer("{{.*?}}", text)]).values())


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("echo {{x}}", ShellPlace.WORD),
        ("echo '{{x}}'", ShellPlace.SINGLE),
        ("echo 'a\n{{x}}'", ShellPlace.SINGLE),
        ("echo 'a\\' {{x}}", ShellPlace.WORD),
        ('echo "{{x}}"', ShellPlace.DOUBLE),
        ('echo "a\\"{{x}}"', ShellPlace.DOUBLE),
        ('echo "it\'s {{x}}"', ShellPlace.DOUBLE),
        ('echo \\" {{x}}', ShellPlace.WORD),
        ('echo "$(cat {{x}})"', ShellPlace.WORD),
        ('echo "$(cat "{{x}}")"', ShellPlace.DOUBLE),
        ('echo "$(cat a) {{x}}"', ShellPlace.DOUBLE),
        ("(cd /; a) {{x}}", ShellPlace.WORD),
        ("echo `cat {{x}}`", ShellPlace.BACKQUOTE),
        ("# don't {{x}}", ShellPlace.COMMENT),
        ("a # {{x}}", ShellPlace.COMMENT),
        ("# don't\necho {{x}}", ShellPlace.WORD),
        ("a#'b' {{x}}", ShellPlace.WORD),
        ("cat <<EOF\n{{x}}\nEOF", ShellPlace.HERE),
        ("cat <<-EOF\n\t{{x}}\n\tEOF", ShellPlace.HERE),
        ("cat <<'EOF' >a\n{{x}}\nEOF", ShellPlace.HERE_RAW),
        ("cat <<\\EOF\n{{x}}\nEOF", ShellPlace.HERE_RAW),
        ("cat <<EOF\ndon't\nEOF\necho {{x}}", ShellPlace.WORD),
        ("cat <<<EOF\n{{x}}\nEOF", ShellPlace.WORD),
        ("echo $((1 << b))\n{{x}}", ShellPlace.WORD),
    ],
)
def test_quoting_context_is_detected(text: str, expected: ShellPlace) -> None:
    """WORD is unquoted, HERE is a here-document, and HERE_RAW is one with a quoted delimiter."""
    assert find_tag_contexts(text) == [expected]


def test_quotes_inside_tags_are_ignored() -> None:
    assert find_tag_contexts("{{'}} '{{\"}}' {{x}}") == [
        ShellPlace.WORD,
        ShellPlace.SINGLE,
        ShellPlace.WORD,
    ]
