"""Tests for `Fields`, which reads typed values from an untrusted mapping."""

from __future__ import annotations

from collections.abc import Callable
from enum import StrEnum

import pytest

from steadlib.errors import FormatError, InputError
from steadlib.fields import Fields


class Colour(StrEnum):
    RED = "red"
    BLUE = "blue"


TABLE = Fields(
    {
        "word": "a",
        "words": ["a", "b"],
        "half": 0.5,
        "three": 3,
        "yes": True,
        "colour": "red",
        "below": {"x": 1},
        "null": None,
    },
    "a file",
)


def test_accessors_return_the_value_or_the_default() -> None:
    """A field that is null counts as missing. The optional last argument is the default."""
    assert (
        TABLE.text("word"),
        TABLE.texts("words"),
        TABLE.seconds("half"),
        TABLE.seconds("three"),
    ) == ("a", ["a", "b"], 0.5, 3.0)
    assert (
        TABLE.integer("three"),
        TABLE.flag("yes"),
        TABLE.choice("colour", Colour),
        TABLE.subtable("below").integer("x"),
    ) == (3, True, "red", 1)
    assert (
        TABLE.text("none", ""),
        TABLE.seconds("null", None),
        TABLE.flag("none", False),
        TABLE.subtable("none").table,
    ) == (
        "",
        None,
        False,
        {},
    )


def test_integral_float_is_accepted_as_an_integer() -> None:
    """Some languages have only one number type."""
    assert repr(Fields({"x": 3.0}, "a file").integer("x")) == "3"


@pytest.mark.parametrize(
    ("read", "message"),
    [
        (lambda: TABLE.text("none"), "a file is missing none"),
        (lambda: TABLE.text("null"), "a file is missing null"),
        (lambda: TABLE.text("three"), "a file: three is not text"),
        (
            lambda: Fields({"x": "a\x1b[2J"}, "a fact").text("x", most=20),
            "a fact: x is not a single line of text",
        ),
        (
            lambda: Fields({"x": "a" * 21}, "a fact").text("x", most=20),
            "a fact: x is longer than 20 characters",
        ),
        (lambda: TABLE.texts("word"), "a file: word is not a list of strings"),
        (lambda: TABLE.seconds("yes"), "a file: yes is not a number of seconds"),
        (
            lambda: TABLE.seconds("three", maximum=2),
            "a file: three is not a number of seconds from 0 to 2",
        ),
        (
            lambda: Fields({"x": float("nan")}, "a fact").seconds("x"),
            "a fact: x is not a number of seconds",
        ),
        (lambda: TABLE.integer("half"), "a file: half is not an integer from 0"),
        (lambda: TABLE.integer("yes"), "a file: yes is not an integer from 0"),
        (
            lambda: TABLE.integer("three", minimum=4, maximum=9),
            "a file: three is not an integer from 4 to 9",
        ),
        (lambda: TABLE.flag("three"), "a file: three is not true or false"),
        (lambda: TABLE.choice("word", Colour), "a file: word 'a' is not one of red, blue"),
        (lambda: TABLE.choice("words", Colour), "a file: words ['a', 'b'] is not one of red, blue"),
        (lambda: TABLE.subtable("word"), "a file: word is not a table"),
        (lambda: TABLE.subtable("below").text("x"), "a file [below]: x is not text"),
        (lambda: Fields([], "a file"), "a file is not a table"),
    ],
)
def test_error_names_the_table_the_key_and_the_expected_type(
    read: Callable[[], object], message: str
) -> None:
    with pytest.raises(InputError) as caught:
        read()
    assert str(caught.value) == message


def test_a_default_does_not_hide_a_wrong_value() -> None:
    with pytest.raises(FormatError):
        TABLE.integer("word", 3)
