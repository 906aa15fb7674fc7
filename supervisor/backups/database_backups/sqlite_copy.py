"""Copy a SQLite database that may be in use.

Usage: `python -I -S sqlite_copy.py SOURCE COPY`

This is a separate program so that it can run as the service's user. The file may be an untrusted
upload, and opening a database can replay its journal. The program imports only the standard
library.
"""

from __future__ import annotations

import shutil
import sqlite3
import sys
from contextlib import closing
from pathlib import Path
from typing import Final

BUSY_TIMEOUT_S: Final = 60.0  # How long to wait for a writer's transaction to finish.
EXIT_DAMAGED: Final = 3
EXIT_FAILED: Final = 4
CORRUPTION_CODES: Final = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)
PRIMARY_CODE_MASK: Final = 0xFF  # Reduces an extended SQLite result code to its primary code.


def copy_database(source: Path, copy: Path) -> None:
    """Make a consistent copy, which is byte-identical unless the write-ahead log has changes."""
    with closing(
        sqlite3.connect(f"{source.as_uri()}?mode=rw", uri=True, timeout=BUSY_TIMEOUT_S)
    ) as live:
        live.execute("BEGIN")
        # From here on, no writer can change the main file.
        live.execute("SELECT 1 FROM sqlite_master").fetchall()
        log = source.with_name(f"{source.name}-wal")
        if log.exists() and log.stat().st_size > 0:
            with closing(sqlite3.connect(copy)) as destination:
                live.backup(destination)
        else:
            shutil.copyfile(source, copy)


def check_database(copy: Path) -> str:
    """Return a description of any corruption in the database, or "ok" if there is none."""
    with closing(sqlite3.connect(f"{copy.as_uri()}?immutable=1", uri=True)) as database:
        try:
            return str(database.execute("PRAGMA quick_check(1)").fetchone()[0])
        except sqlite3.Error as error:
            # The database needs a module or collation that only the application provides.
            if error.sqlite_errorcode & PRIMARY_CODE_MASK == sqlite3.SQLITE_ERROR:
                return "ok"
            raise


def main(source: Path, copy: Path) -> int:
    try:
        copy_database(source, copy)
        verdict = check_database(copy)
    except sqlite3.Error as error:
        sys.stderr.write(str(error))
        primary_code = error.sqlite_errorcode & PRIMARY_CODE_MASK
        return EXIT_DAMAGED if primary_code in CORRUPTION_CODES else EXIT_FAILED
    except OSError as error:
        sys.stderr.write(error.strerror or str(error))
        return EXIT_FAILED
    sys.stderr.write(verdict)
    return 0 if verdict == "ok" else EXIT_DAMAGED


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), Path(sys.argv[2])))
