"""Tests for the helpers behind the package pages: manifest parsing and channel comparison."""

from __future__ import annotations

import pytest

from depot.server.web.catalog_pages import ManifestDetails, compare, parse_manifest, sort_channels
from hart.ident import Ident

MANIFEST = """# acme / web
The shop's pages,
in two lines

* __Maintainer__: Ada <ada@example.org>
* __Upstream URL__: https://example.org
* __License__: MIT Apache-2.0
* __Source__: No source provided
"""


def test_manifest_details_are_parsed() -> None:
    assert parse_manifest(MANIFEST) == ManifestDetails(
        "The shop's pages,\nin two lines",
        "MIT Apache-2.0",
        "Ada <ada@example.org>",
        "https://example.org",
    )


@pytest.mark.parametrize(
    "text",
    ["", "# a heading", "# a / b\nNo description provided\n\n* __License__: No license provided\n"],
)
def test_missing_and_placeholder_fields_are_empty(text: str) -> None:
    assert parse_manifest(text) == ManifestDetails("", "", "", "")


def test_non_http_upstream_url_is_dropped() -> None:
    assert parse_manifest("# a\nb\n\n* __Upstream URL__: javascript:alert(1)\n").upstream_url == ""


def test_stable_comes_first_and_unstable_last() -> None:
    assert sort_channels({"unstable", "acceptance", "stable", "dev"}) == (
        "stable",
        "acceptance",
        "dev",
        "unstable",
    )


def test_channels_are_compared_by_their_newest_releases() -> None:
    old, new = (Ident("acme", "web", version, "20260102030405") for version in ("1.0", "2.0"))
    api = Ident("acme", "api", "1.0", "20260102030405")
    rows = compare({"stable": [old, api], "unstable": [new, api], "empty": []})
    # A row has one release per channel. `api` differs only because the third channel lacks it.
    assert [(row.name, row.releases, row.differs) for row in rows] == [
        ("api", (api, api, None), True),
        ("web", (old, new, None), True),
    ]
    assert not compare({"stable": [api], "unstable": [api]})[0].differs
