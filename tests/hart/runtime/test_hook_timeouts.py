"""Tests for the timeouts of hooks, which are a package's lifecycle scripts.

The package can set them in service.toml, and the operator can override them with HOOK=SECONDS.
`resolve_timeout_s` takes the hook's name, the operator's timeouts and the package's timeouts.
"""

from __future__ import annotations

import pytest

from hart.runtime.hook_timeouts import (
    TIMED_HOOKS,
    parse_timeouts,
    resolve_timeout_s,
)
from steadlib.errors import FormatError
from steadlib.limits import HOOK_TIMEOUTS_S
from supervisor.model.spec.spec import TIMEOUTS


def test_operator_overrides_package_which_overrides_default() -> None:
    assert resolve_timeout_s("reconfigure", {"reconfigure": 5.0}, {"reconfigure": 9.0}) == 5.0
    assert resolve_timeout_s("reconfigure", {}, {"reconfigure": 9.0}) == 9.0
    assert resolve_timeout_s("reconfigure", {}, {}) == HOOK_TIMEOUTS_S["reconfigure"]


def test_zero_is_no_limit_and_init_has_none_by_default() -> None:
    assert resolve_timeout_s("reconfigure", {"reconfigure": 0.0}) is None
    assert resolve_timeout_s("init") is None
    assert resolve_timeout_s("init", {}, {"init": 60.0}) == 60.0


def test_every_hook_except_init_and_release_has_a_default_timeout() -> None:
    """This fails if a new hook is missing from the table of defaults."""
    assert {name for name in TIMED_HOOKS if resolve_timeout_s(name) is None} == {"init", "release"}
    assert resolve_timeout_s("uninstall") == resolve_timeout_s("install")


def test_override_can_be_set_and_cleared() -> None:
    assert TIMEOUTS.apply_option({}, ["init=3600", "post-run=1.5"]) == {
        "init": 3600.0,
        "post-run": 1.5,
    }
    assert TIMEOUTS.apply_option({"init": 3600.0, "ready": 2.0}, ["init="]) == {"ready": 2.0}


@pytest.mark.parametrize(
    "text",
    ["init", "run=5", "init=long", "init=-1", "init=nan", "init=inf", "init=1e9", "int=", "=5", ""],
)
def test_invalid_override_is_rejected(text: str) -> None:
    with pytest.raises(FormatError):
        TIMEOUTS.apply_option({}, [text])


@pytest.mark.parametrize(
    "table",
    [
        {"init": True},
        {"init": "60"},
        {"run": 5},
        {"init": -1},
        ["init"],
        "init",
        {"init": float("nan")},
    ],
)
def test_invalid_timeouts_table_is_rejected(table: object) -> None:
    with pytest.raises(FormatError, match="timeouts"):
        parse_timeouts(table, subject="service.toml")


def test_timeouts_table_is_parsed() -> None:
    assert parse_timeouts({"init": 3600, "uninstall": 0}, subject="service.toml") == {
        "init": 3600.0,
        "uninstall": 0.0,
    }
