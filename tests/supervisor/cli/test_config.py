"""Tests of parsing the assignments in `stead config apply GROUP KEY=VALUE`."""

from __future__ import annotations

import pytest

from hart.toml import loads
from steadlib.errors import FormatError
from supervisor.cli.configuration.config import assignments_to_toml, is_assignment


def test_assignments_are_converted_to_toml() -> None:
    """The CLI infers each value's type, because only the supervisor knows the schema."""
    arguments = [
        "port=8081",
        "env.SHOP_NAME=Book Shop",
        "env.PRICE=3.10",
        "DEBUG = true",
        'http."odd key"=a=b',
    ]
    assert loads(assignments_to_toml(arguments).decode(), thing="words") == {
        "port": 8081,
        "env": {"SHOP_NAME": "Book Shop", "PRICE": "3.10"},
        "DEBUG": True,
        "http": {"odd key": "a=b"},
    }
    assert [
        argument
        for argument in ("a=1", "web.toml", "./a=1", "=1", "5", "-")
        if is_assignment(argument)
    ] == ["a=1"]


@pytest.mark.parametrize("argument", ["name=caf\udce9", '"caf\udce9"=1'])
def test_a_byte_that_is_not_utf8_is_invalid_input(argument: str) -> None:
    with pytest.raises(FormatError):
        assignments_to_toml([argument])
