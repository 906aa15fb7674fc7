"""Tests for diagnosing missing headers and libraries from the output of a failed build step."""

from __future__ import annotations

import pytest

from builder.execution.host_tools.development_files import diagnose_missing_library

PACKAGES_BY_ERROR = {
    "src/x.c:3:10: fatal error: libpq-fe.h: No such file or directory": "libpq-dev",
    "Error: pg_config executable not found.": "libpq-dev",
    (
        "  Specify MYSQLCLIENT_CFLAGS and MYSQLCLIENT_LDFLAGS env vars manually"
    ): "libmariadb-dev pkg-config",
    "Package openssl was not found in the pkg-config search path.": "libssl-dev pkg-config",
    "Package 'vips', required by 'virtual:world', not found": "libvips-dev",
    (
        "a.cc:1:10: fatal error: rare.h: No such file or directory"
    ): "development package that provides rare.h",
}


@pytest.mark.parametrize("line", PACKAGES_BY_ERROR)
def test_advice_names_the_missing_development_package(line: str) -> None:
    diagnosis = diagnose_missing_library(["gcc -c src/x.c", line, "error: command failed"])
    assert diagnosis is not None
    advice = diagnosis[1]
    assert advice.endswith(f" {PACKAGES_BY_ERROR[line]}")


def test_unrelated_errors_get_no_diagnosis() -> None:
    assert (
        diagnose_missing_library(["error: Package foo failed", "AssertionError: not found"]) is None
    )
