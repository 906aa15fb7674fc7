"""Tests of the filter that adapts a PostgreSQL dump for import.

The filter removes ownership and privilege statements, and must never change the data.
"""

import io
import itertools

import pytest

from stead.hosts.database.sql_script import adapt
from steadlib.errors import FormatError

TABLE = "CREATE TABLE t (a text);\n"


def convert(text):
    return b"".join(adapt(io.BytesIO(text.encode()), extensions={}, omitted=set())).decode()


@pytest.mark.parametrize(
    "statement",
    [
        'ALTER TABLE public.t OWNER TO "rds; admin";',
        "ALTER LARGE OBJECT 1 OWNER TO u1;",
        "grant all\n  on t to u1;",
        "ALTER DEFAULT PRIVILEGES FOR ROLE u1 GRANT ALL ON TABLES TO u2;",
        "SET SESSION AUTHORIZATION 'u1';",
        "SET transaction_timeout = 0;",
        "/* it's live */ DROP DATABASE app;",
        "ALTER ROLE app PASSWORD 'other';",
        "COMMENT ON EXTENSION vector IS 'a;\nb';",
        "\\unrestrict abc",
    ],
)
def test_server_specific_statement_is_removed(statement):
    assert convert(f"{TABLE}-- Name: it's; Type: ACL\n{statement}\n{TABLE}") == TABLE * 2


@pytest.mark.parametrize(
    "statement",
    [
        "COPY t (a) FROM stdin;\nGRANT ALL ON t TO u1;\nit's\n\\N\n-- a\n\\.",
        "INSERT INTO t VALUES ('it''s;\nGRANT ALL ON t TO u1;\n-- a\\');",
        "INSERT INTO t VALUES (E'a''\\';\nGRANT ALL ON t TO u1;');",
        "CREATE FUNCTION a$b$() RETURNS void AS $_$ $$;\nGRANT ALL ON t TO u1;\n$_$ LANGUAGE sql;",
        "ALTER TABLE t ALTER a SET DEFAULT ' OWNER TO x';",
    ],
)
def test_data_that_looks_like_a_statement_is_kept(statement):
    text = f"{TABLE}{statement}\n"
    assert convert(f"{text}GRANT ALL ON t TO u1;") == text


def test_create_database_connect_and_drop_statements_are_removed():
    assert convert(f"CREATE DATABASE app;\n\\connect app\nDROP TABLE t;\n{TABLE}") == TABLE


def test_extension_schema_is_taken_from_dump():
    extensions = {"vector": "public"}
    lines = io.BytesIO(f"CREATE EXTENSION vector WITH SCHEMA e;\n{TABLE}".encode())
    assert list(adapt(lines, extensions, omitted=set())) == [TABLE.encode()]
    assert extensions == {"vector": "e"}


@pytest.mark.parametrize(
    "text", ["<html>", f"{TABLE}\\connect other\n{TABLE}", f"{TABLE}\\i more.sql\n"]
)
def test_unsupported_input_is_rejected(text):
    with pytest.raises(FormatError):
        convert(text)


def test_truncated_dump_is_rejected():
    header = "-- PostgreSQL database dump"
    text = f"{header}\n{TABLE}COPY t FROM stdin;\n1\n\\.\n{header} complete"
    assert convert(text)
    for length in range(len(text)):
        with pytest.raises(FormatError):
            convert(text[:length])


def test_rows_are_streamed():
    lines = iter([TABLE.encode(), b"COPY t FROM stdin;\n", *[b"1\n"] * 100])
    list(itertools.islice(adapt(lines, extensions={}, omitted=set()), 3))
    # The three output lines have consumed the two statements and only one of the 100 rows.
    assert len(list(lines)) == 99
