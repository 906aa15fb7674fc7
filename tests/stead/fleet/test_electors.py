"""Test the choice of electors among instances. Each letter is a member ID."""

from types import SimpleNamespace

import pytest

from stead.fleet.electors import choose_instances, explain_delay


def build_state(reachable):
    facts = SimpleNamespace(missing_hosts_reason="")
    return SimpleNamespace(is_reachable=set(reachable).__contains__, facts=facts)


@pytest.mark.parametrize(
    ("current", "instances", "reachable", "expected"),
    [
        ("", "abcde", "bcde", "bcd"),
        ("", "ab", "ab", "a"),
        ("d", "abcd", "abcd", "abd"),
        ("cde", "abcde", "abcde", "cde"),
        ("abcde", "abcdef", "abcdef", "abcde"),
        ("abc", "ab", "ab", "abc"),
        ("abc", "ab", "abc", "abc"),
        ("abc", "xy", "abcxy", "abc"),
        ("abc", "abcd", "abd", "abd"),
        ("abc", "xyz", "abcxyz", "xyz"),
    ],
)
def test_the_choice_is_odd_and_stable(current, instances, reachable, expected):
    state = build_state(reachable)
    for electors in (current, expected):
        assert choose_instances(set(electors), set(instances), state) == set(expected)


def test_a_minority_changes_nothing():
    assert explain_delay(set("abc"), set("axy"), build_state("axy"))
    assert not explain_delay(set("abc"), set("abx"), build_state("abx"))
