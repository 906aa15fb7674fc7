"""Tests for interpreting a trial run, in which the first build starts the program in a sandbox.

`Facts` holds the observations: the exit code, output, open ports and HTTP statuses. The exit code
is None if the program kept running, and a status of 0 means that there was no HTTP response.
"""

from __future__ import annotations

import msgspec
import pytest

from builder.detect.application import TrialResult
from builder.detect.trial_run.core.conclusions import (
    NONEXISTENT_PATH,
    Facts,
    choose_health_path,
    choose_main_port,
    compare_with_host,
    diagnose_failure,
    diagnose_missing_port,
    filter_data_paths,
    find_concurrency_problem,
    find_missing_variable,
    guess_health_path,
    should_try_other_port_settings,
)

PROBLEMS = {
    "PostgreSQL": (
        "Error: connect ECONNREFUSED 127.0.0.1:5432\n    at TCPConnectWrap.afterConnect\n",
        "needs PostgreSQL at startup",
    ),
    "Redis, in a report of several lines": (
        (
            "Error: connect ECONNREFUSED 127.0.0.1:6379\n    at redis.js:1:9 {\n"
            "  code: 'ECONNREFUSED',\n  port: 6379\n}\n"
        ),
        "needs Redis at startup",
    ),
    "MySQL, without a port": (
        (
            "OperationalError: (2003, \"Can't connect to MySQL server on 'localhost' ([Errno 111] "
            'Connection refused)")\n'
        ),
        "needs MariaDB at startup",
    ),
    "a host by name": (
        "redis error: getaddrinfo ENOTFOUND cache\n",
        "needs the host cache at startup",
    ),
    "a module": ("ModuleNotFoundError: No module named 'flask'\n", "is missing the module flask"),
    "a library": (
        (
            "./web: error while loading shared libraries: libvips.so.42: "
            "cannot open shared object file\n"
        ),
        "is missing the library libvips.so.42",
    ),
    "a program": (
        "/observe/run: 7: exec: entry.sh: not found\n",
        "is missing the program entry.sh",
    ),
    "a privileged port": (
        "2026/01/31 12:00:00 listen tcp :80: bind: permission denied\n",
        "cannot listen on its port, which requires root",
    ),
    "a privileged port, in Python": (
        (
            "    self.socket.bind(self.server_address)\n"
            "PermissionError: [Errno 13] Permission denied\n"
        ),
        "cannot listen on its port, which requires root",
    ),
    "an unreadable file": (
        "Listening\nopen /etc/x: permission denied\n",
        "exited with code 1: open /etc/x: permission denied",
    ),
    "something else": (
        "starting\nError: bad things\ngoodbye\n",
        "exited with code 1: Error: bad things",
    ),
    "a help text after the error": (
        "flag not defined: -addr\nUsage of feeds:\n  -reset\n    \tClear all feed errors\n",
        "exited with code 1: flag not defined: -addr",
    ),
    "a help text before the error": (
        "starting\nusage: app [-h]\napp: error: unknown -x\n",
        "exited with code 1: app: error: unknown -x",
    ),
    "a summary after the exception": (
        "db.OperationalError: no file\n(Background on this error)\nERROR: Startup failed.\n",
        "exited with code 1: db.OperationalError: no file",
    ),
    "silence": ("", "exited with code 1: no output"),
}


@pytest.mark.parametrize("name", PROBLEMS)
def test_failure_is_diagnosed_from_the_output(name: str) -> None:
    output, problem = PROBLEMS[name]
    diagnosis = diagnose_failure(Facts(exit_code=1, output=output))
    assert diagnosis.problem == problem
    assert diagnosis.advice


@pytest.mark.parametrize(
    ("output", "name"),
    [
        ("Traceback (most recent call last):\n  x\nKeyError: 'TOKEN'\n", "TOKEN"),
        (
            (
                "\x1b[33m Missing environment variables:\x1b[0m\n"
                "    \x1b[34mJWT_SECRET\x1b[0m: a text\n====\nExiting with error code 1\n"
            ),
            "JWT_SECRET",
        ),
        ("panic: DATABASE_URL must be set\n", "DATABASE_URL"),
        (
            (
                "1 validation error for Settings\nTOKEN\n"
                "  Field required [type=missing, input_value={}]\n    For more: https://x\n"
            ),
            "TOKEN",
        ),
        ("ERROR: bad things\n", ""),
    ],
)
def test_missing_variable_is_identified(output: str, name: str) -> None:
    assert find_missing_variable(Facts(exit_code=1, output=output), variables=["TOKEN"]) == name
    assert find_missing_variable(Facts(exit_code=None, output=output), variables=["TOKEN"]) == ""


