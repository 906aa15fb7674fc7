"""Tests for parsing bundle.toml, which lists several services to load together."""

from __future__ import annotations

from typing import Any

import pytest

from hart.bundle import BUNDLE_SERVICES_MAX, find_cycle, find_problems, parse
from steadlib.errors import FormatError

WEB = {"ident": "t/web"}


def test_bundle_is_parsed_into_services_by_name() -> None:
    text = (
        '[service.web]\nident = "t/web"\nafter = ["db"]\n[service.db]\nident = "t/db/1.0"\n'
        'every = "15m"\n'
    )
    assert parse(text, thing="it") == {
        "web": {**WEB, "after": ["db"]},
        "db": {"ident": "t/db/1.0", "every": "15m"},
    }
    for invalid_text in ("", "service = 3", 'x = 1\n[service.web]\nident = "t/web"'):
        with pytest.raises(FormatError, match="may only contain tables"):
            parse(invalid_text, thing="it")
    with pytest.raises(FormatError, match=r"it: service.web: web needs an ident"):
        parse("[service.web]\n", thing="it")


@pytest.mark.parametrize(
    ("services", "path", "cause"),
    [
        ({}, (), "must have 1 to"),
        ({f"s{number}": WEB for number in range(BUNDLE_SERVICES_MAX + 1)}, (), "must have 1 to"),
        ({"a b": WEB}, ("a b",), "is not a valid service name"),
        ({"web": 3}, ("web",), "is not a table"),
        ({"web": {"ident": "web"}}, ("web", "ident"), "has no origin"),
        ({"web": {**WEB, "bind": []}}, ("web", "bind"), "did you mean binds"),
        ({"web": {**WEB, "run_once": "x"}}, ("web", "run_once"), "unknown key"),
        ({"web": {**WEB, "after": "db"}}, ("web", "after"), "must be a list of strings"),
        ({"web": {**WEB, "group": ["x"]}}, ("web", "group"), "must be a single value"),
        (
            {"web": {**WEB, "after": ["db"]}, "db": {**WEB, "requires_ready": ["web"]}},
            ("web",),
            "circular start dependency: web after db after web",
        ),
    ],
)
def test_invalid_bundle_is_reported_with_the_key_path(
    services: dict[str, Any], path: tuple[str, ...], cause: str
) -> None:
    ((problem_path, message),) = find_problems(services)
    assert problem_path == path, message
    assert cause in message


def test_cycle_is_reported_only_for_its_own_members() -> None:
    dependencies = {"a": ["b"], "b": ["c"], "c": ["b"], "own": ["own"]}
    assert find_cycle(dependencies, "a") == []  # It depends on a cycle, but is not part of it.
    assert find_cycle(dependencies, "b") == ["b", "c", "b"]
    assert find_cycle(dependencies, "own") == ["own", "own"]
    assert find_cycle(dependencies, "nobody") == []
