"""What the behaviour of a program says about its plan."""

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
    "a port of root": (
        "2026/01/31 12:00:00 listen tcp :80: bind: permission denied\n",
        "cannot listen on its port, which requires root",
    ),
    "a port of root, in Python": (
        (
            "    self.socket.bind(self.server_address)\n"
            "PermissionError: [Errno 13] Permission denied\n"
        ),
        "cannot listen on its port, which requires root",
    ),
    "a file of root": (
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
def test_the_last_words_of_a_program_say_what_it_needs(name: str) -> None:
    output, problem = PROBLEMS[name]
    seen = diagnose_failure(Facts(exit_code=1, output=output))
    assert seen.problem == problem
    assert seen.advice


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
def test_a_missing_variable_is_named(output: str, name: str) -> None:
    assert find_missing_variable(Facts(exit_code=1, output=output), ["TOKEN"]) == name
    assert find_missing_variable(Facts(exit_code=None, output=output), ["TOKEN"]) == ""


def test_the_advice_is_not_to_change_a_command_that_started_the_program() -> None:
    """It ran, and named what it lacks."""
    said = diagnose_failure(
        Facts(
            exit_code=1, output="Error: ENOENT: no such file or directory, open '/etc/shop.json'\n"
        )
    )
    assert said.advice == "fix this error, or correct [service] run if the start command is wrong"
    assert diagnose_failure(Facts(exit_code=1)).advice == "correct [service] run"


def test_a_program_that_never_listens_says_for_what_it_waits() -> None:
    """Many try again for ever until their database answers."""
    waits = "redis is not there yet: connect ECONNREFUSED 127.0.0.1:6379\n"
    assert diagnose_missing_port(Facts(output=waits * 3), 45).problem == "needs Redis at startup"
    assert (
        diagnose_missing_port(Facts(output="loading\n"), 45).problem
        == "did not open a port within 45 s; last output: loading"
    )
    assert diagnose_missing_port(Facts(), 45).problem == "did not open a port within 45 s"


def test_a_program_that_leaves_its_shell_is_not_supervised() -> None:
    assert "background" in diagnose_failure(Facts(exit_code=0, in_background=True)).problem
    assert diagnose_failure(Facts(exit_code=None)).problem == ""


def test_the_port_of_the_service_is_the_one_that_it_was_told() -> None:
    """Else one that answers HTTP: others are for metrics or debuggers."""
    facts = Facts(
        ports={9000: 0.1, 8081: 0.2, 9001: 0.2},
        answers={9000: {"/": 0}, 8081: {"/": 0}, 9001: {"/": 404}},
    )
    assert [choose_main_port(facts, wanted) for wanted in ([9000], [], [1])] == [9000, 9001, 9001]
    assert choose_main_port(Facts(), [1]) is None


@pytest.mark.parametrize(
    ("answers", "guessed", "path"),
    [
        ({"/": 200, NONEXISTENT_PATH: 404, "/health": 404, "/up": 200}, "/health", "/up"),
        (
            {"/": 200, NONEXISTENT_PATH: 404, "/healthz": 200, "/internal/ok": 200},
            "/internal/ok",
            "/internal/ok",
        ),
        # a page with routes of its own
        ({"/": 200, NONEXISTENT_PATH: 200, "/health": 200}, None, "/"),
        # its code has that route
        ({"/": 200, NONEXISTENT_PATH: 200, "/healthz": 200}, "/healthz", "/healthz"),
        # it tells that a database is missing
        ({"/": 200, NONEXISTENT_PATH: 404, "/check": 503}, "/check", "/check"),
        ({"/": 302, NONEXISTENT_PATH: 404}, None, None),
        ({"/": 0}, "/health", None),
    ],
)
def test_a_health_path_is_one_that_answers_as_no_other(
    answers: dict[str, int], guessed: str | None, path: str | None
) -> None:
    assert choose_health_path(answers, guessed) == path


def test_caches_are_no_data() -> None:
    written = [
        "app/__pycache__/",
        "app/db.sqlite3",
        "app/data/",
        "app/.next/cache/a",
        "app/run.pid",
        "lib/x",
        "app/src/notes.json",
    ]
    assert filter_data_paths(written) == ("db.sqlite3", "data/", "src/notes.json")


def test_data_beside_the_folder_of_the_code_is_found() -> None:
    """In a workspace that folder lies deeper."""
    written = ["datastore/", "lib/flask/cache.db", "workspace/api/uploads/"]
    assert filter_data_paths(written) == ("../datastore/",)
    assert filter_data_paths(written, "workspace/api/") == ("../datastore/", "uploads/")


def test_another_port_is_tried_only_where_that_can_help() -> None:
    assert should_try_other_port_settings(
        Facts(exit_code=1, output="listen tcp :80: bind: permission denied")
    )
    assert not should_try_other_port_settings(Facts(exit_code=1, output="KeyError: 'API_TOKEN'"))


SECOND = {
    "listens": True,
    "code": None,
    "first_code": None,
    "answers": [200, 200, 200],
    "rewritten": [],
    "shared": True,
    "output": "listening\n",
}


@pytest.mark.parametrize(
    ("second", "first", "found"),
    [
        (None, "", None),
        (SECOND, "ready\n", ""),
        (SECOND | {"shared": False}, "", None),  # neither has written anything
        (SECOND | {"answers": [500, 500, 500]}, "", ""),  # something else is missing
        # the first copy does not work either
        (SECOND | {"answers": [0, 0, 0], "listens": False, "code": 1}, "", None),
        (SECOND | {"answers": [200, 500, 200]}, "", "a second instance returns HTTP 500"),
        (
            SECOND | {"answers": [200, 200, 500]},
            "",
            "a second instance causes the first instance to fail",
        ),
        (SECOND | {"first_code": 1}, "", "a second instance causes the first instance to fail"),
        (
            SECOND,
            "sqlite3.OperationalError: database is locked\n",
            "a second instance fails on a lock: sqlite3.OperationalError: database is locked",
        ),
        (
            SECOND | {"listens": False, "code": 1, "output": "Error: no way\n\n"},
            "ready\n",
            "a second instance fails to start: Error: no way",
        ),
        (
            SECOND | {"listens": False, "output": ""},
            "ready\n",
            "a second instance fails to start: no output",
        ),
        (
            SECOND | {"rewritten": ["/changes/app/notes.json"]},
            "",
            "two instances would both modify notes.json",
        ),
    ],
)
def test_two_copies_may_run_only_if_neither_harms_the_data(
    second: dict[str, object] | None, first: str, found: str | None
) -> None:
    """What was not tried is not known."""
    assert (
        find_concurrency_problem(
            msgspec.convert({"second": second, "output": first}, Facts), keeps_data=True
        )
        == found
    )


@pytest.mark.parametrize(("status", "path"), [(200, "/health"), (503, "/health"), (404, "/")])
def test_the_trial_verifies_a_path_that_the_code_mentions(status: int, path: str) -> None:
    statuses = {"/": 200, NONEXISTENT_PATH: 200, "/health": status}
    assert choose_health_path(statuses, guess_health_path(["get('/health')"])) == path


@pytest.mark.parametrize(("on_host", "kept"), [("2: no settings", "1: no git"), ("2: no git", "")])
def test_a_later_failure_does_not_hide_missing_software(on_host: str, kept: str) -> None:
    results = (TrialResult(problem=text, depends_on_code=True) for text in ("1: no git", on_host))
    assert compare_with_host(*results).base_problem == kept