def test_advice_points_to_the_error_if_the_program_printed_one() -> None:
    """An error message shows that the start command probably worked."""
    diagnosis = diagnose_failure(
        Facts(
            exit_code=1, output="Error: ENOENT: no such file or directory, open '/etc/shop.json'\n"
        )
    )
    assert (
        diagnosis.advice == "fix this error, or correct [service] run if the start command is wrong"
    )
    assert diagnose_failure(Facts(exit_code=1)).advice == "correct [service] run"


def test_missing_port_is_diagnosed_from_the_output() -> None:
    """Many programs retry forever until their database responds."""
    retry_message = "redis is not there yet: connect ECONNREFUSED 127.0.0.1:6379\n"
    assert (
        diagnose_missing_port(Facts(output=retry_message * 3), waited_s=45).problem
        == "needs Redis at startup"
    )
    assert (
        diagnose_missing_port(Facts(output="loading\n"), waited_s=45).problem
        == "did not open a port within 45 s; last output: loading"
    )
    assert diagnose_missing_port(Facts(), waited_s=45).problem == "did not open a port within 45 s"


def test_daemonizing_program_is_reported() -> None:
    assert "background" in diagnose_failure(Facts(exit_code=0, in_background=True)).problem
    assert diagnose_failure(Facts(exit_code=None)).problem == ""


def test_main_port_is_the_configured_port_or_an_http_port() -> None:
    """Other open ports usually serve metrics or a debugger."""
    facts = Facts(
        ports={9000: 0.1, 8081: 0.2, 9001: 0.2},  # The seconds until each port opened.
        answers={9000: {"/": 0}, 8081: {"/": 0}, 9001: {"/": 404}},  # Only 9001 speaks HTTP.
    )
    assert choose_main_port(facts, preferred=[9000]) == 9000
    assert choose_main_port(facts, preferred=[]) == 9001
    assert choose_main_port(facts, preferred=[1]) == 9001
    assert choose_main_port(Facts(), preferred=[1]) is None


@pytest.mark.parametrize(
    ("statuses", "guessed", "path"),
    [
        ({"/": 200, NONEXISTENT_PATH: 404, "/health": 404, "/up": 200}, "/health", "/up"),
        (
            {"/": 200, NONEXISTENT_PATH: 404, "/healthz": 200, "/internal/ok": 200},
            "/internal/ok",
            "/internal/ok",
        ),
        # A single-page application returns 200 for every path.
        ({"/": 200, NONEXISTENT_PATH: 200, "/health": 200}, None, "/"),
        # The route appears in the source code.
        ({"/": 200, NONEXISTENT_PATH: 200, "/healthz": 200}, "/healthz", "/healthz"),
        # The endpoint exists and reports a missing database.
        ({"/": 200, NONEXISTENT_PATH: 404, "/check": 503}, "/check", "/check"),
        ({"/": 302, NONEXISTENT_PATH: 404}, None, None),
        ({"/": 0}, "/health", None),
    ],
)
def test_health_path_is_chosen_by_comparison_with_a_nonexistent_path(
    statuses: dict[str, int], guessed: str | None, path: str | None
) -> None:
    assert choose_health_path(statuses, guessed) == path


def test_caches_are_not_treated_as_data() -> None:
    written_paths = [
        "app/__pycache__/",
        "app/db.sqlite3",
        "app/data/",
        "app/.next/cache/a",
        "app/run.pid",
        "lib/x",
        "app/src/notes.json",
    ]
    assert filter_data_paths(written_paths) == ("db.sqlite3", "data/", "src/notes.json")


def test_data_next_to_the_code_directory_is_detected() -> None:
    """In a workspace, the code directory is nested more deeply."""
    written_paths = ["datastore/", "lib/flask/cache.db", "workspace/api/uploads/"]
    assert filter_data_paths(written_paths) == ("../datastore/",)
    assert filter_data_paths(written_paths, "workspace/api/") == ("../datastore/", "uploads/")


