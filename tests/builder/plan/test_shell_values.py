"""A value counts as altered only if a real shell alters it, and no user could want that."""

import subprocess

import pytest

from builder.plan.shell_values import iter_altered_values


def is_reported(hook: str, value: str, *, is_secret: bool) -> bool:
    return any(iter_altered_values(hook, {"a.b": value}, ["a.b"] if is_secret else []))


@pytest.mark.parametrize("value", ["Zx9+/=_-", "pa$word", "two words", "it's", 'a"b', "end$"])
@pytest.mark.parametrize(
    "hook",
    [
        "printf '%s\\n' {{cfg.a.b}}",
        "printf '%s\\n' \"{{cfg.a.b}}\"",
        "printf '%s\\n' '{{ cfg.a.b }}'",
        "cat <<END\n{{cfg.a.b}}\nEND",
        "cat <<'END'\n{{cfg.a.b}}\nEND",
    ],
)
def test_a_secret_is_reported_exactly_if_the_shell_alters_it(hook, value):
    script = hook.replace("{{cfg.a.b}}", value).replace("{{ cfg.a.b }}", value)
    output = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False)
    assert is_reported(hook, value, is_secret=True) == (output.stdout != f"{value}\n")


@pytest.mark.parametrize(
    ("hook", "value", "is_altered"),
    [
        ("export OPTIONS={{cfg.a.b}}", "-Xms1g -Xmx2g", True),
        ("exec app --url {{cfg.a.b}}", "postgres://db/shop?ssl=1&pool=5", True),
        ('export OPTIONS="{{cfg.a.b}}"', "-Xms1g -Xmx2g", False),
        ("export OPTIONS={{sh cfg.a.b}}", "-Xms1g -Xmx2g", False),
        ("export OPTIONS={{cfg.a.b}}", "'-Xms1g -Xmx2g'", False),
        ("exec java {{cfg.a.b}}", "-Xms1g -Xmx2g", False),
        ("CACHE={{cfg.a.b}}", "$HOME/cache", False),
        ("#!/usr/bin/python3\nsize={{cfg.a.b}}", "2 * 8", False),
    ],
)
def test_a_setting_may_be_shell_code(hook, value, is_altered):
    assert is_reported(hook, value, is_secret=False) == is_altered
