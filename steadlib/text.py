"""Decode text files such as keys, TOML, peer lists, plans, hooks, schemas and tokens.

Text must be UTF-8, except for XML that declares its encoding. A byte order mark (BOM) is removed.
For any other encoding, the error suggests a command that converts the file. Only
`normalize_newlines` changes line endings.
"""

from __future__ import annotations

import codecs
import re
import shlex
from typing import AnyStr, Final

from steadlib.errors import FormatError, LimitError
from steadlib.limits import SECRET_MAX

BYTE_ORDER_MARK: Final = "\ufeff"
# UTF-32 comes first, because its BOM starts with the UTF-16 BOM.
_ENCODING_BY_BOM: Final = (
    (codecs.BOM_UTF32_LE, "UTF-32"),
    (codecs.BOM_UTF32_BE, "UTF-32"),
    (codecs.BOM_UTF16_LE, "UTF-16"),
    (codecs.BOM_UTF16_BE, "UTF-16"),
)
LOOKALIKES: Final = {  # Each character has a description and advice.
    "\u00a0": (
        "a non-breaking space, which is common in text copied from a web page",
        "replace it with a regular space",
    ),
    **dict.fromkeys("\u201c\u201d\u201e", ("a typographic quotation mark", 'replace it with "')),
    **dict.fromkeys("\u2018\u2019\u201a", ("a typographic quotation mark", "replace it with '")),
    **dict.fromkeys("\u200b\u2060\ufeff", ("an invisible character", "delete it")),
}
# Matches an XML declaration with an ISO 8859 or Windows encoding, and captures the encoding. An
# example is `<?xml version="1.0" encoding="iso-8859-1"`.
_XML_DECLARATION: Final = (
    rb"""<\?xml\s[^>]*?encoding\s*=\s*["'](iso-8859-(?:1[0134-6]?|[2-9])|windows-125[0-8])["']"""
)
_TEXT_CONTROLS: Final = frozenset(b"\t\n\f\r\x1b")
_SAMPLE_SIZE: Final = 4096  # The number of bytes inspected to detect UTF-16 without a BOM.


def decode_text(data: bytes | str, *, subject: str, file: str = "FILE") -> str:
    """Decode UTF-8 text and remove its byte order mark.

    Raise FormatError if the data is not UTF-8. For an invalid byte, the error's data has the `line`
    and `column`. `file` is the path to use in the suggested conversion command.
    """
    if isinstance(data, str):
        return data.removeprefix(BYTE_ORDER_MARK)
    if encoding := _detect_wide_encoding(data):
        raise FormatError(
            subject,
            f"is {encoding}, not UTF-8",
            next=_suggest_conversion(encoding, file),
            encoding=encoding,
        )
    try:
        return data.decode().removeprefix(BYTE_ORDER_MARK)
    except UnicodeDecodeError as error:
        if declared := re.match(_XML_DECLARATION, data, re.IGNORECASE):
            return data.decode(declared[1].decode(), "replace")
        line = data.count(b"\n", 0, error.start) + 1
        column = error.start - data.rfind(b"\n", 0, error.start)
        location = f"line {line}, column {column}: "
        if _is_binary(data):
            raise FormatError(
                subject,
                f"{location}is not UTF-8: this is a binary file",
                line=line,
                column=column,
                binary=True,
            ) from None
        # The rest of the file is UTF-8, so only this character is invalid.
        if _has_non_ascii(data):
            cause = f"is not UTF-8: byte 0x{data[error.start]:02x}"
            advice = "replace the character at this position"
        else:
            cause = "is not UTF-8, but probably Latin-1 or Windows-1252"
            advice = _suggest_conversion("LATIN1", file)
        raise FormatError(
            subject, f"{location}{cause}", next=advice, line=line, column=column
        ) from None


def decode_secret_line(data: bytes, subject: str) -> str:
    """Decode a secret and remove its final line ending.

    Error messages never contain any part of the secret.
    """
    text = _decode_secret(data, subject).removesuffix("\n").removesuffix("\r")
    if not text:
        raise FormatError(subject, "is empty")
    return text


def decode_secret_input(data: bytes, subject: str) -> str:
    """Return the value that a user enters from a file, a pipe or a prompt.

    A single line loses its final newline, which `echo` and editors add. A multi-line value keeps
    it, because formats such as OpenSSH private keys require it.
    """
    text = decode_secret_line(data, subject)
    return _decode_secret(data, subject) if "\n" in text or "\r" in text else text


def _decode_secret(data: bytes, subject: str) -> str:
    if len(data) > SECRET_MAX:
        raise LimitError(subject, f"is larger than {SECRET_MAX} bytes")
    try:
        return decode_text(data, subject=subject)
    except FormatError as error:
        # Discard the original cause, because it reveals a character.
        raise FormatError(subject, "is not UTF-8 text", next=error.next) from None


def normalize_newlines[AnyStr: (bytes, str)](text: AnyStr) -> AnyStr:
    """Convert Windows line endings to LF. If the text has no LF at all, also convert lone CRs."""
    if isinstance(text, bytes):
        text = text.replace(b"\r\n", b"\n")
        return text if b"\n" in text else text.replace(b"\r", b"\n")
    text = text.replace("\r\n", "\n")
    return text if "\n" in text else text.replace("\r", "\n")


def describe_lookalike(character: str) -> str:
    """Explain a lookalike character that editors or web pages insert, or return ""."""
    return ": ".join(LOOKALIKES.get(character, ()))


def _suggest_conversion(encoding: str, file: str) -> str:
    name = shlex.quote(file)
    return (
        f"convert it to UTF-8 in your editor, or run: iconv -f {encoding} -t UTF-8 {name} > "
        f"new.txt && mv new.txt {name}"
    )


def _detect_wide_encoding(data: bytes) -> str:
    """Return the encoding's name if the data is UTF-16 or UTF-32, or else "".

    Without a BOM, Latin text in UTF-16 is recognized by NUL bytes at the even or the odd positions.
    """
    for mark, encoding in _ENCODING_BY_BOM:
        if data.startswith(mark):
            return encoding
    sample = data[:_SAMPLE_SIZE]
    for high_byte_index, encoding in ((0, "UTF-16BE"), (1, "UTF-16LE")):
        high_bytes = sample[high_byte_index::2]
        low_bytes = sample[1 - high_byte_index :: 2]
        are_mostly_nul = high_bytes.count(0) * 2 > len(high_bytes)
        if len(sample) >= 4 and are_mostly_nul and 0 not in low_bytes:
            return encoding
    return ""


def _is_binary(data: bytes) -> bool:
    return any(byte < 0x20 and byte not in _TEXT_CONTROLS for byte in data[:_SAMPLE_SIZE])


def _has_non_ascii(data: bytes) -> bool:
    """Return whether the data contains a valid non-ASCII UTF-8 character."""
    return any(character > "\x7f" for character in data.decode(errors="ignore"))
