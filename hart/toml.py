"""Read TOML with `tomllib` under resource limits, and write it with `tomli_w`.

tomllib needs eight seconds and 1.5 GB for a 40 KB dotted key, and overflows the stack on 100 KB of
brackets. A linear-time scan therefore runs before parsing. It limits the document size, token
length, parts per dotted key, nesting and number of keys. The scan recognizes strings and comments
exactly as tomllib does up to the first syntax error, where tomllib stops.

After parsing, the nesting depth is checked again and integers must fit in 64 bits. Syntax errors
include the line and column.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NoReturn

import tomli_w

from steadlib.errors import FormatError, LimitError
from steadlib.files import translate_os_errors
from steadlib.limits import TOML_MAX
from steadlib.text import decode_text, describe_lookalike, normalize_newlines

TOML_DOTS_MAX: Final = 16  # Parts per dotted key. tomllib needs 1.5 GB for 20,000 parts.
# Bracket nesting depth. It is checked before parsing because tomllib is recursive.
TOML_NESTING_MAX: Final = 16
# Depth of the parsed document that merging, validation and rendering can handle.
TOML_DEPTH_MAX: Final = 30
# Number of keys and table headers. Each creates objects of about 100 bytes.
TOML_KEYS_MAX: Final = 10_000
# Length of a bare key, number or date. Python is slow to reject integers of over 4,300 digits.
TOML_WORD_MAX: Final = 512
# These patterns match the start of a comment or string, and the terminators and escapes of each
# kind.
_OPENER = re.compile(r"""#|\"\"\"|'''|["']""")
_MULTILINE_BASIC_END = re.compile(r"""(?s)\\.|\"{3,5}""")
_BASIC_END = re.compile(r"""\\[^\n]|["\n]""")
_LITERAL_END = re.compile(r"['\n]")
_MULTILINE_LITERAL_END = re.compile(r"'{3,5}")
_BRACKET = re.compile(r"[][{}]")
# The next two patterns match a key such as `a.b.c…` with too many parts, and a token with too many
# characters. They match only at the start of a key or token, so each is scanned once.
_OVERLONG_DOTTED_KEY = re.compile(rf"(?<![^][{{}}=,\n])(?:[^][{{}}=,\n.]*\.){{{TOML_DOTS_MAX}}}")
_OVERLONG_TOKEN = re.compile(rf"(?<![^][{{}}=,\s.])[^][{{}}=,\s.]{{{TOML_WORD_MAX + 1}}}")
_TABLE_HEADER = re.compile(r"(?m)^[ \t]*\[")
# A message from tomllib, such as "Invalid value (at line 3, column 7)".
_ERROR_LOCATION = re.compile(
    r"(?s)(?P<cause>.*) \(at (?:line (?P<line>[0-9]+), column (?P<column>[0-9]+)|end of document)\)"
)


def loads(
    text: str | bytes, *, thing: str, limit: int = TOML_MAX, keys_max: int = TOML_KEYS_MAX
) -> dict[str, Any]:
    """Parse a TOML document of at most `limit` bytes, with an optional byte order mark.

    `thing` names the document in error messages. A syntax error raises FormatError, with `line` and
    `column` in its data. Exceeding a limit raises LimitError.
    """
    if len(text) > limit:
        raise LimitError(thing, f"is larger than {limit} bytes")
    text = normalize_newlines(decode_text(text, subject=thing))
    _check_limits_before_parsing(text, thing, keys_max)
    try:
        data = tomllib.loads(text)
    except RecursionError:
        raise LimitError(thing, "is nested too deeply") from None
    except ValueError as error:
        # This is a TOMLDecodeError, or a value that Python cannot represent.
        _raise_syntax_error(str(error), text, thing)
    _check_parsed_document(data, thing)
    return data


def load(path: Path, *, limit: int = TOML_MAX) -> dict[str, Any]:
    """Parse a TOML file of at most `limit` bytes, without reading all of a larger file."""
    with translate_os_errors(path), path.open("rb") as file:
        data = file.read(limit + 1)
    return loads(data, thing=str(path), limit=limit)


def dumps(data: Mapping[str, Any]) -> str:
    """Serialize `data` as TOML deterministically.

    Raise FormatError for values that TOML cannot represent, such as None.
    """
    try:
        return tomli_w.dumps(data)
    except (TypeError, ValueError) as error:
        raise FormatError("data", f"cannot be written as TOML: {error}") from error


