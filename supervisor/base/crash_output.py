"""Find the line that states the cause in the output of a program that has crashed."""

from __future__ import annotations

import re
from typing import Final

# The last line of a stack trace from Node.js (`Node.js v22.1.0`, or `at f (a.js:1:2)` in older
# versions), Go (`main.go:12 +0x1d`) or Java (`at a.B.c(B.java:3)` or `... 5 more`).
TRACE_END_PATTERN: Final = re.compile(
    r"^Node\.js v\d|^\s*at .*:\d+:\d+\)?$|\.go:\d+(?: \+0x\w+)?$|^\s*at \S+\(.*\)$"
    r"|^\s*\.\.\. \d+ (?:more|common frames omitted)$"
)
# The line that states the error, such as `TypeError: …`, `panic: …` or `Caused by: …`.
ERROR_LINE_PATTERN: Final = re.compile(
    r"^\w*Error(?: \[\w+\])?: |^(?:panic|fatal error): |^Exception in thread |^Caused by: "
)
# The line with which npm, pnpm or Yarn begins to report that the application's script has failed.
SCRIPT_FAILURE_PATTERN: Final = re.compile(
    r"^npm (?:ERR!|error) (?:code ELIFECYCLE|Lifecycle script )"
    r"|^\s*(?:ELIFECYCLE|error)\s+Command failed"
)
# The first line of an error message that can be followed by details, hints or a closing remark:
# an exception such as `django.db.utils.ProgrammingError: …`, or a line with the level of an error.
CAUSE_LINE_PATTERN: Final = re.compile(
    r"^(?:\w+(?:\.|::))+[A-Z]\w*: |^\w*(?:Error|Exception): |\b(?:ERROR|FATAL): "
    r"|^(?:error|fatal): "
)
SCRIPT_REPORT_LINES_MAX: Final = 20  # npm's report, the longest, has about 12 lines.


def strip_script_report(lines: list[str]) -> list[str]:
    """Remove a package manager's closing report, unless the application has printed nothing."""
    for index in range(max(1, len(lines) - SCRIPT_REPORT_LINES_MAX), len(lines)):
        if SCRIPT_FAILURE_PATTERN.search(lines[index]):
            return lines[:index]
    return lines


def find_cause_line(lines: list[str]) -> str:
    """Return the last line that states an error, or else the last line."""
    for line in reversed(lines):
        if ERROR_LINE_PATTERN.search(line) or CAUSE_LINE_PATTERN.search(line):
            return line
    return lines[-1]


def strip_stack_trace(lines: list[str], max_lines: int) -> list[str]:
    """Remove a trailing stack trace so that the output ends with the error message.

    Node.js, Go and Java print the error first and the stack trace after it. The trace stays if the
    application's whole output fits into `max_lines`.
    """
    lines = strip_script_report(lines)
    if max_lines < len(lines) and TRACE_END_PATTERN.search(lines[-1]):
        causes = [number for number, line in enumerate(lines, 1) if ERROR_LINE_PATTERN.search(line)]
        return lines[: causes[-1]] if causes else lines
    return lines
