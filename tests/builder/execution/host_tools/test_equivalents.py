"""Tests for mapping Habitat's `core/*` packages to equivalent programs and libraries on the
host.
"""

from __future__ import annotations

import pytest

from builder.execution.host_tools.equivalents import (
    iter_library_markers,
    program,
    satisfies_version,
)
from hart.ident import Ident


def test_package_name_maps_to_program_name() -> None:
    assert [program(name) for name in ("make", "diffutils", "python")] == [
        "make",
        "diff",
        "python3",
    ]


def test_library_is_detected_by_header_or_pkg_config_file() -> None:
    assert list(iter_library_markers("glibc")) == ["include/stdio.h"]
    assert list(iter_library_markers("libxml2")) == ["pkgconfig/libxml-2.0.pc"]
    assert list(iter_library_markers("png")) == ["pkgconfig/png.pc", "pkgconfig/libpng.pc"]


@pytest.mark.parametrize(
    ("requirement", "version", "is_satisfied"),
    [
        ("core/gcc", "12.2.0-14+deb12u1", True),
        ("core/gcc", "", True),
        ("core/gcc/12.2.0", "12.2.0-14+deb12u1", True),
        ("core/gcc/12", "12.2.0-14", True),
        # Only whole version components match, so 1 does not match 12.
        ("core/gcc/1", "12.2.0-14", False),
        # Debian's epoch prefix "1:" is ignored.
        ("core/git/2.39.5", "1:2.39.5-0+deb12u3", True),
        ("core/gcc/9.1.0", "12.2.0-14", False),
        # The host's version is unknown.
        ("core/gcc/9.1.0", "", False),
        # The requirement names a release (a build timestamp), which host tools do not have.
        ("core/gcc/12.2.0/20260101000000", "12.2.0", False),
    ],
)
def test_host_version_must_satisfy_the_requested_version(
    requirement: str, version: str, *, is_satisfied: bool
) -> None:
    """A plan pins a version deliberately, so no other version may be substituted."""
    assert satisfies_version(Ident.parse(requirement), version) is is_satisfied
