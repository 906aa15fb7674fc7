"""Tests of how a backup copies SQLite databases.

A damaged file is an error if it is the application's database or a known database (one that was
intact in an earlier backup). Any other damaged file, such as a user's upload, is only a warning.
"""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from steadlib.linux.account import get_current_account
from supervisor.backups.database_backups.sqlite import (
    CopyResults,
    copy_databases,
    is_application_database,
    restore_copies,
)
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.programs import ProgramRunner


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    (tmp_path / "data").mkdir()
    with closing(sqlite3.connect(tmp_path / "data/whole.db")) as database:
        database.executescript("CREATE TABLE t AS SELECT zeroblob(100000)")
    return tmp_path / "data"


def back_up(data_dir: Path, *known: str) -> CopyResults:
    runner = ProgramRunner(
        service="shop",
        account=get_current_account(),
        directory=data_dir.parent,
        guard=DiskGuard(data_dir),
    )
    return copy_databases(runner, data_dir, data_dir.with_name("copies"), known_databases=known)


def test_truncated_file_is_an_error_only_if_it_is_a_known_database(
    data_dir: Path,
) -> None:
    (data_dir / "cut.bin").write_bytes(truncated := (data_dir / "whole.db").read_bytes()[:8192])
    first = back_up(data_dir)
    assert [*first.digests] == ["whole.db"]  # Only intact databases get a checksum.
    assert len(first.warnings) == 1
    assert first.errors == {}
    assert [*back_up(data_dir, "cut.bin").errors] == ["cut.bin"]
    assert (data_dir / "cut.bin").read_bytes() == truncated


@pytest.mark.parametrize(
    ("name", "known", "expected"),
    [
        ("app.db", [], True),
        ("var/app.db", None, True),
        ("uploads/a.db", [], False),
        ("a.bin", None, False),
    ],
)
def test_application_database_is_recognized_by_path_in_first_backup(
    name: str, known: list[str] | None, expected: bool
) -> None:
    """A file needs a database extension to count.

    If there is a list of known databases (`known` is not None), an unlisted file must also be at
    the top level of the data directory.
    """
    assert is_application_database(name, known) is expected


def test_a_file_that_was_never_intact_does_not_become_a_known_database() -> None:
    results = CopyResults(digests={"a.db": "0"}, errors={"b.db": "", "uploads/c.db": ""})
    assert results.list_known(previously_known=["b.db", "deleted.db"]) == ["a.db", "b.db"]


def test_idle_database_is_copied_byte_for_byte(data_dir: Path) -> None:
    back_up(data_dir)
    assert (data_dir.with_name("copies") / "whole.db").read_bytes() == (
        data_dir / "whole.db"
    ).read_bytes()


def test_copy_includes_only_committed_wal_transactions(data_dir: Path) -> None:
    with closing(sqlite3.connect(data_dir / "live.db")) as live:
        live.executescript(
            "PRAGMA journal_mode=WAL; CREATE TABLE t (n); INSERT INTO t VALUES (1); BEGIN; "
            "INSERT INTO t VALUES (2);"
        )
        digests = back_up(data_dir).digests
    # `restore_copies` returns the checksum mismatches.
    assert restore_copies(data_dir.with_name("copies"), data_dir, digests) == []
    with closing(sqlite3.connect(data_dir / "live.db")) as restored:
        assert restored.execute("SELECT n FROM t").fetchall() == [(1,)]
    assert restore_copies(data_dir.with_name("copies"), data_dir, {"live.db": "0" * 64}) == [
        "'live.db' differs from the backup"
    ]


@pytest.mark.parametrize(
    "destroy", [lambda content: bytes(4096) + content[4096:], lambda content: content[:9000]]
)
def test_corrupted_known_database_is_an_error(data_dir: Path, destroy) -> None:
    (data_dir / "whole.db").write_bytes(destroy((data_dir / "whole.db").read_bytes()))
    assert [*back_up(data_dir, "whole.db", "deleted.db").errors] == ["whole.db"]


@pytest.mark.parametrize(
    ("name", "content", "is_error"),
    [
        ("uploads/import", b"name,price\n", False),
        ("files/import", b"a" * 512, False),
        ("uploads/theirs.db", bytes(1024), False),
        ("var/app.db", b"destroyed\n", True),
        ("var/state", bytes(4096), True),
    ],
    ids=range(5),
)
def test_overwritten_upload_is_a_warning_but_overwritten_database_is_an_error(
    data_dir: Path, name: str, content: bytes, is_error: bool
) -> None:
    (data_dir / "whole.db").unlink()
    (data_dir / name).parent.mkdir()
    (data_dir / name).write_bytes(content)
    results = back_up(data_dir, name)
    assert [*results.errors] == results.list_known([name]) == ([name] if is_error else [])
    assert len(results.warnings) == (0 if is_error else 1)
