"""Tests for the `[web]` configuration table, which declares a service's domains and paths."""

from __future__ import annotations

from typing import Any

import pytest

from steadlib.errors import FormatError, InputError, LimitError
from supervisor.model.groups.web_table import (
    WebTable,
    choose_web_port,
    has_web_table,
    read_web_table,
)


@pytest.mark.parametrize(
    ("table", "expected"),
    [
        ({"domains": ["shop.example.org"]}, WebTable(("shop.example.org",))),
        (
            {"domains": "Shop.Example.org, www.example.org."},
            WebTable(("shop.example.org", "www.example.org")),
        ),
        (
            {"domains": ["*.example.org", "*"], "paths": "/api/ /"},
            WebTable(("*.example.org", "*"), ("/api", "/")),
        ),
        (
            {"domains": ["münchen.de", "10.0.0.1", "::1", "localhost"]},
            WebTable(("xn--mnchen-3ya.de", "10.0.0.1", "::1", "localhost")),
        ),
    ],
)
def test_domains_and_paths_accept_lists_or_delimited_strings(
    table: dict[str, Any], expected: WebTable
) -> None:
    assert read_web_table(table, "configuration of shop.default") == expected


@pytest.mark.parametrize(
    ("table", "message"),
    [
        ({"domains": []}, "domains is empty"),
        ({"paths": ["/api"]}, "has no domains"),
        ({"domains": ["a.org"], "path": "/"}, "unknown key path: valid keys are domains and paths"),
        ({"domains": ["https://a.org"]}, "'https://a.org' is not a valid domain"),
        ({"domains": ["a.org:80"]}, "'a.org:80' is not a valid domain"),
        ({"domains": ["{env.HOME}"]}, "is not a valid domain"),
        ({"domains": ["www.*.org"]}, "is not a valid domain"),
        ({"domains": ["a" * 64 + ".org"]}, "is not a valid domain"),
        ({"domains": 7}, "domains is not a list of strings"),
        ({"domains": ["a.org"], "paths": ["api"]}, "'api' is not a valid path"),
        ({"domains": ["a.org"], "paths": ["/api/*"]}, "'/api/*' is not a valid path"),
        ({"domains": ["a.org"], "paths": ["/{http.request.host}"]}, "is not a valid path"),
    ],
)
def test_invalid_table_is_rejected_with_an_explanation(table: dict[str, Any], message: str) -> None:
    with pytest.raises(FormatError) as error:
        read_web_table(table, "it")
    assert message in str(error.value)


def test_table_too_large_to_gossip_is_rejected() -> None:
    with pytest.raises(LimitError, match="domains and paths exceed"):
        read_web_table(
            {"domains": [f"{'a' * 50}{number}.example.org" for number in range(100)]}, "it"
        )


@pytest.mark.parametrize(
    ("exports", "port"),
    [
        ({"port": 8080}, 8080),
        ({"metrics-port": 9000, "port": "8080"}, 8080),
        ({"port": 5000, "http": 8080}, 8080),
        ({"name": "shop", "listen": 8080}, 8080),
        # A result of 0 means that there is no usable port.
        ({"name": "shop", "ratio": True}, 0),
        ({"port": 0}, 0),
    ],
)
def test_requests_go_to_the_exported_port(exports: dict[str, Any], port: int) -> None:
    """An export named http, web or port is preferred. Otherwise, the first port is used."""
    assert choose_web_port(exports) == port


@pytest.mark.parametrize(
    ("cfg", "expected"),
    [
        ({"web": {"domains": []}}, True),
        ({"web": {"paths": "/srv"}}, False),
        ({"web": {"domains": [], "root": "/srv"}}, False),
        ({"web": {"port": 1}}, False),
        ({"web": 7}, False),
        ({}, False),
    ],
)
def test_unrelated_table_named_web_is_ignored(cfg: dict[str, Any], expected: bool) -> None:
    """The table counts only if it has `domains` and no unknown keys."""
    assert has_web_table(cfg) is expected


def test_wire_format_round_trips_and_is_validated() -> None:
    table = WebTable(("shop.example.org", "*"), ("/", "/api"), 8080)
    assert WebTable.from_wire(table.to_wire(), "a fact") == table
    with pytest.raises(InputError):
        WebTable.from_wire({**table.to_wire(), "port": 70000}, "a fact")
    with pytest.raises(InputError):
        WebTable.from_wire({**table.to_wire(), "domains": ['x"}']}, "a fact")
