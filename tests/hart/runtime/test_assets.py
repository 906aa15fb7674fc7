"""Tests for the `assets` table, which maps URL paths to a package's static file directories."""

from __future__ import annotations

import pytest

from hart.runtime.assets import parse_assets
from steadlib.errors import FormatError


def test_trailing_slashes_are_stripped() -> None:
    settings = {"assets": {"/": "app/", "/_next/static/": "app/.next/static"}}
    assert parse_assets(settings, subject="service.toml") == {
        "/": "app",
        "/_next/static": "app/.next/static",
    }


@pytest.mark.parametrize(
    "table",
    [
        {"js": "app"},
        {"/../js": "app"},
        {"/js": "/etc"},
        {"/js": "app/../.."},
        {"/js": "."},
        {"/js": ""},
        {"/js": 1},
        ["app"],
    ],
)
def test_invalid_url_path_or_directory_outside_the_package_is_rejected(table: object) -> None:
    with pytest.raises(FormatError):
        parse_assets({"assets": table}, subject="service.toml")
