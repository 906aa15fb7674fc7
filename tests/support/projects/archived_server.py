"""A real PostgreSQL server on loopback, with a WAL archiver that runs in a thread.

The PostgreSQL programs are taken from PATH, or else from Debian's package.
"""

import os
import pwd
import shutil
import signal
import socket
import tempfile
import threading
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from steadlib.linux.account import Account, get_current_account
from supervisor.backups.data_directory import chown_tree
from supervisor.backups.database_backups.postgresql import CONNECTION_ENV, INITDB_OPTIONS, PSQL
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.log_archive import server_access
from supervisor.backups.log_archive.archive_host import ArchiveHost
from supervisor.backups.log_archive.archiver import Archiver, Pace
from supervisor.backups.log_archive.replay import replay
from supervisor.backups.log_archive.repository import LogRepository
from supervisor.backups.log_rules import ServerAddress
from supervisor.backups.programs import ProgramRunner
from supervisor.backups.restic import Repository
from supervisor.base import clock
from supervisor.model.backups.backup_location import DEFAULT_LOCATION
from tests.support.waiting import until

KEY = "backup-key"
PACE = Pace(reading_s=1.0, save_s=4.0)
ACCESS_RULES = """
local all,replication all trust
host all,replication all 127.0.0.1/32 scram-sha-256
"""


def find_programs():
    """Return a PATH with PostgreSQL and restic, or None if one of them is not installed."""
    initdb = shutil.which("initdb") or max(
        Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=""
    )
    return (
        f"{Path(initdb).resolve().parent}:{os.environ['PATH']}"
        if initdb and shutil.which("restic")
        else None
    )


@contextmanager
def create_work_dir():
    """Yield a directory that the server's user can reach."""
    with tempfile.TemporaryDirectory(prefix="stead-log-") as name:
        Path(name).chmod(0o755)
        yield Path(name)


def create_runner(directory, account):
    env = {"PATH": find_programs()}
    return ProgramRunner(
        service="db", account=account, directory=directory, guard=DiskGuard(), env=env
    )


class Server(ExitStack):
    """A server whose data can be replaced, as in a restore."""

    def __init__(self, directory, *settings):
        super().__init__()
        self.directory, self.settings, self.generation = directory, settings, 0
        with socket.create_server(("127.0.0.1", 0)) as listener:
            self.port = listener.getsockname()[1]
        self.owner = self.create_data_dir()
        authentication = ("--auth-local=peer", "--auth-host=reject")
        self.owner.run("initdb", "--pgdata=pgdata", "--no-sync", *INITDB_OPTIONS, *authentication)
        # As in the package, the rules in force are outside the data directory.
        (directory / "hba.conf").write_text(ACCESS_RULES)
        self.settings += (f"hba_file={directory}/hba.conf",)
        self.start()

    def create_data_dir(self):
        account = get_current_account()
        if os.geteuid() == 0:
            user = pwd.getpwnam("nobody")
            account = Account(user="nobody", group="", home="/", uid=user.pw_uid, gid=user.pw_gid)
        directory = Path(tempfile.mkdtemp(dir=self.directory))
        chown_tree(directory, account)
        return create_runner(directory, account)

    @property
    def client(self):
        data = self.owner.directory / "pgdata"
        return self.owner.with_directory(data, PGPORT=str(self.port), **CONNECTION_ENV)

    def start(self):
        settings = ("unix_socket_directories=.", "listen_addresses=127.0.0.1", *self.settings)
        command = ["postgres", "-D", ".", *(f"--{setting}" for setting in settings)]
        self.enter_context(
            self.client.serve(
                command, is_ready=lambda: self.client.try_run("pg_isready").ok, stop=signal.SIGINT
            )
        )

    def query(self, *statements):
        return self.client.run(*PSQL, *(f"--command={text}" for text in statements)).split()

    def restore(self, repository, recovery):
        staged = self.create_data_dir()
        result = replay(staged, repository, recovery)
        generation, self.generation = self.generation, None
        self.close()
        shutil.rmtree(self.owner.directory)
        self.owner = staged
        self.start()
        self.generation = generation + 1
        return result


@dataclass
class Host(ArchiveHost):
    """A host that archives a server's write-ahead log (WAL) in a restic repository."""

    database: Server
    root: Path
    place: str = DEFAULT_LOCATION

    @property
    def directory(self):
        return self.root

    @property
    def repository(self):
        return self.open_repository(self.place)

    def open_repository(self, place):
        address = str(self.root / "repository") if place == DEFAULT_LOCATION else place
        program = Path(shutil.which("restic"))
        return LogRepository(
            Repository(program=program, address=address, password=KEY, project_dir=self.root)
        )

    def read_place(self, address):
        return self.place

    def read_generation(self):
        return self.database.generation

    def connect(self, address):
        return server_access.connect(
            create_runner(self.root, get_current_account()),
            address,
            server_access.derive_password(KEY),
        )

    def prepare_server(self, address):
        server_access.prepare(self.database.owner, address.port, server_access.derive_password(KEY))

    def read_log(self):
        """Save the spooled WAL to the repository, and return the repository's entries."""
        self.save_spool()
        return self.repository.list_entries()

    @contextmanager
    def archive(self, *, is_data_host=True, lease_file=None):
        """Run the archiver for the duration of the block."""
        address = ServerAddress("" if is_data_host else "127.0.0.1", self.database.port, "a/b/1/1")
        stop = threading.Event()
        archiver = Archiver(self, lambda: address, PACE, lease_file)
        thread = threading.Thread(target=archiver.run, args=[stop])
        thread.start()
        try:
            yield
            assert thread.is_alive(), "the archiver has crashed"
        finally:
            stop.set()
            thread.join()


def await_archived(host):
    """Wait until the archive covers everything that has been committed so far."""
    now = clock.wall()

    def is_archived():
        state = host.read_state()
        is_current = state.generation == host.database.generation and state.until > now
        return is_current and not state.problem

    until("the archive is current", is_archived, within_s=180, details=host.read_state)
