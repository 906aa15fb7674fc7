"""Tests for `hart.toml`, which wraps `tomllib` with size limits and better error messages.

A scan before parsing rejects "bombs", documents that would take excessive time or memory.
"""

from __future__ import annotations

import tomllib
import tracemalloc
from datetime import UTC, date, datetime, time
from pathlib import Path

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from hart import toml
from hart.toml import TOML_DEPTH_MAX, TOML_DOTS_MAX, TOML_KEYS_MAX, TOML_NESTING_MAX, TOML_WORD_MAX
from steadlib.errors import FormatError, InputError, LimitError, NotFoundError
from steadlib.limits import TOML_MAX
from tests.support.errors import raises_error

SCALARS = st.one_of(
    st.booleans(),
    st.integers(-(2**63), 2**63 - 1),
    st.floats(allow_nan=False),
    st.text(st.characters(exclude_categories=["Cs"]), max_size=20),
    st.datetimes(timezones=st.just(UTC)),
    st.dates(),
    st.times(),
)
VALUES = st.recursive(
    SCALARS,
    lambda inner: st.one_of(
        st.lists(inner, max_size=4),
        st.dictionaries(
            st.text(st.characters(exclude_categories=["Cs"]), max_size=8), inner, max_size=4
        ),
    ),
    max_leaves=12,
)
DOCUMENTS = st.dictionaries(
    st.text(st.characters(exclude_categories=["Cs"]), max_size=8), VALUES, max_size=5
)


@given(DOCUMENTS)
@pytest.mark.slow
def test_document_round_trips(data: dict[str, object]) -> None:
    text = toml.dumps(data)
    assert toml.loads(text, thing="document") == data
    assert toml.loads(text.encode(), thing="document") == data
    assert toml.dumps(data) == text


@given(st.one_of(st.text(max_size=60), st.text("[]{}=.,'\"\\#\n \tab1-_", max_size=60)))
@example("a = '''x''''' # y\nb = 1")
@example('a = """x\\"""y"""""\n[t]')
@example('a = "#" # "')
@example("a = '\\'\nb = 2")
def test_small_input_gives_the_same_result_as_tomllib(text: str) -> None:
    try:
        expected = tomllib.loads(text)
    except ValueError:
        with pytest.raises(FormatError):
            toml.loads(text, thing="text")
    else:
        assert repr(toml.loads(text, thing="text")) == repr(expected)


@given(st.binary(max_size=60))
def test_arbitrary_bytes_parse_or_raise_input_error(data: bytes) -> None:
    try:
        parsed = toml.loads(data, thing="bytes")
    except InputError:
        return
    assert repr(parsed) == repr(tomllib.loads(data.decode("utf-8-sig")))


@pytest.mark.parametrize(
    ("text", "line", "column"),
    [
        ("a = 1\nb = \n", 2, 5),
        ("a = 1\nb", 2, 2),
        ("a = 1\r\nb = [1,\r\n2", 3, 2),
        ("a = 1\na = 2", 2, 6),
        (b"a = 1\nb = '\xff'", 2, 6),
    ],
)
def test_an_error_names_line_and_column(text: str | bytes, line: int, column: int) -> None:
    """The position appears both in the message and in the error's structured data."""
    with pytest.raises(FormatError, match=f"plan.toml: line {line}, column {column}: ") as caught:
        toml.loads(text, thing="plan.toml")
    # A syntax error also has a "problem" entry, which the encoding error lacks.
    if isinstance(text, str):
        assert caught.value.cause.endswith(f": {caught.value.data.pop('problem')}")
    assert caught.value.data == {"line": line, "column": column}


@pytest.mark.parametrize("text", ["\ufeffa = 1", "\ufeffa = 1".encode(), b"\xef\xbb\xbfa = 1\r\n"])
def test_a_byte_order_mark_changes_nothing(text: str | bytes) -> None:
    """Windows editors write a byte order mark and CRLF line endings."""
    assert toml.loads(text, thing="plan.toml") == {"a": 1}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("port =\u00a08080", "line 1, column 7: a non-breaking space"),
        ("\u00a0port = 8080", "line 1, column 1: a non-breaking space"),
        ("a = 1\nname = \u201cshop\u201d", "line 2, column 8: a typographic quotation mark"),
        ("a = 1\n\ufeffb = 1", "line 2, column 1: an invisible character"),
    ],
)
def test_lookalike_character_is_identified_in_the_error(text: str, message: str) -> None:
    """Such characters come from pasted text, and tomllib's error does not name them."""
    with pytest.raises(FormatError, match=message):
        toml.loads(text, thing="user.toml")


