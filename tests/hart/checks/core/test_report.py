"""Tests for the text and JUnit reports of a service's smoke tests."""

from __future__ import annotations

from xml.etree import ElementTree as ET

from hart.checks.core.compare import CheckOutcome, CheckResult
from hart.checks.core.report import format_junit, format_results, summarize_results

RESULTS = [
    CheckResult(check="http /", outcome=CheckOutcome.PASSED, seconds=0.25),
    CheckResult(
        check='exec web "a" <b>',
        outcome=CheckOutcome.FAILED,
        expected="exit_code 0",
        found="exit_code 1: \x1b[31m]]>&",
    ),
    CheckResult(check="tcp 80", outcome=CheckOutcome.SKIPPED, found="the service is not ready"),
]


def test_a_failed_check_shows_what_was_expected_and_found():
    lines = list(format_results(RESULTS, paint=lambda text, _: text))
    assert lines[0] == "  passed  http /"
    assert [line.strip() for line in lines[2:4]] == [
        "expected: exit_code 0",
        "found:    exit_code 1: \x1b[31m]]>&",
    ]
    assert summarize_results(RESULTS) == "1 passed, 1 failed, 1 skipped"


def test_junit_report_counts_outcomes_and_escapes_output():
    """The report must be valid XML regardless of what a program printed."""
    (suite,) = ET.fromstring(format_junit("web", {"default": RESULTS}).encode())
    assert suite.attrib == {
        "name": "default",
        "tests": "3",
        "failures": "1",
        "skipped": "1",
        "time": "0.250",
    }
    assert [case.get("name") for case in suite] == ["http /", 'exec web "a" <b>', "tcp 80"]
    assert "exit_code 1" in suite[1][0].text  # The <failure> element of the second test case.