def _raise_syntax_error(message: str, text: str, subject: str) -> NoReturn:
    match = _ERROR_LOCATION.fullmatch(message)
    if match is None:
        raise FormatError(subject, message)
    if match["line"]:
        line, column = int(match["line"]), int(match["column"])
    else:  # The error is at the end of the document.
        line, column = text.count("\n") + 1, len(text) - text.rfind("\n")
    from hart.toml_hints import suggest_correction  # Most documents are valid.

    source_line = text.split("\n")[line - 1]
    # If the character only looks like valid syntax, as a typographic quote does, say so instead.
    lookalike = describe_lookalike(source_line[column - 1 : column])
    problem = lookalike or match["cause"]
    raise FormatError(
        subject,
        f"line {line}, column {column}: {problem}",
        next="" if lookalike else suggest_correction(source_line, problem),
        line=line,
        column=column,
        problem=problem,
    )


def _mask_strings_and_comments(text: str) -> Iterator[str]:
    """Yield the text in chunks, reducing each comment and string to a quote and its newlines."""
    position = 0
    while opener := _OPENER.search(text, position):
        yield text[position : opener.start()]
        position = _find_end(text, opener[0], opener.end())
        yield '"' + "\n" * text.count("\n", opener.start(), position)
    yield text[position:]


def _find_end(text: str, opener: str, start: int) -> int:
    """Return the end offset of the comment or string whose content begins at `start`."""
    if opener == "#":
        newline = text.find("\n", start)
        return newline if newline >= 0 else len(text)
    if opener == "'":
        literal_end = _LITERAL_END.search(text, start)
        if literal_end is None:
            return len(text)
        # An unterminated string ends before the newline.
        return literal_end.end() if literal_end[0] == "'" else literal_end.start()
    if opener == "'''":
        multiline_end = _MULTILINE_LITERAL_END.search(text, start)
        return multiline_end.end() if multiline_end else len(text)
    escape_or_end = _MULTILINE_BASIC_END if opener == '"""' else _BASIC_END
    for match in escape_or_end.finditer(text, start):
        if match[0] == "\n":
            return match.start()
        if not match[0].startswith("\\"):
            return match.end()
    return len(text)


def _check_limits_before_parsing(text: str, subject: str, keys_max: int) -> None:
    """Enforce the limits that protect tomllib, raising LimitError for the first violation."""
    # Masked strings and comments keep their newlines, so line numbers stay correct.
    masked = "".join(_mask_strings_and_comments(text))

    def refuse(position: int, cause: str) -> NoReturn:
        line = masked.count("\n", 0, position) + 1
        raise LimitError(subject, f"line {line}: {cause}", line=line, problem=cause)

    # Try cheap counts first. Most documents are too small to reach a limit, and compiling the
    # patterns takes longer than parsing such a document.
    if len(masked) > TOML_WORD_MAX and (word := _OVERLONG_TOKEN.search(masked)):
        refuse(word.start(), f"a token is longer than {TOML_WORD_MAX} characters")
    if masked.count(".") >= TOML_DOTS_MAX and (dotted := _OVERLONG_DOTTED_KEY.search(masked)):
        refuse(dotted.start(), f"a key has more than {TOML_DOTS_MAX} parts")
    depth = 0
    for bracket in _BRACKET.finditer(masked):
        depth = depth + 1 if bracket[0] in "[{" else max(0, depth - 1)
        if depth > TOML_NESTING_MAX:
            refuse(bracket.start(), f"brackets are nested more than {TOML_NESTING_MAX} levels deep")
    if len(masked) > keys_max and masked.count("=") + len(_TABLE_HEADER.findall(masked)) > keys_max:
        raise LimitError(subject, f"has more than {keys_max} keys")


def _check_parsed_document(data: dict[str, object], subject: str) -> None:
    """Check the depth and the integer range of a parsed document, without recursion."""
    level: list[Any] = [data]
    for _ in range(TOML_DEPTH_MAX + 1):
        if not level:
            return
        next_level: list[Any] = []
        for value in level:
            if isinstance(value, dict):
                next_level.extend(value.values())
            elif isinstance(value, list):
                next_level.extend(value)
            elif isinstance(value, int) and not -(2**63) <= value < 2**63:
                raise FormatError(subject, "has an integer that does not fit in 64 bits")
        level = next_level
    if level:
        raise LimitError(subject, f"is nested more than {TOML_DEPTH_MAX} levels deep")
