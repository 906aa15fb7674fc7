"""Tests for parsing service and group names, including the forms that Habitat scripts use."""

from __future__ import annotations

import pytest

from steadlib.errors import FormatError
from steadlib.messages import to_plain
from supervisor.base.control.names import normalize_group_name, parse_service_name
from supervisor.cli.load_options import read_load_options


@pytest.mark.parametrize(
    ("text", "name", "group"),
    [
        ("web", "web", ""),
        ("web.default", "web", "default"),
        ("web.default@acme", "web", "default"),
        ("core/web", "web", ""),
        ("core/web.blue", "web", "blue"),
        ("core/web/1.2.0", "web", ""),
        ("core/web/1.2.0/20260101000000", "web", ""),
    ],
)
def test_supported_service_name_forms_are_parsed(text: str, name: str, group: str) -> None:
    assert parse_service_name(text) == (name, group)


@pytest.mark.parametrize(
    "text",
    ["", ".", ".default", "a b", "../x", "a/b/c/d/e", "/web", "core/", "web.de fault", "w\x1bb"],
)
def test_invalid_service_name_is_rejected(text: str) -> None:
    with pytest.raises(FormatError):
        parse_service_name(text)


@pytest.mark.parametrize(
    ("text", "group"),
    [
        ("web.default", "web.default"),
        ("web.default@acme", "web.default"),
        ("core/web.default", "web.default"),
        # Text without a group is left unchanged.
        ("web", "web"),
        ("core/web/1.2", "core/web/1.2"),
        ("core/web", "core/web"),
    ],
)
def test_group_name_drops_origin_and_organization(text: str, group: str) -> None:
    assert normalize_group_name(text) == group


def test_load_options_normalize_service_and_group_names() -> None:
    options = read_load_options(
        {
            "after": ("db.default", "core/cache"),
            "requires_ready": ("",),
            "binds": ("db:pg.default@acme",),
            "channel": None,
        }
    )
    assert to_plain(options) == {
        "after": ["db", "cache"],
        "requires_ready": [""],
        "binds": ["db:pg.default"],
    }
