"""Print a table of the results of test_every_plan.py at the end of `make plans`."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping

import pytest

TEST_ID = re.compile(r"test_every_plan\.py::test_(?P<test>\w+)\[(?P<plan>[^\]@]+)")


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    if "PLANS" in os.environ:
        terminalreporter.section("plans")
        terminalreporter.write_line("\n".join(format_table(terminalreporter.stats)))


def format_table(stats: Mapping[str, Iterable[pytest.TestReport]]) -> list[str]:
    """Return the lines of a table with one row per plan and one column per test."""
    outcomes = dict[str, dict[str, str]]()
    for outcome in ("passed", "skipped", "failed", "error"):
        for report in stats.get(outcome, ()):
            if match := TEST_ID.search(report.nodeid):
                outcomes.setdefault(match["plan"], {})[match["test"]] = (
                    f"{outcome} {report.duration:.0f} s"
                )
    columns = sorted({test for tests in outcomes.values() for test in tests})
    rows = [["plan", *(name.replace("_", " ") for name in columns)]]
    rows += [
        [plan, *(tests.get(name, "-") for name in columns)]
        for plan, tests in sorted(outcomes.items())
    ]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    ]
