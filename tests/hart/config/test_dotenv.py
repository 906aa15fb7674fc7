"""Tests for the `.env` file parser."""

from __future__ import annotations

import pytest

from hart.config.dotenv import DOTENV_EXPANSION_MAX, LineProblem, read
from steadlib.limits import TOML_MAX

# Each entry maps the text of a file to the resulting value of A.
EXPECTED_VALUES = {
    "A=b": "b",
    "A = b ": "b",
    "export A=b": "b",
    "A: b": "b",
    "A=": "",
    "A=   # only in production": "",
    "A=b # why": "b",
    "A=http://host/#/path": "http://host/#/path",
    "A='b # c' # d": "b # c",
    'A="b \\"c\\" \\n"': 'b "c" \n',
    "A='b\\n'": "b\\n",
    "A=`b 'c'`": "b 'c'",
    (
        'A="-----BEGIN KEY-----\nQUJD\n-----END KEY-----"'
    ): "-----BEGIN KEY-----\nQUJD\n-----END KEY-----",
    'A="b': '"b',
    "A=it's": "it's",
    "A=\u201cx y\u201d": "x y",
    "B=1\nA=${B}/$B ${C:-c} $D": "1/1 c $D",
    "A": "",
    "A=#ff0000": "#ff0000",
    "A=# none": "",
    "A='C:\\dir\\'": "C:\\dir\\",
    "A='it\\'s'": "it's",
    "A=5\\$ or 5$": "5$ or 5$",
    "B='\\n$B'\nA=\"$B \\$B \\\\$B\"": "\\n$B $B \\\\n$B",
    "B=\nA=${B:-default}/${B-default}": "default/",
    "# A=c\nA=b": "b",
}


@pytest.mark.parametrize("text", EXPECTED_VALUES)
def test_assignment_syntax_is_parsed(text: str) -> None:
    assert read(text).values["A"] == EXPECTED_VALUES[text]
    assert read(text).invalid_lines == ()


def test_invalid_lines_are_reported_by_number() -> None:
    parsed = read("A=1\n[section]\n\nsite_url=a\nsome words\n")
    assert parsed.values == {"A": "1", "site_url": "a"}
    assert parsed.invalid_lines == (2, 5)


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("A=$(cat key)", LineProblem.COMMAND),
        ('A="prefix `cat key`"', LineProblem.COMMAND),
        ("A=`cat key`", LineProblem.COMMAND),
        ("A=${LATER}", LineProblem.UNDEFINED_REFERENCE),
        ('A="pa$sword"', LineProblem.UNDEFINED_REFERENCE),
        ("A=${KEY:?required}", LineProblem.UNSUPPORTED_REFERENCE),
        ("A=${B:-${KEY}}", LineProblem.UNSUPPORTED_REFERENCE),
        ('A=${B:-"two words"}', LineProblem.UNSUPPORTED_REFERENCE),
        ('A="${B:-two\\nlines}"', LineProblem.UNSUPPORTED_REFERENCE),
        ("A=${B:-`cat key`}", LineProblem.UNSUPPORTED_REFERENCE),
        ("A=\u201cSlogan\u201d", LineProblem.TYPOGRAPHIC_QUOTES),
        ("A=$$KEY", LineProblem.UNSUPPORTED_REFERENCE),
        ('A="open', LineProblem.UNCLOSED_QUOTE),
        ("A='one' two", LineProblem.UNCLOSED_QUOTE),
        ("A = #ff0000", LineProblem.COMMENT_OR_VALUE),
        ("A", LineProblem.NO_VALUE),
        ("my-name=1", LineProblem.NOT_AN_ASSIGNMENT),
    ],
)
def test_ambiguous_line_is_reported_by_number(line: str, problem: LineProblem) -> None:
    # KEY's value spans two lines, so the line under test is line 3.
    assert read(f"KEY='$(two)\n$lines'\n{line}\nLATER=1\n").problems == {3: problem}


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("start", ["", "\ufeff"])
def test_line_ends_and_a_byte_order_mark_do_not_change_the_result(
    start: str, line_end: str
) -> None:
    file = read(start + '# comment\nA=1\nB="two\nlines"\n\nC=${A}'.replace("\n", line_end))
    assert (file.values, file.problems) == ({"A": "1", "B": "two\nlines", "C": "1"}, {})


def test_a_comment_ends_at_a_carriage_return_in_a_file_with_mixed_line_ends() -> None:
    assert read("# comment\rA=1\rB=2\n").values == {"A": "1", "B": "2"}


def test_references_cannot_expand_without_limit() -> None:
    file = read("A=x\n" + "A=$A$A\n" * 100)
    assert LineProblem.TOO_LARGE in file.problems.values()
    assert len(file.values["A"]) <= DOTENV_EXPANSION_MAX


@pytest.mark.slow
@pytest.mark.parametrize(
    "filler",
    [
        " ",
        "\\",
        "${B:-",
        "$B",
        "'",
        '\\"',
        "\nA='",
        '\nA="\\"',
        "\nA=`",
        "\nA=\u201c",
        "\n?",
        "\nexport ",
    ],
)
@pytest.mark.parametrize("start", ["A=x", 'A="', "export"])
def test_pathological_file_of_maximum_size_is_parsed(start: str, filler: str) -> None:
    """A reader that is quadratic in any of these inputs would run for hours."""
    assert read(start + filler * (TOML_MAX // len(filler)) + "x\nEND=1").values["END"] == "1"
