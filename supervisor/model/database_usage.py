"""Describe a database server that has neither data nor clients.

That alone is no failure, because the application may connect later. It is one if the application
stores its data in a SQLite file instead.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from hart.runtime.backing_services import BACKING_SERVICES

USES_SQLITE: Final = "the application uses the SQLite file"


class DatabaseUsage(Struct, frozen=True):
    has_data: bool
    has_clients: bool

    @property
    def is_idle(self) -> bool:
        return not (self.has_data or self.has_clients)


def describe_idle_server(kind: str, sqlite_file: str, source: str) -> tuple[str, str]:
    """Return the observation and the advice. `source` is what gives the application the login."""
    server = BACKING_SERVICES[kind]
    saw = f"{server.title} has no {'tables' if server.account else 'keys'} and no clients"
    if sqlite_file:
        advice = (
            f"make the application read {source}, set the variable that selects its database "
            "engine, and run its migrations; if the file is not needed, delete it with `stead run`"
        )
        return f"{USES_SQLITE} {sqlite_file}, while {saw}", advice
    advice = f"unless the application connects later, check that it reads {source}"
    if server.account:
        advice += ", and run its migrations, for example in hooks/release"
    return f"{saw}, so the application may not be using it", advice
