"""Detach a staged PostgreSQL server from the environment in which its data was saved.

For example, a backup of production is loaded into a new, *staged* server for a test environment.
That server must not take part in production's replication. The *live* server is the one that it is
about to replace, and *added files* are those that an operator has put into a data directory.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from supervisor.backups.database_backups import postgresql
from supervisor.backups.programs import ProgramRunner

# The catalog is shared by all databases. Without its slot's name, dropping a subscription cannot
# drop the slot that the original server uses.
DISCONNECT_SUBSCRIPTIONS: Final = (
    "UPDATE pg_subscription SET subenabled = false, subslotname = NULL, subconninfo = ''"
)


def detach(staged: ProgramRunner, live_data: Path, scratch: Path) -> None:
    """Disconnect the subscriptions, and take the settings and added files from the live server.

    The saved `ALTER SYSTEM` settings could, for example, write to the original server's archive.
    """
    server = staged.with_directory(staged.directory / postgresql.DATA_SUBDIRECTORY)
    for path in postgresql.list_added_files(server.directory):
        server.run("rm", f"./{path.name}")
    with postgresql.serve_privately(staged) as client:
        client.run(*postgresql.PSQL, f"--command={DISCONNECT_SUBSCRIPTIONS}")
    server.run(*postgresql.WRITE_PRIVATE_FILE, postgresql.SETTINGS_FILE)
    live = staged.with_directory(live_data / postgresql.DATA_SUBDIRECTORY)
    if not live.directory.is_dir():
        return
    added_names = [path.name for path in postgresql.list_added_files(live.directory)]
    for name in (postgresql.SETTINGS_FILE, *added_names):
        live.run("cat", f"./{name}", target=scratch / "live-file")
        server.run(*postgresql.WRITE_PRIVATE_FILE, name, source=scratch / "live-file")