def test_other_port_settings_are_tried_only_after_a_port_error() -> None:
    assert should_try_other_port_settings(
        Facts(exit_code=1, output="listen tcp :80: bind: permission denied")
    )
    assert not should_try_other_port_settings(Facts(exit_code=1, output="KeyError: 'API_TOKEN'"))


HEALTHY_SECOND_INSTANCE = {
    "listens": True,
    # The exit codes of the second and the first instance.
    "code": None,
    "first_code": None,
    # The HTTP statuses of the first instance alone, the second instance, and the first again.
    "answers": [200, 200, 200],
    "rewritten": [],
    "shared": True,
    "output": "listening\n",
}


@pytest.mark.parametrize(
    ("second", "first_output", "expected"),
    [
        (None, "", None),
        (HEALTHY_SECOND_INSTANCE, "ready\n", ""),
        (HEALTHY_SECOND_INSTANCE | {"shared": False}, "", None),  # Neither instance wrote any data.
        # The errors are unrelated to concurrency.
        (HEALTHY_SECOND_INSTANCE | {"answers": [500, 500, 500]}, "", ""),
        # The first instance does not work either.
        (HEALTHY_SECOND_INSTANCE | {"answers": [0, 0, 0], "listens": False, "code": 1}, "", None),
        (
            HEALTHY_SECOND_INSTANCE | {"answers": [200, 500, 200]},
            "",
            "a second instance returns HTTP 500",
        ),
        (
            HEALTHY_SECOND_INSTANCE | {"answers": [200, 200, 500]},
            "",
            "a second instance causes the first instance to fail",
        ),
        (
            HEALTHY_SECOND_INSTANCE | {"first_code": 1},
            "",
            "a second instance causes the first instance to fail",
        ),
        (
            HEALTHY_SECOND_INSTANCE,
            "sqlite3.OperationalError: database is locked\n",
            "a second instance fails on a lock: sqlite3.OperationalError: database is locked",
        ),
        (
            HEALTHY_SECOND_INSTANCE | {"listens": False, "code": 1, "output": "Error: no way\n\n"},
            "ready\n",
            "a second instance fails to start: Error: no way",
        ),
        (
            HEALTHY_SECOND_INSTANCE | {"listens": False, "output": ""},
            "ready\n",
            "a second instance fails to start: no output",
        ),
        (
            HEALTHY_SECOND_INSTANCE | {"rewritten": ["/changes/app/notes.json"]},
            "",
            "two instances would both modify notes.json",
        ),
    ],
)
def test_conflicts_between_two_instances_are_detected(
    second: dict[str, object] | None, first_output: str, expected: str | None
) -> None:
    """An empty string means that there is no conflict, and None means that this is unknown."""
    assert (
        find_concurrency_problem(
            msgspec.convert({"second": second, "output": first_output}, Facts), declares_data=True
        )
        == expected
    )


@pytest.mark.parametrize(("path", "problem"), [("app/__pycache__/", ""), ("app/notes.json", None)])
def test_a_cache_is_no_data_that_two_instances_must_share(path: str, problem: str | None) -> None:
    second = HEALTHY_SECOND_INSTANCE | {"shared": False}
    facts = msgspec.convert({"second": second, "written": [path]}, Facts)
    assert find_concurrency_problem(facts, declares_data=False) == problem


@pytest.mark.parametrize(("status", "path"), [(200, "/health"), (503, "/health"), (404, "/")])
def test_the_trial_verifies_a_path_that_the_code_mentions(status: int, path: str) -> None:
    statuses = {"/": 200, NONEXISTENT_PATH: 200, "/health": status}
    assert choose_health_path(statuses, guess_health_path(["get('/health')"])) == path


@pytest.mark.parametrize(
    ("on_host", "expected"), [("2: no settings", "1: no git"), ("2: no git", "")]
)
def test_a_later_failure_does_not_hide_missing_software(on_host: str, expected: str) -> None:
    """The program runs on the base system first, and then with the build host's software.

    The first problem is kept as `base_problem` only if the second run fails differently. Numbers,
    such as PIDs, are ignored in the comparison.
    """
    results = (TrialResult(problem=text, depends_on_code=True) for text in ("1: no git", on_host))
    assert compare_with_host(*results).base_problem == expected
