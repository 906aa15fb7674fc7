"""Prepare a PostgreSQL server for archiving, and ask how far its log has been received.

The archivers use no replication slots, which would outlive them. The server retains a fixed amount
of log instead, so no failure of an archiver can fill its disk.

The *log* is the write-ahead log. A *receiver* is an archiver's pg_receivewal, named after its
*chain*, the stream that it continues.
"""

from __future__ import annotations

import hmac
import shutil
import tempfile
from pathlib import Path
from typing import Final

from steadlib.limits import MIB
from supervisor.backups.database_backups.postgresql import CONNECTION_ENV, DATA_SUBDIRECTORY, PSQL
from supervisor.backups.log_rules import Mark, Reading, ServerAddress, compute_allowance
from supervisor.backups.programs import ProgramRunner

QUERY_TIMEOUT_S: Final = 10.0
# A replication connection also works while the application holds all ordinary connections.
QUERY_CONNECTION: Final = "--dbname=dbname=postgres replication=database"
# The receiver must notice a server that has vanished without closing the connection.
STREAM_CONNECTION: Final = (
    "--dbname=tcp_user_timeout=30000 keepalives_idle=10 keepalives_interval=5"
)
READ_POSITION: Final = """
SELECT system_identifier || '/' || left(pg_walfile_name(pg_current_wal_lsn()), 8),
  extract(epoch FROM now()), pg_current_wal_flush_lsn() - '0/0',
  (SELECT coalesce(max(write_lsn - '0/0'), 0) FROM pg_stat_replication
    WHERE application_name = '{receiver}')
FROM pg_control_system()"""
# `replication` is the only role that the package's pg_hba.conf admits for replication.
PREPARE: Final = r"""
SET log_statement = 'none';
SET log_min_duration_statement = -1;
SET log_min_error_statement = 'panic';
SET synchronous_commit = local;
SET password_encryption = 'scram-sha-256';
DO $$ BEGIN
  IF to_regrole('replication') IS NULL THEN
    CREATE ROLE replication;
    COMMENT ON ROLE replication IS 'log archive';
  -- The package records its leaders' terms in this comment.
  ELSIF coalesce(shobj_description(to_regrole('replication'), 'pg_authid'), '')
    !~ '^(log archive|term \d+)$' THEN
    RAISE 'the log archive needs the role name "replication"; rename the existing role';
  END IF;
END $$;
ALTER ROLE replication LOGIN REPLICATION PASSWORD '{password}';
GRANT pg_read_all_stats TO replication;
GRANT CONNECT ON DATABASE postgres TO replication;
SELECT 'ALTER SYSTEM SET wal_keep_size = {size_mib}', 'SELECT pg_reload_conf()' FROM pg_settings
WHERE name = 'wal_keep_size' AND (setting::int < {size_mib}
  -- A restore may have brought the value from a larger disk.
  OR setting::int BETWEEN {size_mib} + 1 AND 1024 AND sourcefile LIKE '%.auto.conf') \gexec
"""


def derive_password(backup_key: str) -> str:
    """Return the role's password. Whoever has the key can already read all data."""
    return hmac.new(backup_key.encode(), b"postgresql log archive", "sha256").hexdigest()


def connect(runner: ProgramRunner, address: ServerAddress, password: str) -> ProgramRunner:
    """Return a runner whose client programs log in to the server as an archiver."""
    return runner.with_directory(
        runner.directory,
        PGHOST=address.host.strip("[]") or "127.0.0.1",
        PGPORT=str(address.port),
        PGUSER="replication",
        PGPASSWORD=password,
        PGCONNECT_TIMEOUT="3",
    )


def prepare(owner: ProgramRunner, port: int, password: str) -> None:
    """Create the archivers' role on the server whose data is in `owner.directory`."""
    size_mib = compute_allowance(shutil.disk_usage(owner.directory).total) // MIB
    server = owner.with_directory(
        owner.directory / DATA_SUBDIRECTORY, PGPORT=str(port), **CONNECTION_ENV
    )
    with tempfile.NamedTemporaryFile("w") as script:
        script.write(PREPARE.format(password=password, size_mib=size_mib))
        script.flush()
        server.run(
            *PSQL, "--set=VERBOSITY=terse", source=Path(script.name), timeout_s=QUERY_TIMEOUT_S
        )


def name_receiver(chain_id: str) -> str:
    return f"stead-archiver-{chain_id}"


def read_position(client: ProgramRunner, chain_id: str) -> Reading:
    query = READ_POSITION.format(receiver=name_receiver(chain_id))
    row = client.run(
        *PSQL, "--no-password", QUERY_CONNECTION, f"--command={query}", timeout_s=QUERY_TIMEOUT_S
    )
    identity, at, lsn, received = row.strip().split("|")
    return Reading(identity=identity, mark=Mark(float(at), int(lsn)), received=int(received))
