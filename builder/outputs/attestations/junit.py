"""Read the JUnit XML reports that `stead plan test --junit` and most test runners write."""

from __future__ import annotations

from pathlib import Path
from typing import Final
from xml.etree import ElementTree as ET

from msgspec import Struct

from steadlib.errors import FormatError, NotFoundError
from steadlib.files import read_optional
from steadlib.limits import MIB

REPORT_MAX: Final = 64 * MIB  # This is enough for 100,000 tests with their output.


class JunitReport(Struct, frozen=True, kw_only=True):
    """The names of the passed and failed tests. Skipped tests are in neither list."""

    passed: tuple[str, ...]
    failed: tuple[str, ...]


def read_report(path: Path) -> JunitReport:
    """Parse a JUnit report. Raise FormatError if it is invalid or has no test results."""
    data = read_optional(path, limit=REPORT_MAX)
    if data is None:
        raise NotFoundError(str(path), "no such file", next="stead plan test --junit FILE")
    try:
        root = ET.fromstring(data)  # noqa: S314  trusted file; expat limits entity expansion
    except ET.ParseError as error:
        raise FormatError(
            str(path), f"is not valid XML: {error}", next="stead plan test --junit FILE"
        ) from error
    passed, failed = [], []
    for case in root.iter("testcase"):
        outcomes = {child.tag for child in case}
        name = ".".join(filter(None, (case.get("classname"), case.get("name"))))
        if outcomes & {"failure", "error"}:
            failed.append(name)
        elif "skipped" not in outcomes:
            passed.append(name)
    if not passed and not failed:
        raise FormatError(
            str(path), "contains no test results", next="stead plan test --junit FILE"
        )
    return JunitReport(passed=tuple(passed), failed=tuple(failed))