BOMBS = {
    "dotted key": ("a." * 20_000 + "a = 1", "parts"),
    "dotted key, quoted parts": ('"a".' * 20_000 + "a = 1", "parts"),
    "dotted key, spaced": ("a . " * 20_000 + "a = 1", "parts"),
    "dotted header": ("[" + "a." * 20_000 + "a]", "parts"),
    "dotted key in an inline table": ("x = {" + "a." * 20_000 + "a = 1}", "parts"),
    "nested arrays": ("a = " + "[" * 100_000, "nested"),
    "nested arrays over lines": ("a = " + "[\n" * 100_000, "nested"),
    "nested inline tables": ("a = " + "{a=" * 9_000, "nested"),
    "nested arrays after a comment that would close them": ("a = [ # ]\n" * 1000, "nested"),
    "nested arrays after strings that would close them": (
        "a = " + "[ ']', \"]\", '''\n]''', " * 100,
        "nested",
    ),
    "long integer": ("a = " + "9" * 5_000, "token"),
    "long hexadecimal integer": ("a = 0x" + "f" * 200_000, "token"),
    "long bare key": ("a" * 200_000 + " = 1", "token"),
    "many keys": ("".join(f"a{number}=1\n" for number in range(TOML_KEYS_MAX + 1)), "keys"),
    "many headers": ("[[a]]\n" * (TOML_KEYS_MAX + 1), "keys"),
    "large": ("a = 1\n" * 50_000, "larger"),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", BOMBS)
def test_toml_bombs_are_refused_before_they_are_parsed(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """tomllib never sees them, and the scan takes memory in proportion to the text."""
    text, message = BOMBS[name]
    monkeypatch.setattr(tomllib, "loads", lambda _text: pytest.fail("tomllib was given a bomb"))
    tracemalloc.start()
    try:
        with pytest.raises(LimitError, match=message):
            toml.loads(text, thing="bomb")
        assert tracemalloc.get_traced_memory()[1] < 20 * len(text) + 1_000_000
    finally:
        tracemalloc.stop()


def test_limit_error_reports_the_line() -> None:
    """Comments and multi-line strings must not shift the line number."""
    text = "# c\na = \"\"\"\n\n\n\"\"\"\nb = '''\n'''\n" + "c." * 40 + "c = 1"
    with raises_error("limit", line=8) as caught:
        toml.loads(text, thing="plan.toml")
    assert caught.value.data == {"line": 8, "problem": f"a key has more than {TOML_DOTS_MAX} parts"}


@pytest.mark.parametrize(
    "text",
    [
        ".".join("a" * TOML_DOTS_MAX) + " = 1",
        "a = " + "[" * TOML_NESTING_MAX + "]" * TOML_NESTING_MAX,
        "a" * TOML_WORD_MAX + " = 1",
        "".join(f"a{number}=1\n" for number in range(TOML_KEYS_MAX)),
        "a = '" + "x" * (TOML_MAX - 6) + "'",
        "a = '" + "." * 100 + "' # " + "." * 100 + "[" * 100,
        'a = "' + "[" * 100 + "{" * 100 + "=" * (TOML_KEYS_MAX + 1) + '"',
        "a = '''" + "[\n" * 20_000 + "'''",
        "a = [" + "1, " * 20_000 + "]",
    ],
    ids=range(9),
)
def test_documents_at_the_limits_are_read(text: str) -> None:
    """The limits are exact, and strings and comments do not count."""
    assert toml.loads(text, thing="document") == tomllib.loads(text)


def test_depth_is_bounded_however_it_is_written() -> None:
    """A header, a dotted key and inline tables add up; each alone is within its cap."""
    dots = ".".join("a" * TOML_DOTS_MAX)
    assert toml.loads(
        f"[{dots}]\n{'.'.join('b' * (TOML_DEPTH_MAX - TOML_DOTS_MAX))} = 1", thing="document"
    )
    with pytest.raises(LimitError, match="levels deep"):
        toml.loads(f"[{dots}]\n{dots} = {{{dots} = 1}}", thing="document")


@pytest.mark.parametrize(
    "number", ["9223372036854775808", "-9223372036854775809", "0xffffffffffffffff", "1" + "0" * 400]
)
def test_an_integer_beyond_64_bits_is_refused(number: str) -> None:
    """TOML integers are 64-bit, as are those of the formats that later carry the value."""
    with pytest.raises(FormatError, match="64 bits"):
        toml.loads(f"a = [{{b = {number}}}]", thing="document")


def test_a_date_that_does_not_exist_is_refused() -> None:
    with raises_error("format", thing="document"):
        toml.loads("a = 2023-02-30", thing="document")


def test_a_file_is_read_up_to_the_limit_only(tmp_path: Path) -> None:
    """Memory use depends on the size limit, not on the size of the file."""
    path = tmp_path / "user.toml"
    path.write_text("port = 1\n")
    assert toml.load(path) == {"port": 1}
    with path.open("wb") as file:
        file.truncate(50 * 1024 * 1024)
    tracemalloc.start()
    try:
        with raises_error("limit", thing=str(path)):
            toml.load(path)
        assert tracemalloc.get_traced_memory()[1] < 4 * TOML_MAX
    finally:
        tracemalloc.stop()
    with pytest.raises(NotFoundError):
        toml.load(tmp_path / "missing.toml")


@pytest.mark.parametrize("value", [None, object(), {1: 2}, b"bytes"])
def test_unrepresentable_value_is_refused(value: object) -> None:
    with pytest.raises(FormatError, match="cannot be written"):
        toml.dumps({"a": {"b": value}})


def test_values_of_every_type_are_read() -> None:
    parsed = toml.loads(
        's="x"\ni=1\nf=1.5\nb=true\nd=1979-05-27\nt=07:32:00\nz=1979-05-27T07:32:00Z\na=[1,[2]]\n[t2]\nk={v=1}',
        thing="d",
    )
    assert parsed == {
        "s": "x",
        "i": 1,
        "f": 1.5,
        "b": True,
        "d": date(1979, 5, 27),
        "t": time(7, 32),
        "z": datetime(1979, 5, 27, 7, 32, tzinfo=UTC),
        "a": [1, [2]],
        "t2": {"k": {"v": 1}},
    }
