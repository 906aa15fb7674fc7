"""The agent operations of `stead database`.

`service` is the application, and `kind` is a type of server such as "redis".
"""

from msgspec import Struct

from stead.hosts.protocol import Operation


class BoundDatabase(Struct, frozen=True, kw_only=True):
    """The database of a service, on a server that other services may use too."""

    group: str  # The server's service group.
    user: str
    database: str

    @property
    def server(self) -> str:
        return self.group.partition(".")[0]


class DatabaseLogin(Struct, frozen=True):
    port: int
    password: str
    user: str = ""
    database: str = ""


class GetDatabaseLogin(Operation[DatabaseLogin], tag="database_login"):
    service: str
    kind: str
    bound: BoundDatabase


class DumpDatabase(Operation[None], tag="dump_database"):
    service: str
    kind: str
    is_plain: bool
    bound: BoundDatabase


class LoadDump(Operation[list[str]], tag="load_dump"):
    """Load the dump that follows into a new database, and describe what was omitted."""

    service: str
    bound: BoundDatabase


class SwapDatabase(Operation[None], tag="swap_database"):
    """Rename the application's database to `former`, and put the loaded one in its place."""

    service: str
    former: str
    bound: BoundDatabase
    is_revert: bool = False
