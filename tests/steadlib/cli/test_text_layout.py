"""Tests for text wrapping, table layout and the sanitizing of program output."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.cli.text_layout import (
    SafeOutputDecoder,
    display_width,
    format_cell,
    format_table,
    wrap,
)


@given(
    st.lists(st.sampled_from(["a", "bü", "日本", "word", "a-longer-one"]), min_size=1, max_size=30),
    st.integers(10, 60),
)
def test_lines_are_broken_between_words_only(words: list[str], width: int) -> None:
    """No word is lost, and only an overlong word may exceed the width."""
    lines = wrap(" ".join(words), width, indent="  ", hang="    ")
    assert " ".join(line.strip() for line in lines).split() == words
    assert all(
        # A word is overlong if it does not fit after the four-column hanging indent.
        display_width(line) <= width or max(map(display_width, line.split())) + 4 > width
        for line in lines
    )
    assert all(line.startswith("    ") for line in lines[1:])


@pytest.mark.parametrize("width", [20, 40, 60, 80, 200])
def test_table_never_splits_words(width: int) -> None:
    """A split package name cannot be copied. Columns that do not fit move below the row instead."""
    rows = [
        {
            "service": "guestbook",
            "release": "me/guestbook/1.0.0/20261123094008",
            "exit_code": "77",
            "because": "it is not ready " * 9,
        },
        {
            "service": "redis",
            "release": "me/redis/7.0.15/20261123094008",
            "exit_code": "-",
            "because": "日本",
        },
    ]
    lines = format_table(rows, ["service", "release", "exit_code", "because"], width)
    for row in rows:
        for word in " ".join(row.values()).split():
            assert any(word in line.split() for line in lines), word
    assert lines[0].split()[0] == "service"
    assert ("release" in lines[0]) == (width >= 60), "a wide column moves below the row"
    assert lines[1].index("77") == lines[0].index("exit code"), "aligned"
    assert all(display_width(line) <= width or len(line.split()) == 1 for line in lines)


def test_headers_and_labels_are_styled_but_values_are_not() -> None:
    """Styling does not count toward the width."""
    rows = [{"name": "web", "because": "one two three four"}]
    lines = format_table(
        rows,
        ["name", "because"],
        width=20,
        style_header=str.upper,
        style_label=lambda word: f"<{word}>",
    )
    # At this width, the second column moves below the row and gets a label.
    assert lines == ["NAME", "web", "    <because> one two", "      three four"]


@given(st.lists(st.integers(1, 12), max_size=20))
def test_decoder_output_is_independent_of_chunk_boundaries(sizes: list[int]) -> None:
    """A chunk may end inside a character, a color code or a CRLF."""
    data = "grün \x1b[1;31mrot\x1b[0m 日本 \x1b[2J\r\nnext\x1b\x1b[0m\n".encode() + b"\xff\n"
    decoder, output, offset = SafeOutputDecoder(), "", 0
    for size in [*sizes, len(data)]:
        output += decoder.feed(data[offset : offset + size])
        offset += size
    # Color codes are removed. Other escape sequences and invalid bytes are escaped.
    assert output == "grün rot 日本 \\x1b[2J\nnext\\x1b\n\\xff\n"


def test_timestamp_cell_is_formatted_to_the_second_in_utc() -> None:
    timestamp = "2026-12-21T02:26:40.123456"
    assert format_cell("created_at", timestamp) == "2026-12-21T02:26:40Z"
    assert format_cell("created_at", None) == "-"
    # The column name, not the value, determines whether a cell is a timestamp.
    assert format_cell("because", timestamp) == timestamp


def test_text_continues_on_the_same_line_after_an_overlong_path() -> None:
    """The terminal wraps the path itself, so the path can still be copied."""
    path = f'"/{"x" * 50}.py",'
    assert wrap(f"File {path} line 3, in main", width=40, hang="  ") == [
        "File",
        f"  {path} line 3, in main",
    ]
