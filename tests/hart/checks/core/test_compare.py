"""Tests for evaluating a smoke test from checks.toml against observed values ("facts")."""

from __future__ import annotations

import pytest

from hart.checks.core.check_file import read_checks
from hart.checks.core.compare import CheckOutcome, evaluate_check
from hart.checks.core.rendering import render_check, service_url


def find_mismatch(line: str, **facts):
    """Evaluate one check. Return (expected, actual) if it fails, or None if it passes."""
    (check,) = read_checks(line, thing="checks.toml").checks
    result = evaluate_check(
        render_check(
            check, {"cfg": {"port": 81, "title": "Our guests"}}, thing="checks.toml", strict=True
        ),
        facts,
    )
    return (result.expected, result.found) if result.outcome is CheckOutcome.FAILED else None


@pytest.mark.parametrize(
    ("line", "facts", "mismatch"),
    [
        ('http."/" = 200', {"status": 200}, None),
        (
            'http."/" = 200',
            {"status": 503, "hint": "no database"},
            ("status 200", 'status 503: "no database"'),
        ),
        ('http."/" = "{{cfg.title}}"', {"status": 200, "body": "<h1>Our guests</h1>"}, None),
        ('http."/" = "guests"', {"status": 404, "body": "guests"}, ("status 2xx", "status 404")),
        (
            'http."/" = "guests"',
            {"status": 503, "body": "x", "hint": "no database"},
            ("status 2xx", 'status 503: "no database"'),
        ),
        (
            'http."/".header.content-type = "json"',
            {"status": 200, "header": {}},
            ("header content-type", "no header content-type"),
        ),
        (
            'http."/".json = {port = "{{cfg.port}}", tags = ["a"]}',
            {"status": 200, "json": {"port": 81, "tags": ["a"], "more": 1}},
            None,
        ),
        (
            'http."/".json = {user = {id = 3}}',
            {"status": 200, "json": {"user": {"id": 4}}},
            ("json.user.id 3", "json.user.id 4"),
        ),
        (
            'http."/".json = {user = 3}',
            {"status": 200, "json": "<html>"},
            ('json {"user": 3}', "json <html>"),
        ),
        ("tcp.80 = true", {"open": False}, ("accepts connections", "does not accept connections")),
        ("tcp.80 = false", {"open": False}, None),
        (
            'tcp.80 = "127.0.0.1"',
            {"open": True, "listens": ["0.0.0.0"]},
            ('listens ["127.0.0.1"]', 'listens ["0.0.0.0"]'),
        ),
        ('exec.web = "1.2"', {"exit_code": 0, "output": "web 1.2\n"}, None),
        ('exec.web = {output = {equals = "1.2"}}', {"exit_code": 0, "output": "1.2\n"}, None),
        (
            "exec.web = 0",
            {"exit_code": 3, "hint": "no file"},
            ("exit_code 0", 'exit_code 3: "no file"'),
        ),
        ("exec.web = 0", {"error": "killed after 10 s"}, ("exit_code 0", "killed after 10 s")),
        (
            'file.a = {content = {matches = "^port {{cfg.port}}$"}}',
            {"exists": True, "content": "x\nport 81\n"},
            None,
        ),
        (
            'file.a = {content = {lacks = "port"}}',
            {"exists": True, "content": "port"},
            ("content lacks port", "content port"),
        ),
        ("file.a = false", {"exists": True}, ("does not exist", "exists")),
        ('file.a = {mode = "0640"}', {"exists": False}, ("exists", "does not exist")),
        (
            'file.a = {mode = "640", owner = "web"}',
            {"exists": True, "mode": "0644", "owner": "web"},
            ("mode 0640", "mode 0644"),
        ),
        ('user.ann = {groups = ["web"]}', {"exists": True, "groups": ["ann", "web"]}, None),
        ('user.ann = {uid = "{{cfg.port}}"}', {"exists": True, "uid": 81}, None),
    ],
)
def test_check_passes_or_reports_the_mismatch(line, facts, mismatch):
    assert find_mismatch(line, **facts) == mismatch


def test_passed_check_describes_its_expectations():
    (check,) = read_checks(
        'http."/" = {status = 200, header = {Content-Type = "json"}, body = "a"}',
        thing="checks.toml",
    ).checks
    result = evaluate_check(
        check, {"status": 200, "header": {"content-type": "application/json"}, "body": "a"}
    )
    assert (result.outcome, result.expected) == (
        CheckOutcome.PASSED,
        "status 200; header content-type contains json; body contains a",
    )


def test_service_url_comes_from_the_readiness_probe_or_exported_port():
    """A check with only a path then works with any configured address and port."""
    context = {"cfg": {"host": "10.0.0.1", "port": 81}, "pkg": {"exports": {"http": "port"}}}
    # The package exposes its default port 80, but the operator has configured port 81.
    probe = {"ready": {"http": "http://{{cfg.host}}:{{cfg.port}}/ready"}}
    assert (
        service_url(probe, context, exposed_ports=(80,), default_config={"port": 80})
        == "http://10.0.0.1:81"
    )
    assert (
        service_url(
            {"ready": {"exec": "true"}}, context, exposed_ports=(80,), default_config={"port": 80}
        )
        == "http://127.0.0.1:81"
    )
    assert service_url({}, context, exposed_ports=(), default_config={}) == ""
