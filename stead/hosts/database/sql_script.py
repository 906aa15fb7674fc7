"""Adapt the SQL of another server's dump, so that it loads into the application's database.

The result runs as the application's account, which thus owns every object. Only one statement or
row is held in memory.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from steadlib.errors import FormatError

TOKEN: Final = re.compile(
    rb"""--|/\*|[;"'\\]|(?<![\w$\x80-\xff])(?:[eE]'|\$(?:[A-Za-z_\x80-\xff][\w\x80-\xff]*)?\$)"""
)
ESCAPED_STRING_END: Final = re.compile(rb"(?:[^'\\]++|\\.|'')*+'", re.DOTALL)
NAME: Final = rb'(?:(?:"[^"]*")+|[^\s";\']+)'
FLAGS: Final = re.IGNORECASE | re.DOTALL
COPY: Final = re.compile(rb"""COPY\s+(?!\()(?:"[^"]*"|[^"'$])+\sFROM\s+stdin\b""", FLAGS)
# The statements that are omitted, by what the user is told about them.
OMITTED: Final = {
    "owners and privileges": re.compile(
        rb"GRANT\s|REVOKE\s|ALTER DEFAULT PRIV|(?:RE)?SET (?:SESSION AUTHORIZATION|ROLE)\b"
        rb"|(?:CREATE|ALTER|DROP|COMMENT ON) (?:ROLE|USER(?! MAPPING))\s"
        rb"|ALTER\s.*\sOWNER TO " + NAME + rb";\Z",
        FLAGS,
    ),
    "database settings": re.compile(rb"(?:CREATE|ALTER|DROP|COMMENT ON)\s+DATABASE\s", FLAGS),
    "event triggers": re.compile(rb"(?:CREATE|ALTER|COMMENT ON) EVENT TRIGGER\s", FLAGS),
    "publications and subscriptions": re.compile(
        rb"(?:CREATE|ALTER|COMMENT ON) (?:PUBLICATION|SUBSCRIPTION)\s", FLAGS
    ),
}
# These have no effect on the data, but fail in a new database or on an older server.
NEEDLESS: Final = re.compile(
    rb"SET (?:transaction_timeout|default_tablespace)\b|COMMENT ON EXTENSION\s"
    rb'|(?:CREATE|COMMENT ON) SCHEMA "?public"?[ ;]|\\(?:un)?restrict\s|\\encoding\s',
    FLAGS,
)
EXTENSION: Final = re.compile(
    rb'CREATE\s+EXTENSION\s+(?:IF NOT EXISTS\s+)?"?(?P<name>[\w-]+)"?(?:\s+WITH)?'
    rb'(?:\s+SCHEMA\s+"?(?P<schema>[\w-]+)"?)?(?:\s+CASCADE)?\s*;',
    FLAGS,
)
CREATE_SCHEMA: Final = re.compile(rb"\ACREATE SCHEMA (?!IF NOT EXISTS)", FLAGS)
CONNECT: Final = re.compile(rb"\\c(?:onnect)?\s")
CLEANUP: Final = re.compile(rb"(?:DROP|ALTER)\s", FLAGS)
CREATE_OBJECT: Final = re.compile(rb"CREATE\s++(?!SCHEMA|COLLATION|EXTENSION)", FLAGS)
HEADER: Final = b"-- PostgreSQL database dump"
FOOTER: Final = b"-- PostgreSQL database dump complete"


def build_error(cause: str) -> FormatError:
    return FormatError("the dump", cause, next="dump the one database again with pg_dump")


def adapt(lines: Iterator[bytes], extensions: dict[str, str], omitted: set[str]) -> Iterator[bytes]:
    """Yield the script to run, and add the kinds of omitted statements to `omitted`.

    The schema of each extension is added to `extensions`, for the superuser to create them first.
    Raise FormatError if the dump is truncated, is empty, or has several databases.
    """
    has_objects = has_left = False
    for statement in split_statements(lines):
        if kinds := [kind for kind, pattern in OMITTED.items() if pattern.match(statement)]:
            omitted.add(kinds[0])
        elif CONNECT.match(statement):
            has_left = has_objects
        elif match := EXTENSION.fullmatch(statement):
            extensions[match["name"].decode()] = (match["schema"] or b"public").decode()
        elif NEEDLESS.match(statement) or (not has_objects and CLEANUP.match(statement)):
            continue
        elif statement.startswith(b"\\"):
            raise build_error("contains a psql command, or is not SQL")
        else:
            if CREATE_OBJECT.match(statement):
                if has_left:
                    raise build_error("contains several databases")
                has_objects = True
            # The schema of an extension exists already.
            yield from _render(CREATE_SCHEMA.sub(b"CREATE SCHEMA IF NOT EXISTS ", statement), lines)
    if not has_objects:
        raise build_error("creates no tables")


def _render(statement: bytes, lines: Iterator[bytes]) -> Iterator[bytes]:
    """Yield a statement, with the rows that follow it."""
    yield statement + b"\n"
    if COPY.match(statement):
        for row in lines:
            yield row
            if row in (b"\\.\n", b"\\.\r\n"):
                break
        else:
            raise build_error("is truncated")


def split_statements(lines: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the statements and psql commands without comments, and never read a line ahead."""
    statement, quote, awaits_footer = bytearray(), b"", False
    for line in lines:
        if not quote and line.startswith(HEADER):
            awaits_footer = not line.startswith(FOOTER)
        position = 0
        while position < len(line):
            if quote:
                end = _find_quote_end(line, position, quote)
                statement += b" " if quote == b"/*" else line[position:end]
                position, quote = (end, b"") if end else (len(line), quote)
                continue
            if (token := TOKEN.search(line, position)) is None:
                statement += line[position:]
                break
            statement += line[position : token.start()]
            position = token.end()
            if token[0] == b"--":
                statement += b"\n"
                break
            if token[0] == b"\\":
                yield line[token.start() :]
                break
            if token[0] == b";":
                yield bytes(statement).strip() + b";"
                statement.clear()
            else:
                quote = token[0]
                statement += b"" if quote == b"/*" else quote
    if quote or awaits_footer or statement.strip():
        raise build_error("is truncated, or is not SQL")


def _find_quote_end(line: bytes, position: int, quote: bytes) -> int | None:
    if quote in (b"e'", b"E'"):
        match = ESCAPED_STRING_END.match(line, position)
        return match.end() if match else None
    closing = b"*/" if quote == b"/*" else quote
    index = line.find(closing, position)
    return index + len(closing) if index >= 0 else None
