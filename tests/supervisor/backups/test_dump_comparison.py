"""Tests of verifying a restored database by comparing its SQL dump with the backup's dump."""

from pathlib import Path

import pytest

from supervisor.backups.database_backups.dump_comparison import (
    find_differences,
    summarize_mariadb,
    summarize_postgresql,
)
from supervisor.backups.database_backups.postgresql import choose_trial_overrides, find_roles

POSTGRESQL_DUMP = b"""-- Name: app; Type: DATABASE PROPERTIES; Schema: -; Owner: app
ALTER DATABASE app SET search_path TO 'shop';
-- Name: orders; Type: TABLE; Schema: shop; Owner: app
CREATE TABLE shop.orders (id integer CHECK (id > 0));
-- Data for Name: orders; Type: TABLE DATA; Schema: shop; Owner: app
COPY shop.orders (id) FROM stdin;
41
42
\\.
-- Name: orders_id_seq; Type: SEQUENCE SET; Schema: shop; Owner: app
SELECT pg_catalog.setval('shop.orders_id_seq', 7, true);
-- Name: by_id; Type: INDEX; Schema: shop; Owner: app
"""
MARIADB_DUMP = (
    b"USE `app`;\nCREATE TABLE `notes` (\n);\nINSERT INTO `notes` VALUES\n(1,'a'),\n(2,'b');\n"
    b"CREATE TABLE `empty` (\n);\n"
)


@pytest.mark.parametrize(
    ("summarize", "dump", "old", "new", "differences"),
    [
        # The order of rows and the formatting of a definition do not matter.
        (summarize_postgresql, POSTGRESQL_DUMP, b"41\n42", b"42\n41", []),
        (summarize_postgresql, POSTGRESQL_DUMP, b"(id > 0)", b"((id > 0))", []),
        (
            summarize_postgresql,
            POSTGRESQL_DUMP,
            b"42\n",
            b"43\n",
            ["table data shop.orders differs from the backup"],
        ),
        (
            summarize_postgresql,
            POSTGRESQL_DUMP,
            b"7, true",
            b"1, true",
            ["sequence set shop.orders_id_seq differs from the backup"],
        ),
        (
            summarize_postgresql,
            POSTGRESQL_DUMP,
            b"'shop';",
            b"'public';",
            ["database properties app differs from the backup"],
        ),
        (
            summarize_postgresql,
            POSTGRESQL_DUMP,
            b"-- Name: by_id",
            b"",
            ["index shop.by_id is missing"],
        ),
        (
            summarize_mariadb,
            MARIADB_DUMP,
            # The same rows are split across two INSERT statements.
            b"(1,'a'),\n",
            b"(1,'a');\nINSERT INTO `notes` VALUES\n",
            [],
        ),
        (
            summarize_mariadb,
            # The rows of a table with generated columns are counted but not compared.
            MARIADB_DUMP.replace(b"(\n);", b"(\n `n` int GENERATED ALWAYS AS (1)\n);", 1),
            b"'b'",
            b"'c'",
            [],
        ),
        (
            summarize_mariadb,
            MARIADB_DUMP,
            b"'b'",
            b"'c'",
            ["table app.notes differs from the backup"],
        ),
        (
            summarize_mariadb,
            MARIADB_DUMP,
            b"CREATE TABLE `empty`",
            b"",
            ["table app.empty is missing"],
        ),
    ],
)
def test_only_meaningful_dump_differences_are_reported(
    summarize, dump: bytes, old: bytes, new: bytes, differences: list[str]
) -> None:
    """The restored dump is simulated by replacing `old` with `new` in the saved dump."""
    assert old in dump
    # Only the PostgreSQL function takes a dictionary in which it records column orders.
    arguments = [{}] if summarize is summarize_postgresql else []
    saved, restored = (
        summarize(text.splitlines(keepends=True), *arguments)
        for text in (dump, dump.replace(old, new))
    )
    assert find_differences(saved, restored) == differences


@pytest.mark.parametrize(("row", "is_equal"), [(b"1\t7\ta", True), (b"1\ta\t7", False)])
def test_rows_are_compared_by_column_name(row: bytes, is_equal: bool) -> None:
    """The restored dump swaps the last two columns, so its values must be swapped too."""
    template = (
        b"-- Data for Name: log (in); Type: TABLE DATA; Schema: public; Owner: app\n"
        b'COPY public."log (in)" (%s) FROM stdin;\n%s\n\\.\n'
    )
    dumps = template % (b'id, "a, ""b""", n', b"1\ta\t7"), template % (b'id, n, "a, ""b"""', row)
    column_orders = {}
    saved, restored = (summarize_postgresql(text.splitlines(True), column_orders) for text in dumps)
    assert (saved == restored) is is_equal


@pytest.mark.parametrize(
    ("path", "overrides"),
    [
        # A file in the data directory is read from the restored copy of that directory.
        ("/svc/db/data/pgdata/tls.crt", ["ssl_cert_file=tls.crt"]),
        # Other files of the service cannot be used until the restored server is live.
        ("/svc/db/files/tls.crt", ["ssl=off"]),
        ("/etc/ssl/tls.crt", []),
        ("tls.crt", []),
    ],
)
def test_trial_restore_does_not_use_tls_files_of_live_server(path, overrides) -> None:
    settings = f"ssl = 'on'\nssl_cert_file = '{path}'\n"
    assert choose_trial_overrides(settings, Path("/svc/db"), has_live_server=False) == overrides


def test_roles_referenced_by_dump_are_found() -> None:
    statements = [
        "ALTER TABLE shop.orders OWNER TO app;",
        'GRANT SELECT ON TABLE shop.orders TO "Ann ""B""" WITH GRANT OPTION;',
        "GRANT USAGE ON SCHEMA shop TO PUBLIC;",
        "CREATE POLICY paid ON shop.orders TO reports, audit USING (true);",
        (
            "ALTER DEFAULT PRIVILEGES FOR ROLE migrator IN SCHEMA shop GRANT SELECT ON TABLES TO "
            "reports;"
        ),
        "ALTER ROLE batch IN DATABASE app SET work_mem TO '2MB';",
        "COMMENT ON TABLE shop.orders IS 'belongs TO marketing';",
    ]
    assert find_roles(statements) == {"app", '"Ann ""B"""', "reports", "audit", "migrator", "batch"}
