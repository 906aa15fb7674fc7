"""Tests for finding the error message in the crash output of Node.js, Go and Java programs."""

from __future__ import annotations

import pytest

from supervisor.base.crash_output import find_cause_line, strip_stack_trace
from tests.support.crash_output import NODE_14_UNDER_NPM

NODE = [
    "  throw err;",
    "Error: Cannot find module 'pg'",
    "    at Module._load (node:internal)",
    "  code: 'MODULE_NOT_FOUND'",
    "}",
    "Node.js v20.1.0",
]
GO = [
    "starting",
    "panic: no such table",
    "goroutine 1 [running]:",
    "main.main()",
    "\t/app/web.go:20 +0x133",
]
JAVA = [
    'Exception in thread "main" X',
    "\tat A.b(A.java:1)",
    "Caused by: java.net.BindException",
    "\tat A.c(A.java:2)",
    "\t... 3 more",
]
NO_STACK_TRACE = ["Error: the first attempt failed", "retrying", "connected", "out of memory"]
YARN = ["error Command failed with exit code 1.", "info Visit https://yarnpkg.com/en/docs/cli/run"]
NPM_OWN_ERROR = ["starting", "npm ERR! missing script: start"]


@pytest.mark.parametrize(
    ("lines", "cause_index"),
    [
        *((NODE, 1), (GO, 1), (JAVA, 2), (NO_STACK_TRACE, 3)),
        (NODE_14_UNDER_NPM, 2),
        ([*NODE, *YARN], 1),
        ([*NO_STACK_TRACE, "ELIFECYCLE  Command failed with exit code 1."], 3),
        (NPM_OWN_ERROR, 1),
        (YARN, 1),
    ],
)
def test_stripping_stack_trace_leaves_error_message_as_last_line(
    lines: list[str], cause_index: int
) -> None:
    assert strip_stack_trace(lines, max_lines=3)[-1] == lines[cause_index]


@pytest.mark.parametrize(
    ("lines", "cause_index"),
    [
        (["psycopg.errors.UndefinedColumn: no x", "LINE 1: SELECT x", "               ^"], 0),
        (["KeyError: 1", "sqlalchemy.exc.OperationalError: no", "(Background on this: URL)"], 1),
        (["rails aborted!", "PG::UndefinedTable: no t", "(See full trace with --trace)"], 1),
        (["BEGIN", "psql:up.sql:3: ERROR:  no t", "HINT:  create it", "ROLLBACK"], 1),
        (["starting", "cannot open config.json"], 1),
    ],
)
def test_cause_is_the_error_and_not_the_details_that_follow_it(lines, cause_index):
    assert find_cause_line(lines) == lines[cause_index]
