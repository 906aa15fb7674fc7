"""Summarize SQL dumps so that a restored server can be compared with its backup.

A summary has one entry per database object and does not depend on the order of rows. Definitions
are not compared, because a server may print a definition differently after parsing it again.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterable, Mapping
from typing import Final

Summary = dict[str, list[int]]  # A mapping from each object's name to its line count and checksum.
ColumnOrders = dict[bytes, list[bytes]]  # The column names of each table.
# For example, `COPY shop.orders (id, "Total, net") FROM stdin;`.
POSTGRESQL_COPY: Final = re.compile(rb'COPY (?P<table>(?:"[^"]*"|[^ "])+) \((?P<columns>.*)\) FROM')
POSTGRESQL_COLUMN: Final = re.compile(rb'(?:"[^"]*")+|[^, ]+')
# The comment before each object, such as `-- Name: users; Type: TABLE; Schema: public; Owner: app`.
POSTGRESQL_ENTRY: Final = re.compile(
    rb"-- (?:Data for )?Name: (.*); Type: ([A-Z ]+); Schema: (.*); Owner: "
)
# The object types whose statements set values, and the prefixes of those statements.
POSTGRESQL_VALUE_TYPES: Final = (b"SEQUENCE SET", b"DATABASE PROPERTIES", b"BLOBS")
POSTGRESQL_VALUE_STATEMENTS: Final = (
    b"ALTER ",
    b"SELECT pg_catalog.setval",
    b"SELECT pg_catalog.lo",
)
# A statement that names a database or a table, such as INSERT INTO `users`.
MARIADB_STATEMENT: Final = re.compile(
    rb"(?P<verb>USE|CREATE TABLE|INSERT INTO|INSERT IGNORE INTO) `(?P<name>(?:[^`]|``)+)`"
)


def summarize_postgresql(lines: Iterable[bytes], column_orders: ColumnOrders) -> Summary:
    """Summarize the plain-text output of pg_dump or pg_restore.

    Loading a dump can reorder the columns of an inherited table. Pass the same `column_orders` for
    both dumps, so that the second is summarized in the order of the first.
    """
    summary: Summary = {}
    positions: list[int] = []
    object_type = b""
    count_and_checksum = [0, 0]
    is_copying = False  # Whether the line is a row of a COPY statement.
    for line in lines:
        if is_copying:
            is_copying = line != b"\\.\n"  # `\.` ends the rows.
            if is_copying:
                add_line(count_and_checksum, reorder_row(line, positions) if positions else line)
        elif header := POSTGRESQL_ENTRY.match(line):
            name, object_type, schema = header.groups()
            # An object that belongs to no schema has the schema `-`.
            qualified = name if schema == b"-" else schema + b"." + name
            # Large objects share one entry because each PostgreSQL version groups them differently.
            if object_type.startswith(b"BLOB") or name.startswith(b"LARGE OBJECT"):
                object_name = "large objects"
            else:
                object_name = (object_type.lower() + b" " + qualified).decode(errors="replace")
            count_and_checksum = summary.setdefault(object_name, [0, 0])
        elif object_type == b"TABLE DATA" and line.endswith(b" FROM stdin;\n"):
            is_copying = True
            positions = match_columns(line, column_orders)
        elif object_type in POSTGRESQL_VALUE_TYPES and line.startswith(POSTGRESQL_VALUE_STATEMENTS):
            add_line(count_and_checksum, line)
    return summary


def match_columns(statement: bytes, column_orders: ColumnOrders) -> list[int]:
    """Return where a COPY statement has its table's known columns, or [] if nothing has moved."""
    match = POSTGRESQL_COPY.match(statement)
    if match is None:
        return []
    columns = POSTGRESQL_COLUMN.findall(match["columns"])
    known = column_orders.setdefault(match["table"], columns)
    if known == columns or sorted(known) != sorted(columns):
        return []
    return [columns.index(column) for column in known]


def reorder_row(row: bytes, positions: list[int]) -> bytes:
    values = row.removesuffix(b"\n").split(b"\t")  # COPY escapes the tabs in values.
    return b"\t".join(values[position] for position in positions) + b"\n"


def summarize_mariadb(lines: Iterable[bytes]) -> Summary:
    """Summarize the output of mariadb-dump.

    Rows with generated columns are counted but not included in the checksum.
    """
    summary: Summary = {}
    database = ""
    count_and_checksum = [0, 0]
    is_inserting = False
    has_generated_columns = False
    for line in lines:
        if not is_inserting and (statement := MARIADB_STATEMENT.match(line)):
            name = statement["name"].decode(errors="replace")
            if statement["verb"] == b"USE":
                database = name
                object_name = f"database {name}"
            else:
                object_name = f"table {database}.{name}"
            count_and_checksum = summary.setdefault(object_name, [0, 0])
            is_inserting = statement["verb"].startswith(b"INSERT")
            if not is_inserting:  # A new table or database begins.
                has_generated_columns = False
            # Keep only the row that may follow VALUES on the same line.
            line = line[statement.end() :].partition(b" VALUES")[2].lstrip()
        if is_inserting and line:
            add_line(count_and_checksum, b"" if has_generated_columns else line.rstrip(b",;\n"))
            is_inserting = not line.endswith(b";\n")
        elif b" GENERATED ALWAYS " in line:
            has_generated_columns = True
    return summary


def add_line(count_and_checksum: list[int], line: bytes) -> None:
    """Add a line to an entry's line count and order-independent checksum."""
    count_and_checksum[0] += 1
    count_and_checksum[1] += zlib.crc32(line)


def find_differences(
    saved: Mapping[str, list[int]], restored: Mapping[str, list[int]]
) -> list[str]:
    """Describe the objects in a backup that are missing or different on the restored server."""
    return [
        f"{name} differs from the backup" if name in restored else f"{name} is missing"
        for name, count_and_checksum in saved.items()
        if restored.get(name) != count_and_checksum
    ]
