"""The agent operations for a project's database servers. `kind` is a type such as "redis"."""

from msgspec import Struct

from hart.runtime.postgresql_variant import Variant
from stead.hosts.protocol import Operation


class PostgresqlRelease(Struct, frozen=True):
    ident: str
    version: int
    extensions: tuple[str, ...]
    collation: str  # The library that sorts text. Data files work only with the same one.

    @property
    def variant(self) -> Variant:
        return Variant(self.version, frozenset(self.extensions))


class DescribePostgresql(Operation[PostgresqlRelease], tag="describe_postgresql"):
    ident: str


class FindReleaseForData(Operation[str], tag="find_release_for_data"):
    """Return the installed release that opens the data of the server `name`, or ""."""

    name: str
    ident: str


class CheckDumpable(Operation[None], tag="check_dumpable"):
    """Fail if a backup would omit a PostgreSQL database."""

    service: str


class DatabaseLogin(Struct, frozen=True):
    port: int
    password: str
    user: str = ""  # Older hosts omit the user and the database.
    database: str = ""


class DatabaseUsage(Struct, frozen=True):
    has_data: bool
    has_clients: bool


class GetDatabaseUsage(Operation[DatabaseUsage], tag="database_usage"):
    service: str
    kind: str


class FindSqliteFile(Operation[str], tag="find_sqlite_file"):
    """Return the path of a SQLite database that the application has written, or ""."""

    service: str


class GetDatabaseLogin(Operation[DatabaseLogin], tag="database_login"):
    service: str
    kind: str


class DumpDatabase(Operation[None], tag="dump_database"):
    service: str
    kind: str
    is_plain: bool


class LoadDump(Operation[list[str]], tag="load_dump"):
    """Load the dump that follows into a new database, and describe what was omitted."""

    service: str


class HoldBackups(Operation[None], tag="hold_backups"):
    """Wait for a running backup, and delay further ones until this command exits."""

    service: str


class SwapDatabase(Operation[None], tag="swap_database"):
    """Rename the application's database to `former`, and put the loaded one in its place."""

    service: str
    former: str
    is_revert: bool = False
