"""Tests for decoding user-written text files and normalizing their line endings.

An error's `next` is its suggested next step.
"""

from __future__ import annotations

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.toml import loads
from steadlib.errors import FormatError
from steadlib.text import decode_text, normalize_newlines

TEXT = 'name = "Jörg"\nport = 8080\n'


@pytest.mark.parametrize(
    "data",
    [TEXT, TEXT.encode(), "\ufeff" + TEXT, TEXT.encode("utf-8-sig")],
    ids=["str", "bytes", "str bom", "bom"],
)
def test_a_byte_order_mark_is_dropped(data: bytes | str) -> None:
    """Windows editors write one; it means nothing in UTF-8."""
    assert decode_text(data, subject="user.toml") == TEXT


def test_decoding_preserves_line_endings() -> None:
    """Each file format decides how to treat CRLF."""
    assert decode_text(b"a\r\nb\rc\n", subject="file") == "a\r\nb\rc\n"


@pytest.mark.parametrize(
    ("data", "cause", "advice"),
    [
        (TEXT.encode("utf-16"), "is UTF-16, not UTF-8", "iconv -f UTF-16 -t UTF-8"),
        (
            b"\xfe\xff" + TEXT.encode("utf-16-be"),
            "is UTF-16, not UTF-8",
            "iconv -f UTF-16 -t UTF-8",
        ),
        (TEXT.encode("utf-16-le"), "is UTF-16LE, not UTF-8", "iconv -f UTF-16LE"),
        (TEXT.encode("utf-16-be"), "is UTF-16BE, not UTF-8", "iconv -f UTF-16BE"),
        (TEXT.encode("utf-32"), "is UTF-32, not UTF-8", "iconv -f UTF-32"),
        (
            TEXT.encode("latin-1"),
            "line 1, column 10: is not UTF-8, but probably Latin-1",
            "iconv -f LATIN1",
        ),
        (
            b"a = 1\n" + TEXT.encode() + b"b = '\xe4'",
            "line 4, column 6: is not UTF-8: byte 0xe4",
            "replace the character",
        ),
        (b"\x7fELF\x02\x01\xff", "this is a binary file", ""),
    ],
)
def test_other_encoding_is_rejected_with_conversion_advice(
    data: bytes, cause: str, advice: str
) -> None:
    """Decoding by guesswork could silently change a value."""
    with pytest.raises(FormatError) as caught:
        decode_text(data, subject="user.toml")
    assert cause in caught.value.cause
    assert advice in caught.value.next


@pytest.mark.parametrize("encoding", ["ISO-8859-1", "iso-8859-15", "windows-1252"])
def test_xml_is_decoded_with_its_declared_encoding(encoding: str) -> None:
    """Many pom.xml files declare one, and their tools would misread a converted file."""
    text = f"<?xml version='1.0' encoding='{encoding}'?>\n<name>Jörg</name>\n"
    assert decode_text(text.encode(encoding), subject="pom.xml") == text
    assert decode_text(text.encode(), subject="pom.xml") == text


def test_xml_that_contradicts_its_declaration_is_rejected() -> None:
    with pytest.raises(FormatError, match="is not UTF-8"):
        decode_text(
            "<?xml version='1.0' encoding='UTF-8'?>\n<name>Jörg</name>\n".encode("latin-1"),
            subject="pom.xml",
        )


@given(st.text(st.characters(exclude_characters="\0\ufeff", exclude_categories=["Cs"])))
def test_utf8_round_trips(text: str) -> None:
    assert decode_text(text.encode(), subject="file") == text


@given(st.binary(max_size=100))
def test_arbitrary_bytes_decode_or_raise_format_error(data: bytes) -> None:
    with suppress(FormatError):
        decode_text(data, subject="file")


@pytest.mark.parametrize("text", ["a = 1\r\nb = 2\r\n", "a = 1\rb = 2\r", "a = 1\nb = 2\n"])
def test_crlf_and_cr_are_normalized_to_lf(text: str) -> None:
    assert normalize_newlines(text) == "a = 1\nb = 2\n"
    assert normalize_newlines(text.encode()) == b"a = 1\nb = 2\n"
    assert loads(text, thing="it") == {"a": 1, "b": 2}


def test_carriage_return_inside_a_line_is_preserved() -> None:
    """In text with LF line endings, a lone CR is content, as in the output of a progress bar."""
    assert normalize_newlines("10 %\r20 %\n") == "10 %\r20 %\n"
