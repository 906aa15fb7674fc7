"""Tests for "did you mean" suggestions."""

from __future__ import annotations

import difflib

import pytest

from steadlib.spelling import did_you_mean, find_nearest

KNOWN = ["gosite", "fastshop", "postgresql", "web-a", "web-b", "DATABASE_URL"]


@pytest.mark.parametrize(
    ("typed", "suggestion"),
    [
        ("gosit", "gosite"),
        ("Gosite", "gosite"),
        ("DATABASE_ULR", "DATABASE_URL"),
        ("fast", "fastshop"),
        ("postgres", "postgresql"),
        ("x", None),
        ("nginx", None),
        ("", None),
    ],
)
def test_the_closest_name_is_found_or_none(typed: str, suggestion: str | None) -> None:
    assert find_nearest(typed, KNOWN) == suggestion


def test_ambiguous_prefix_matches_only_if_it_is_similar_enough() -> None:
    assert find_nearest("web", KNOWN) in ("web-a", "web-b")
    assert find_nearest("w", KNOWN) is None


@pytest.mark.parametrize("separator", ["", "/", "."])
def test_long_input_skips_the_expensive_comparison(
    separator: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Anyone can send a name to the server, and a full comparison takes quadratic time."""
    monkeypatch.setattr(
        difflib.SequenceMatcher, "ratio", lambda _: pytest.fail("compared completely")
    )
    known = [f"ac{separator}abcde-{number}" for number in ("1", "22", "333")]
    assert did_you_mean(f"ab{separator}" + "abcde-" * 80, known) == ""


def test_hint_is_a_message_suffix_and_empty_for_an_exact_match() -> None:
    assert did_you_mean("gosit", KNOWN) == "; did you mean gosite?"
    assert did_you_mean("gosite", ["gosite"]) == ""


@pytest.mark.parametrize(
    ("typed", "known", "suggestion"),
    [
        ("helo.default", {"hello.default", "web.default"}, "hello.default"),
        # A shared group name does not make two services similar.
        ("helo.default", {"web.default"}, None),
        ("site.prod", {"site.default"}, "site.default"),
        ("site.defalt", {"site.default", "site.prod"}, "site.default"),
        ("me/wep", {"me/web", "me/shop"}, "me/web"),
        ("mee/web", {"me/web", "me/wep"}, "me/web"),
        ("core/web", {"me/web"}, "me/web"),
        ("core/nginx", {"core/redis"}, None),
    ],
)
def test_packages_and_groups_are_compared_by_their_parts(
    typed: str, known: set[str], suggestion: str | None
) -> None:
    """Packages are named ORIGIN/NAME, and service groups SERVICE.GROUP."""
    assert did_you_mean(typed, known) == (f"; did you mean {suggestion}?" if suggestion else "")
