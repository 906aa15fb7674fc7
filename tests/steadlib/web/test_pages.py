"""Tests for the web UI's time formatting and shared template macros."""

from __future__ import annotations

from pathlib import Path

import pytest

from steadlib.web.pages import SECOND_US, Pages, ago, exact_time, iso_time

DAY = 86_400


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [
        (-90, "1 minute ago"),
        (-3 * DAY, "3 days ago"),
        (0, "just now"),
        (5, "in a moment"),
        (7200, "in 2 hours"),
        (400 * DAY, "in 1 year"),
    ],
)
def test_times_are_relative_in_both_directions(seconds: int, expected: str) -> None:
    now_us = 1_800_000_000 * SECOND_US
    assert ago(now_us + seconds * SECOND_US, now_us) == expected


def test_exact_times_are_in_utc() -> None:
    assert (exact_time(0), iso_time(0)) == ("1970-01-01 00:00:00 UTC", "1970-01-01T00:00:00Z")


def test_bidirectional_control_characters_are_stripped(tmp_path: Path) -> None:
    """They can disguise text by reversing it. Arabic renders correctly without them."""
    (tmp_path / "it.html").write_text(
        "{{ text }}{% set part %}<b>{{ text }}</b>{% endset %}{{ part }}"
    )
    html = Pages(tmp_path, base="", site="test").render(
        "it.html", {"text": "\u202egpj\u202c \u2066<é>\u2069 \u0633\u0644\u0627\u0645"}
    )
    assert (
        html
        == "gpj &lt;é&gt; \u0633\u0644\u0627\u0645<b>gpj &lt;é&gt; \u0633\u0644\u0627\u0645</b>"
    )


def test_macros_escape_values_and_confirmation_text_precedes_the_button(
    tmp_path: Path,
) -> None:
    (tmp_path / "it.html").write_text(
        '{% import "parts.html" as parts %}{% call parts.confirm(bad, bad, bad, {"next": '
        'bad}, "bad") %}<p>{{ bad }}</p>{% endcall %}'
        "{{ parts.command(bad) }}{{ parts.badge(bad) }}{{ parts.tabs({bad: bad}, bad, bad) }}"
    )
    text = Pages(tmp_path, base="", site="test").render("it.html", {"bad": '"><script>'})
    assert "<script>" not in text
    assert '"">' not in text
    assert text.index("<summary") < text.index("<form") < text.index("<p>") < text.index("<button")
