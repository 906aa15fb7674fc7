"""Tests for the scrambler, which alters Stead's messages to expose code that parses them."""

import pytest

from tests.support.scramble import Scrambler


@pytest.mark.parametrize(
    ("expression", "survives"),
    [
        ("'is switching' in message", False),
        ("message.endswith('switching')", False),
        ("any(phrase in message for phrase in ('is switching',))", False),
        ("'stead deploy skip' in str(error)", False),
        ("'No such file' in os.strerror(2)", True),
        ("command == 'deploy status'", True),
    ],
)
def test_scrambling_breaks_only_code_that_matches_on_message_text(expression, survives):
    source = f"""
import os
message, error, command = f"{{os.name}} is switching", ValueError("stead deploy skip web"), "deploy status"
result = {expression}
"""  # noqa: E501
    original, scrambled = {}, {}
    exec(source, original)
    exec(Scrambler().scramble(source), scrambled)
    assert original["result"] is True
    assert scrambled["result"] is survives
