"""Tests for parsing checks.toml, which declares the smoke tests for a service."""

from __future__ import annotations

import pytest

from hart.checks.core.check_file import GivenBind, read_checks
from steadlib.errors import PlanError
from tests.support.errors import raises_error


def parse_single_check(text: str):
    """Parse a file with one check, and return its kind, subject and expectations."""
    (check,) = read_checks(text, thing="checks.toml").checks
    return check.kind, check.subject, check.expected


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ('http."/ready" = 200', ("http", "/ready", {"status": 200})),
        (
            'http."/" = "Guestbook"',
            ("http", "/", {"status": "2xx", "body": {"contains": ("Guestbook",)}}),
        ),
        ('tcp."{{cfg.port}}" = true', ("tcp", "{{cfg.port}}", {"open": True})),
        ('tcp.6379 = "127.0.0.1"', ("tcp", "6379", {"open": True, "listens": ("127.0.0.1",)})),
        (
            'exec."redis-cli ping" = "PONG"',
            ("exec", "redis-cli ping", {"exit_code": 0, "output": {"contains": ("PONG",)}}),
        ),
        ('exec."test -e /nowhere" = 1', ("exec", "test -e /nowhere", {"exit_code": 1})),
        (
            'file."config/web.conf" = "port 80"',
            ("file", "config/web.conf", {"exists": True, "content": {"contains": ("port 80",)}}),
        ),
        (
            'file.data = {mode = "750", owner = "web"}',
            ("file", "data", {"exists": True, "mode": "0750", "owner": "web"}),
        ),
        ('process.nginx = "www"', ("process", "nginx", {"runs": True, "user": "www"})),
        ("user.redis = true", ("user", "redis", {"exists": True})),
        ('group.web.members = ["ann"]', ("group", "web", {"exists": True, "members": ("ann",)})),
    ],
)
def test_one_line_shorthand_is_expanded(line, expected):
    assert parse_single_check(line) == expected


def test_titled_check_takes_its_subject_from_the_table():
    """Titles allow several checks of the same URL."""
    assert parse_single_check(
        '[http]\n"a visitor signs" = { http = "/", send = "name=Ada", status = 201 }\n'
    )[:2] == ("http", "/")


def test_all_problems_are_reported_at_once_with_their_lines():
    text = """
[port]
80 = true
[http]
"ready" = 200
"/" = { stauts = 200 }
[file]
"/etc/web" = { mode = 644 }
"/etc/old" = { exists = false, owner = "root" }
[exec]
"web --version" = true
"web" = { output = { matches = "(a+)+$" } }
[binds]
redis = 6379
"""
    with pytest.raises(PlanError) as caught:
        read_checks(text, thing="tests/checks.toml")
    messages = {problem["line"]: problem["message"] for problem in caught.value.data["problems"]}
    # The text starts with an empty line. [port] and every entry in the other tables are invalid.
    assert list(messages) == [2, 5, 6, 8, 9, 11, 12, 14]
    assert messages[2] == "unknown key 'port', did you mean 'tcp'?"
    assert messages[6] == "unknown key 'stauts', did you mean 'status'?"
    assert "tests/checks.toml:8: mode must be a string of octal digits" in str(caught.value)


def test_toml_syntax_error_is_reported_with_its_line():
    with raises_error("plan", thing="checks.toml:2"):
        read_checks("[http]\n/ = 200\n", thing="checks.toml")


def test_bind_accepts_a_plan_path_or_an_address():
    check_file = read_checks(
        '[binds]\nredis = "../redis"\ndb = "127.0.0.1:5432"\n[config]\ntitle = "Test"\n',
        thing="checks.toml",
    )
    assert check_file.binds == {
        "redis": GivenBind(plan="../redis"),
        "db": GivenBind(address="127.0.0.1:5432"),
    }
    assert check_file.config == {"title": "Test"}
