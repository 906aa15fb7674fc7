"""Test that the assertion for errors rejects every error but the expected one."""

from subprocess import CompletedProcess

import pytest

from steadlib.cli.console import show_error
from steadlib.errors import TrustError
from tests.support.errors import assert_error, raises_error


@pytest.mark.parametrize(
    ("code", "fields"),
    [
        ("format", {}),
        ("trust", {"thing": "db"}),
        ("trust", {"keys": ["b"]}),
        ("trust", {"absent": None}),
    ],
)
def test_another_code_or_field_fails(code, fields, monkeypatch, capsys):
    error = TrustError("web", "is unsigned", keys=["a"])
    monkeypatch.setattr("sys.argv", ["stead", "--json"])
    show_error(error)
    result = CompletedProcess([], 4, "", "warning: {slow}\n" + capsys.readouterr().err)
    for failure in (error, result):
        assert_error(failure, "trust", thing="web", keys=["a"])
        with pytest.raises(AssertionError):
            assert_error(failure, code, **fields)
    with pytest.raises(AssertionError), raises_error(code, **fields):
        raise error


def test_success_fails():
    with pytest.raises(AssertionError):
        assert_error(CompletedProcess([], 0, "", '{"error_code": "trust", "thing": ""}'), "trust")
    with pytest.raises(pytest.fail.Exception), raises_error("trust"):
        pass
