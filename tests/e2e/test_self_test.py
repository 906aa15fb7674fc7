"""Test the arguments and the report of examples/self-test, without any host."""

import pytest

from tests.support.aws.fake_programs import write_executable
from tests.support.self_test import run_self_test


@pytest.mark.parametrize(
    "arguments",
    [
        "",
        "--yes",
        "--aws=123456789012",
        "--aws=mine --region=eu-west-1",
        "web1.test --aws=123456789012 --region=eu-west-1",
        "web1.test --arch=arm64",
        "-- -v",
    ],
)
def test_it_needs_exactly_one_valid_target(tmp_path, arguments):
    assert run_self_test(tmp_path, {"PATH": str(tmp_path)}, *arguments.split()) == (2, {}, "")


def test_an_existing_report_is_not_overwritten(tmp_path):
    (tmp_path / "report.txt").write_text("mine")
    assert run_self_test(tmp_path, {"PATH": str(tmp_path)}, "web1.test") == (2, {}, "mine")


def test_the_report_has_the_error_but_no_secrets(tmp_path):
    lines = (
        "$ANY_VARIABLE $MY_KEY",
        "postgresql://app:hunter@db/app https://example.test/file?signature=hunter",
        "Authorization: Bearer hunter",
        "-----BEGIN KEY-----\nhunter\n-----END KEY-----",
        "hunter0123456789abcdefABCDEF",
        "ann@hunter.test hunter.test",
        "the cause${STEAD_ENV}.",
    )
    text = "\n".join(lines)
    write_executable(tmp_path / "stead", f'#!/bin/sh\necho "{text}"; exit 1\n')
    env = {"ANY_VARIABLE": "a long hunter", "MY_KEY": "hunter2", "STEAD_ENV": "live"}
    outcome = run_self_test(tmp_path, env | {"PATH": str(tmp_path)}, "ann@hunter.test")
    assert (outcome.code, outcome.steps) == (1, {"tools": "FAILED", "remove": "ok"})
    assert "the cause." in outcome.report
    assert "hunter" not in outcome.report
