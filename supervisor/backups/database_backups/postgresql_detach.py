"""Detach a staged PostgreSQL server from the environment in which its data was saved.

For example, a backup of production is loaded into a new, *staged* server for a test environment.
That server must not take part in production's replication. The *live* server is the one that it is
about to replace, and *added files* are those that an operator has put into a data directory.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

from steadlib.files import read_optional
from steadlib.limits import MIB
from steadlib.listing import summarize_names
from supervisor.backups.database_backups import postgresql
from supervisor.backups.programs import ProgramRunner
from supervisor.client.local_root import ROOT

# The catalog is shared by all databases. Without its slot's name, dropping a subscription cannot
# drop the slot that the original server uses.
DISCONNECT_SUBSCRIPTIONS: Final = (
    "UPDATE pg_subscription SET subenabled = false, subslotname = NULL, subconninfo = ''"
)
# The service sets its own passwords when it starts, but this one only if it needs the role.
CLOSE_REPLICATION_LOGIN: Final = r"""
UPDATE pg_authid SET rolpassword = NULL WHERE rolname = 'replication'
  AND shobj_description(oid, 'pg_authid') ~ '^(log archive|term \d+)$'"""
DATABASES_MAX: Final = MIB  # The size of the file that lists the configured databases.


def detach(staged: ProgramRunner, live_data: Path, scratch: Path) -> list[str]:
    """Disconnect the subscriptions, and take the settings and added files from the live server.

    The saved `ALTER SYSTEM` settings could, for example, write to the original server's archive.
    Return a difference if the application would not find its database.
    """
    server = staged.with_directory(staged.directory / postgresql.DATA_SUBDIRECTORY)
    for path in postgresql.list_added_files(server.directory):
        server.run("rm", f"./{path.name}")
    with postgresql.serve_privately(staged) as client:
        client.run(*postgresql.PSQL, f"--command={DISCONNECT_SUBSCRIPTIONS}")
        client.run(*postgresql.PSQL, f"--command={CLOSE_REPLICATION_LOGIN}")
        names = json.loads(client.run(*postgresql.PSQL, f"--command={postgresql.LIST_DATABASES}"))
    live = staged.with_directory(live_data)
    _take_live_settings(server, live.with_directory(live_data / server.directory.name), scratch)
    path = ROOT.service(staged.service) / "config/databases"
    configured = (read_optional(path, limit=DATABASES_MAX) or b"").decode().split()
    if configured and names.keys().isdisjoint(configured):
        return [f"this environment uses {summarize_names(configured)}, which is not in the backup"]
    return []


def _take_live_settings(server: ProgramRunner, live: ProgramRunner, scratch: Path) -> None:
    server.run(*postgresql.WRITE_PRIVATE_FILE, postgresql.SETTINGS_FILE)
    if not live.directory.is_dir():
        return
    added_names = [path.name for path in postgresql.list_added_files(live.directory)]
    for name in (postgresql.SETTINGS_FILE, *added_names):
        live.run("cat", f"./{name}", target=scratch / "live-file")
        server.run(*postgresql.WRITE_PRIVATE_FILE, name, source=scratch / "live-file")
