"""`stead config apply GROUP KEY=VALUE`."""

from __future__ import annotations

import pytest

from hart.toml import loads
from steadlib.errors import FormatError
from supervisor.cli.configuration.config import assignments_to_toml, is_assignment


def test_words_become_a_document() -> None:
    """Each value as a person means it; the supervisor knows the schema."""
    words = [
        "port=8081",
        "env.SHOP_NAME=Book Shop",
        "env.PRICE=3.10",
        "DEBUG = true",
        'http."odd key"=a=b',
    ]
    assert loads(assignments_to_toml(words).decode(), thing="words") == {
        "port": 8081,
        "env": {"SHOP_NAME": "Book Shop", "PRICE": "3.10"},
        "DEBUG": True,
        "http": {"odd key": "a=b"},
    }
    assert [
        word for word in ("a=1", "web.toml", "./a=1", "=1", "5", "-") if is_assignment(word)
    ] == ["a=1"]


@pytest.mark.parametrize("word", ["name=caf\udce9", '"caf\udce9"=1'])
def test_a_byte_that_is_not_utf8_is_invalid_input(word: str) -> None:
    with pytest.raises(FormatError):
        assignments_to_toml([word])
