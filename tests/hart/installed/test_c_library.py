"""Tests for rejecting a package that needs a newer glibc or libstdc++ than the host has."""

from __future__ import annotations

import pytest

from hart.ident import Ident
from hart.installed.c_library import (
    CXX_MANIFEST_LINE,
    MANIFEST_LINE,
    parse_required_glibc,
    require_glibc,
    require_glibcxx,
)
from steadlib.errors import UsageError
from tests.support.errors import raises_error

SHOP = Ident("acme", "shop", "1", "20260102030405")


def test_required_version_is_read_only_from_the_manifest_header() -> None:
    """The manifest also embeds the build plan, which can contain arbitrary text."""
    assert (
        parse_required_glibc(f"# acme / shop\n\n{MANIFEST_LINE.format('2.34')}\n\n# Plan\n\n")
        == "2.34"
    )
    assert (
        parse_required_glibc(f"# acme / shop\n\n# Plan\n\n{MANIFEST_LINE.format('2.99')}\n") is None
    )


def test_versions_are_compared_as_numbers() -> None:
    """2.4 is older than 2.34."""
    require_glibc(SHOP, needed="2.4", host_version="2.34")
    require_glibc(SHOP, needed=None, host_version="2.34")
    require_glibc(SHOP, needed="2.34", host_version=None)
    with raises_error("usage", needed="2.34", here="2.4"):
        require_glibc(SHOP, needed="2.34", host_version="2.4")


def test_a_host_with_an_older_cxx_library_refuses_the_package() -> None:
    """Debian 12 has 3.4.30, and Red Hat Enterprise Linux 9 has 3.4.29."""
    manifest = f"# acme / shop\n\n{CXX_MANIFEST_LINE.format('3.4.30')}\n\n# Plan\n"
    require_glibcxx(SHOP, manifest, host_version="3.4.30")
    require_glibcxx(SHOP, "# acme / shop\n", host_version="3.4.29")
    with pytest.raises(UsageError) as raised:
        require_glibcxx(SHOP, manifest, host_version="3.4.29")
    assert raised.value.data == {"needed": "3.4.30", "here": "3.4.29"}  # "here" is the host.
