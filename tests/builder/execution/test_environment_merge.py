"""Tests for merging the environment variables of a package and its dependencies.

A primitive variable holds one value. An aggregate variable is a list, like PATH.
"""

from __future__ import annotations

from builder.execution.environment_merge import get_separator, merge_environments, prepend


def test_last_primitive_wins_and_aggregates_are_concatenated() -> None:
    """Dependencies are applied in plan order, followed by the package, and each one prepends."""
    merged = merge_environments(
        dependencies=[{"A": "1", "GOPATH": "/x"}, {"A": "2", "GOPATH": "/y"}],
        own={"B": "own"},
        push={"GOPATH": "/own:/x", "C": "c"},  # The package prepends these values.
        settings={},
    )
    assert merged == {"A": "2", "GOPATH": "/own:/x:/y", "B": "own", "C": "c"}


def test_settings_override_variable_type_and_separator() -> None:
    settings = {
        "HAB_ENV_A_TYPE": "aggregate",
        "HAB_ENV_A_SEPARATOR": ";",
        "HAB_ENV_GOPATH_TYPE": "primitive",
    }
    assert get_separator("A", settings) == ";"
    assert get_separator("GOPATH", settings) is None
    # CLASSPATH is an aggregate by default.
    assert get_separator("CLASSPATH", {}) == ";"
    assert merge_environments([{"A": "1"}, {"A": "2"}], own={}, push={}, settings=settings) == {
        "A": "2;1"
    }


def test_prepend_drops_duplicates_and_empty_entries() -> None:
    assert prepend("/b:/a", "/a::/c", ":") == "/b:/a:/c"
