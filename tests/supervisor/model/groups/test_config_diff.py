"""Tests for the key-by-key diff of two configurations.

`diff_configs()` takes the redacted pair, which it displays, and then the real pair, which it
compares.
"""

from __future__ import annotations

from hart.config.redacted import REDACTED
from supervisor.model.groups.config_diff import diff_configs
from supervisor.model.messages.config_view import KeyChange


def test_equal_values_of_different_types_are_a_change() -> None:
    """A template renders 1 and true differently."""
    before, after = (
        {"a": 1, "b": {"c": 1.0, "d": [1]}, "e": 2},
        {"a": True, "b": {"c": 1, "d": [True]}, "e": 2},
    )
    assert [row.key for row in diff_configs(before, after, before, after)] == ["a", "b.c", "b.d"]


def test_redacted_changes_are_listed_and_missing_values_are_none() -> None:
    before, after = {"password": "x", "users": {"ann": "y"}}, {"password": "z", "port": 1}
    assert diff_configs(
        {"password": REDACTED, "users": REDACTED}, {"password": REDACTED, "port": 1}, before, after
    ) == [
        KeyChange(key="password", before=REDACTED, after=REDACTED),
        KeyChange(key="port", before=None, after=1),
        KeyChange(key="users.ann", before=REDACTED, after=None),
    ]


def test_filling_or_emptying_a_table_reports_only_its_key() -> None:
    """A scalar that is replaced by a table is still reported separately."""
    empty, filled = {"env": {}, "a": 1}, {"env": {"NAME": "x"}, "a": {"b": 1}}
    for before, after in ((empty, filled), (filled, empty)):
        assert [row.key for row in diff_configs(before, after, before, after)] == [
            "a",
            "a.b",
            "env.NAME",
        ]
    assert [row.key for row in diff_configs(empty, {"a": 1}, empty, {"a": 1})] == ["env"]
