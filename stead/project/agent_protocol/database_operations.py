"""The agent operations for a project's database servers. `kind` is a type such as "redis"."""

from msgspec import Struct

from hart.runtime.postgresql_variant import Variant
from stead.hosts.protocol import Operation
from supervisor.model.database_usage import DatabaseUsage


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


class GetDatabaseUsage(Operation[DatabaseUsage], tag="database_usage"):
    service: str
    kind: str


class FindSqliteFile(Operation[str], tag="find_sqlite_file"):
    """Return the path of a SQLite database that the application has written, or ""."""

    service: str
