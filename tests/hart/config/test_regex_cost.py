"""Tests for `safe_pattern`, which accepts only regular expressions with a bounded run time."""

from __future__ import annotations

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.config.regex_cost import safe_pattern


@pytest.mark.parametrize(
    ("pattern", "good", "bad"),
    [
        ("^[a-z][a-z0-9-]*$", "a-1", "1a"),
        ("^(debug|info|warn)$", "info", "inform"),
        (r"^([0-9]{1,3}\.){3}[0-9]{1,3}$", "10.0.0.1", "10.0.1"),
        (r"^https?://[^/]+(:[0-9]+)?/", "http://a:1/x", "ftp://a/"),
        ("^(ab)*$", "abab", "aba"),
        ("^a{2,}$", "aaa", "a"),
        ("^[]^a]+$", "]^a", "b"),
        (r"^\(x\)\{2\}$", "(x){2}", "x"),
        ("b", "abc", "ac"),
        ("", "", None),
        ("^a{}$", "a{}", "a"),
        ("^(?:a|b)?c$", "c", "abc"),
    ],
)
def test_ordinary_patterns_work(pattern: str, good: str, bad: str | None) -> None:
    safe = safe_pattern(pattern)
    assert safe.found_in(good)
    assert bad is None or not safe.found_in(bad)


def test_dollar_does_not_match_before_a_trailing_newline() -> None:
    assert not safe_pattern("^[a-z]+$").found_in("abc\n")
    assert safe_pattern("^[$]$").found_in("$")


@pytest.mark.parametrize(
    "pattern",
    [
        "(a+)+$",
        "(a|a)*$",
        "(a?)*",
        "(.*)*",
        "((ab)*)*",
        "(a{1,9})+",
        "(a|b)+",
        "^(a?){40}$",
        "a*" * 9,
        "^" + "(a|b|c|d)" * 20,
        "^" + "a?" * 60,
    ],
)
def test_pattern_with_catastrophic_backtracking_is_rejected(pattern: str) -> None:
    with pytest.raises(ValueError, match=r"unbounded repetition|too many|more than"):
        safe_pattern(pattern)


@pytest.mark.parametrize(
    "pattern",
    [
        r"(a)\1",
        "(?=a)",
        "(?i)a",
        "(?P<n>a)",
        "a+?",
        "a++",
        "(",
        ")",
        "*a",
        "a|*",
        "\\",
        "[a",
        "a{5000}",
        "x" * 300,
        "(?<!a)b",
        r"\g<1>",
        "[z-a]",
        "[[a]",
        "[a||b]",
    ],
)
def test_unsupported_or_invalid_syntax_is_rejected(pattern: str) -> None:
    """Backreferences, lookaround, flags, and lazy or possessive quantifiers are unsupported."""
    # Any message is accepted that starts with a lowercase letter or a quote.
    with pytest.raises(ValueError, match=r"^[a-z'\"]"):
        safe_pattern(pattern)


def test_more_quantifiers_lower_the_maximum_input_length() -> None:
    """Limiting the input length bounds the matching time."""
    assert safe_pattern("^a*$").longest == 4096
    assert safe_pattern("^a*b*c*$").longest < 500
    # An unanchored pattern is tried at every position, which costs more.
    assert safe_pattern("a*b*c*").longest < safe_pattern("^a*b*c*$").longest


@given(st.text("ab(|)*+?{}1,3[]^$.\\", max_size=12), st.text("ab13", max_size=16))
def test_accepted_pattern_matches_like_the_re_module(pattern: str, text: str) -> None:
    """This holds for text without newlines. Rejected patterns raise ValueError."""
    try:
        safe = safe_pattern(pattern)
    except ValueError:
        return
    assert safe.found_in(text) == (re.search(pattern, text) is not None)


def test_worst_case_patterns_finish_quickly() -> None:
    """Each pattern backtracks over its longest allowed input. A failure shows as a test timeout."""
    for pattern in ("^a*a*a*$", "a*a*b", "^a*a*a*a*b", "^(a|aa)?a*a*b", "(a|b)(a|b)(a|b)a*b*c"):
        safe = safe_pattern(pattern)
        safe.found_in("a" * (safe.longest - 1) + "!")
