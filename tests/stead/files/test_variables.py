"""Tests of how `stead set` parses its arguments and .env files, and how it versions secrets."""

import pytest

from hart.config.dotenv import LineProblem
from stead.files import variables
from stead.files.variables import SET_VARIABLES_MAX
from steadlib.errors import FormatError, LimitError, UsageError
from supervisor.gossip.records.records import RING_DOCUMENTS
from supervisor.model.secrets.versions import KEPT_VALUES, choose_next_version


def test_arguments_are_classified_as_plain_secret_or_prompted() -> None:
    arguments = [
        "MAIL_FROM=shop@example.org",
        "API_TOKEN=x",
        "QUEUE=amqp://a:b@c/d",
        "db.pool=5",
        "STRIPE",
    ]
    assert variables.classify_assignments(arguments, "production") == (
        {"env.MAIL_FROM": "shop@example.org", "db.pool": "5"},
        {"env.API_TOKEN": "x", "env.QUEUE": "amqp://a:b@c/d"},
        ["env.STRIPE"],
    )


@pytest.mark.parametrize("arguments", [["GREETING", "Hi"], ["PORT=5000"]])
def test_common_mistake_is_rejected(arguments: list[str]) -> None:
    """The mistakes are a space in place of "=", and setting PORT, which Stead manages."""
    with pytest.raises(UsageError, match=arguments[0].partition("=")[0]):
        variables.classify_assignments(arguments, "production")


def test_common_dotenv_syntax_is_parsed() -> None:
    text = (
        '# mail\r\nexport A=1 # one\r\n\r\nB = \'x # y\'\nC="line\\nbreak \\"q\\""\nD=\nE= # none\n'
        'F=a#b\nG="two\nlines"\nH=last'
    )
    expected = {
        "A": "1",
        "B": "x # y",
        "C": 'line\nbreak "q"',
        "D": "",
        "E": "",
        "F": "a#b",
        "G": "two\nlines",
        "H": "last",
    }
    assert variables.from_file(text, ".env") == {
        f"env.{name}": value for name, value in expected.items()
    }


def test_syntax_error_shows_line_number_but_not_content() -> None:
    with pytest.raises(FormatError, match="line 2") as raised:
        variables.from_file('A=1\nB="hunter2\n', ".env")
    assert "hunter2" not in str(raised.value)


def test_references_in_a_file_are_expanded() -> None:
    assert variables.from_file('NAME=Shop\nFROM="${NAME}"\nCOLOR=#ff0000\n', ".env") == {
        "env.NAME": "Shop",
        "env.FROM": "Shop",
        "env.COLOR": "#ff0000",
    }


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("A=$(cat hunter2)", "line 1 has a command"),
        ("\nA=$hunter2", "line 2 refers to"),
        ("# hunter2\n", "defines no variables"),
    ],
)
def test_command_substitution_undefined_reference_and_empty_file_are_rejected(
    text: str, cause: str
) -> None:
    with pytest.raises(FormatError, match=cause) as raised:
        variables.from_file(text, ".env")
    assert "hunter2" not in f"{raised.value} {raised.value.next}"


def test_every_dotenv_error_has_suggested_fix() -> None:
    assert set(variables.REMEDIES) == set(LineProblem)


@pytest.mark.parametrize("value", ["a\0b", b"\xff".decode(errors="surrogateescape")])
def test_value_with_nul_or_invalid_utf8_is_rejected(value: str) -> None:
    with pytest.raises(FormatError, match="the value of A"):
        variables.validate_values({"env.A": value})


def test_secret_version_increases_even_if_clock_goes_backward() -> None:
    """The version is the time in milliseconds, unless a stored version is higher."""
    assert choose_next_version(["env.KEY", "env.KEY.v5000"], now_s=7.0) == 7000
    assert choose_next_version(["env.KEY", "env.KEY.v9000"], now_s=7.0) == 9001


def test_the_number_of_variables_is_limited_to_what_the_ring_can_store() -> None:
    values = {f"env.V{number}": "x" for number in range(SET_VARIABLES_MAX)}
    variables.validate_values(values)
    with pytest.raises(LimitError):
        variables.validate_values({**values, "env.MORE": "x"})
    # The ring stores one document per value: the kept ones, the current one and a new one.
    assert SET_VARIABLES_MAX * (KEPT_VALUES + 2) < RING_DOCUMENTS
