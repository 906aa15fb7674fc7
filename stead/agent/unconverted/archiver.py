"""The main loop of `SERVICE-archiver`, which runs on a project's data host and its copy host.

The archiver has no configuration. It polls the project record and the supervisor, and so follows
new addresses, a new location and a new role without a restart.
"""

from __future__ import annotations

import errno
import os
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from stead.agent.project_records import load_record
from stead.agent.unconverted.archive_host import ProjectArchiveHost
from stead.agent.unconverted.data_set import ensure_project_dir, open_data_set
from stead.hosts.preflight import PROGRAM
from steadlib.cli.console import warn
from steadlib.errors import ServiceError, SteadError
from supervisor.backups.copier import Copier, Source
from supervisor.backups.log_archive.archiver import Archiver as LogArchiver
from supervisor.backups.log_rules import ServerAddress
from supervisor.backups.programs import run_guarded
from supervisor.backups.repository_server import CopyServer
from supervisor.client.local_supervisor import send
from supervisor.features.projects.copies import HEARTBEAT_FILE, PORT_TAKEN_FILE
from supervisor.features.projects.messages import ArchiverView, GetArchiverView
from supervisor.model.backups.backup_location import DEFAULT_LOCATION, BackupPlace
from supervisor.model.backups.backup_state import KEY_FILE

POLL_S: Final = 5.0
# The delay after a failed first backup doubles between these limits.
RETRY_MIN_S: Final = 15.0
RETRY_MAX_S: Final = 3600.0


def run_archiver(service: str) -> None:
    """Run until SIGTERM. After an upgrade of Stead, continue with the new version."""
    archiver = Archiver(service)
    signals: list[int] = []

    def request_stop(number: int, _: object) -> None:
        signals.append(number)
        # The interrupted thread may be holding the event's lock.
        threading.Thread(target=archiver.stop.set).start()

    signal.signal(signal.SIGTERM, request_stop)
    archiver.run()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    if not signals:
        os.execv(PROGRAM, [PROGRAM, *sys.argv[1:]])  # noqa: S606  The arguments are our own.


class Archiver:
    def __init__(self, service: str) -> None:
        self.stop = threading.Event()
        self._service, self._data = service, open_data_set(service)
        self._record, self._view = load_record(service), ArchiverView()
        self._server = ExitStack()
        self._copier: Copier | None = None
        self._server_settings: object = None
        self._retry_s = RETRY_MIN_S
        self._warning = ""

    def run(self) -> None:
        """Work until `stop` is set, or until the process must be replaced."""
        program, archives_log = Path(PROGRAM).resolve(), self._record.archives_log
        self._attempt(self._refresh)
        # This thread is not awaited. Its programs can be interrupted, and die with the process.
        threads = [threading.Thread(target=self._protect_backups, name="backups", daemon=True)]
        if archives_log:
            threads.append(threading.Thread(target=self._archive_log, name="log"))
        for thread in threads:
            thread.start()
        try:
            while not self.stop.wait(POLL_S):
                for thread in threads:
                    if not thread.is_alive() and not self.stop.is_set():
                        raise ServiceError(f"the archiver's {thread.name} thread", "has crashed")
                self._attempt(self._refresh)
                if (program, archives_log) != (Path(PROGRAM).resolve(), self._record.archives_log):
                    break
        finally:
            self.stop.set()
            self._server.close()
            for thread in threads[1:]:
                thread.join()

    def _archive_log(self) -> None:
        LogArchiver(ProjectArchiveHost(self._data), self._find_server).run(self.stop)

    def _attempt(self, step: Callable[[], None]) -> None:
        try:
            step()
        except (SteadError, OSError) as error:
            if str(error) != self._warning:
                warn(str(error))
            self._warning = str(error)

    def _refresh(self) -> None:
        self._record = load_record(self._service)
        with suppress(SteadError):  # The last view stays valid while the supervisor restarts.
            self._view = send(GetArchiverView(service=self._service))
        directory = ensure_project_dir(self._service)
        (directory / HEARTBEAT_FILE).touch()
        try:
            self._update_server()
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                (directory / PORT_TAKEN_FILE).touch()
            raise
        (directory / PORT_TAKEN_FILE).unlink(missing_ok=True)

    def _find_server(self) -> ServerAddress | None:
        view = self._view
        if not view.postgresql_port or view.generation != load_record(self._service).generation:
            return None
        if not (view.is_source or view.peer_ip):
            return None
        host = "" if view.is_source else view.peer_ip
        return ServerAddress(host, view.postgresql_port, view.postgresql_release)

    def _update_server(self) -> None:
        """Start, replace or stop the server from which the copy host pulls the backups."""
        view, port, service = self._view, self._record.copy_port, self._service
        place, key = self._data.read_state().place, self._data.access_file(KEY_FILE)
        settings = (view.is_source, view.listen_ip, view.peer_ip, port, place, key)
        if settings == self._server_settings:
            return
        self._server.close()
        self._server_settings = None
        if view.is_source and view.peer_ip and port and key:
            server = CopyServer(
                (view.listen_ip, port),
                client_ip=view.peer_ip,
                repository=Path(BackupPlace.parse(place).get_repository_address(service)),
                backup_key=key,
                find_last_passed=lambda: self._data.read_state().last_passed_id,
            )
            self._server.enter_context(server.serve_in_background())
        self._server_settings = settings

    def _protect_backups(self) -> None:
        while not self.stop.is_set():
            self._attempt(self._make_first_backup if self._view.is_source else self._copy_backups)
            self.stop.wait(POLL_S)

    def _make_first_backup(self) -> None:
        record = load_record(self._service)
        if record.unfinished_restore or not self._view.can_back_up:
            return
        if not self._data.read_state().needs_first_backup(record.generation):
            self._retry_s = RETRY_MIN_S
            return
        command = [PROGRAM, "agent", f"--backup-job={self._service}-backup", "--first"]
        if not run_guarded(command, stdout=None, stderr=None).ok:
            self.stop.wait(self._retry_s)
            self._retry_s = min(2 * self._retry_s, RETRY_MAX_S)

    def _copy_backups(self) -> None:
        record = self._record
        if not (record.copy_port and self._view.peer_ip):
            return
        key = self._data.access_file(KEY_FILE)
        copier = self._copier
        if copier is None or copier.target.password != key or not copier.target.program.exists():
            target = self._data.open_repository(DEFAULT_LOCATION)
            copier = self._copier = Copier(target, self._data.lock)
        source = Source(self._view.peer_ip, record.copy_port, key)
        copier.poll(source, record.generation)
