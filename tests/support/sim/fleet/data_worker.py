"""A stand-in for the worker that backs up, stages and copies data, in virtual time.

The services' data directories are real. Staged data is on its host's disk, and so outlasts a
supervisor. Every task takes time, and can be interrupted before it has any effect.
"""

import asyncio
import json
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import count
from math import inf
from unittest.mock import patch

from msgspec.structs import asdict

from steadlib.errors import DeniedError, NotFoundError, UnavailableError
from supervisor.backups.snapshots import LaterBackup, Snapshot
from supervisor.backups.worker.restoring import Selection, describe_files
from supervisor.base import clock
from supervisor.base.control.client import ignore
from supervisor.fleet.data import (
    backup_copy,
    backup_offers,
    backup_scheduler,
    handlers,
    handover,
    service_data,
    share_watch,
    shared_data,
    source_handlers,
    standby_log,
)
from supervisor.health import database_checks
from supervisor.model.backups import log_requests, tasks
from supervisor.model.backups.backup_state import HOST_PLACE, STATE_FILE, BackupState
from supervisor.model.backups.copy_state import COPY_STATE_FILE, CopyState
from supervisor.model.backups.source_paths import RECOVERY_FILE, get_transfers_dir
from supervisor.model.backups.undo_ids import is_undo_id
from supervisor.model.database_usage import DatabaseUsage
from supervisor.service.data import access
from tests.support.sim.fleet.patches import get_loop
from tests.support.sim.fleet.shares import Shares, run_in_thread

BACKUP_KEY = {"STEAD_BACKUP_KEY": "0" * 64}
LOCATION = "s3://bucket/backups"
WRITTEN_AT = "written at "
TASK_S = (0.2, 3.0)


@dataclass(frozen=True)
class Backup:
    id: str
    at: float
    names: frozenset[str]
    task: tasks.BackUp
    written_at: dict[str, float] = field(default_factory=dict, compare=False)


def get_data_dir(host, service):
    """Return the directory that a service sees, which is on its share if that is attached."""
    return host.fleet.data_worker.shares.locate(host, service)


def list_data(host, service):
    return frozenset(path.name for path in get_data_dir(host, service).glob("[0-9]*"))


def write_dated(host, service, name):
    """Write a file that a restore to any later moment finds. A real mtime is not virtual time."""
    (get_data_dir(host, service) / name).write_text(f"{WRITTEN_AT}{clock.wall()}")


def read_write_time(path, default):
    text = path.read_text() if path.is_file() else ""
    return float(text.removeprefix(WRITTEN_AT)) if text.startswith(WRITTEN_AT) else default


class DataWorker:
    """`backups` has the backups by location or host, and by service.

    `problem` makes the location fail. All hosts share a directory, unless it is in `local_places`.
    """

    def __init__(self, fleet):
        self._fleet, self._ids = fleet, (f"{number:08x}" for number in count(1))
        self._copies, self._servers, self._extracts = {}, {}, {}
        self.backups, self.problem, self.shares = {}, "", Shares()
        self.idle_servers, self.local_places, self.full_hosts = set(), set(), set()

    async def run_task(self, _, task, say=ignore):
        machine = get_loop().machine
        if isinstance(task, tasks.ServeCopies | tasks.ServeBackups):
            name = task.key if isinstance(task, tasks.ServeCopies) else task.token
            self._servers[name] = get_loop()
            try:
                await asyncio.Event().wait()
            finally:
                self._servers.pop(name)
        if isinstance(task, tasks.ReadUsage):
            return DatabaseUsage(has_data=task.service not in self.idle_servers, has_clients=False)
        if isinstance(task, tasks.MeasureCopySpace):
            return tasks.CopySpace(spare_bytes=0 if machine.name in self.full_hosts else 10**9)
        if isinstance(task, tasks.ArchiveLog):
            await asyncio.Event().wait()
        await asyncio.sleep(self._fleet.world.rng.uniform(*TASK_S))
        self._fleet.write_log(machine.name, f"| worker: {type(task).__name__} {task.service}")
        actions = {
            tasks.BackUp: self._back_up,
            tasks.CopyBackups: self._copy_backups,
            tasks.PreviewStage: lambda machine, task: self._stage(machine, task.wish),
            tasks.ReadCheckpoint: self._read_checkpoint,
            tasks.ReadGeneration: self._read_generation,
            tasks.FetchLog: self._fetch_log,
            tasks.ListBackups: self._list,
            tasks.ReadNewestBackup: self._read_newest,
            tasks.ReadSettings: self._read_settings,
            tasks.Stage: self._stage,
            tasks.Extract: self._extract,
            tasks.Switch: self._switch,
            tasks.TakeCopy: self._take_copy,
            tasks.FetchCopy: self._fetch_copy,
            tasks.UseShare: self.shares.use,
        }
        return actions[type(task)](machine, task)

    def _open(self, task):
        """Return the service's backups, from oldest to newest."""
        if (source := getattr(task, "source", None)) is None:
            return self._open_place(task.location, task.service)
        if source.transfer:
            directory = get_transfers_dir(get_loop().machine.root) / source.transfer
            return self._extracts[source.key, (directory / RECOVERY_FILE).read_text()]
        saved = self._open_place(source, source.service)
        return [item for item in saved if source.since <= item.at <= (source.until or inf)]

    def _open_place(self, location, service):
        if self.problem:
            raise UnavailableError("the backup location", self.problem)
        place = location.place
        if place == HOST_PLACE:
            place = get_loop().machine.name
        elif place in self.local_places:
            place = f"{get_loop().machine.name}:{place}"
        saved = self.backups.setdefault((place, service), [])
        if any(item.task.location.key != location.key for item in saved):
            raise DeniedError("the backups", "are encrypted with a different key")
        saved.sort(key=lambda item: item.task.generation)
        return saved

    def _back_up(self, machine, task):
        now = clock.wall()
        names, directory = list_data(machine, task.service), get_data_dir(machine, task.service)
        written_at = {name: read_write_time(directory / name, now) for name in names}
        self._open(task).append(Backup(next(self._ids), now, names, task, written_at))
        if task.is_trial:
            return
        state = BackupState(
            place=task.location.place, since=now, saved=now, tested=now, generation=task.generation
        )
        directory = tasks.get_private_dir(machine.root, task.service)
        directory.mkdir(parents=True, exist_ok=True)
        (directory / STATE_FILE).write_text(json.dumps(asdict(state)))

    def has_repository(self, _, service, place):
        return bool(self.backups.get((f"{get_loop().machine.name}:{place}", service)))

    def _copy_backups(self, machine, task):
        source, place = self._find_server(machine, task.token).machine, task.location.place
        own, is_shared = self._open(task), place not in self.local_places
        if not is_shared:
            saved = self.backups[f"{source.name}:{place}", task.service]
            own += [item for item in saved if item not in own]
        at = max((item.at for item in own if item.task.generation == task.generation), default=0)
        state = CopyState(
            place=place, is_shared=is_shared, generation=task.generation, saved=at, dumped=at
        )
        directory = tasks.get_private_dir(machine.root, task.service)
        directory.mkdir(parents=True, exist_ok=True)
        (directory / COPY_STATE_FILE).write_text(json.dumps(asdict(state)))

    def _fetch_log(self, machine, task):
        var_dir = machine.root.service(task.service) / "var"
        (var_dir / log_requests.RESPONSE_DIR).mkdir()
        (var_dir / log_requests.REQUEST_FILE).unlink()

    def _read_checkpoint(self, _, task):
        own = (item.task for item in self._open(task) if item.task.owner == task.owner)
        return max((item.checkpoint for item in own), default=0)

    def _read_generation(self, _, task):
        return max((item.task.generation for item in self._open(task)), default=0)

    def _list(self, _, task):
        rows = [
            tasks.BackupRow(
                id=item.id,
                at=item.at,
                host="",
                generation=item.task.generation,
                complete=True,
                test_passed=None,
                needs_log=False,
                is_scheduled=item.task.is_scheduled,
                is_interim=item.task.is_interim,
                is_own=item.task.owner == task.owner,
            )
            for item in self._open(task)
        ]
        return tasks.Catalog(backups=rows)

    def _read_newest(self, _, task):
        for item in self._open(task)[-1:]:
            return tasks.NewestBackup(
                id=item.id, at=item.at, has_data=item.task.has_data, group=item.task.group
            )
        return None

    def _read_settings(self, _, task):
        saved = next(item.task for item in self._open(task) if item.id == task.backup_id)
        return tasks.BackupContents(has_data=saved.has_data, group=saved.group)

    def _choose(self, task):
        saved = [item for item in self._open(task) if item.at <= (task.at or inf)]
        if task.is_separate and task.source is None:
            saved = [item for item in saved if item.task.owner == task.owner]
        if not task.backup_id and task.at is None:
            saved = [item for item in saved if not item.task.is_interim] or saved
        matches = [item for item in saved if task.backup_id in ("", item.id)]
        if task.backup_id and not matches:
            raise NotFoundError(f"backup {task.backup_id}", "does not exist")
        return matches[-1] if matches else None

    def _choose_later(self, task, chosen):
        """Return the first backup of the same files after the task's moment, or None."""
        if task.kind or task.backup_id or task.at is None or chosen is None:
            return None
        data = chosen.task.generation, chosen.task.owner
        same = (
            item for item in self._open(task) if (item.task.generation, item.task.owner) == data
        )
        return next((item for item in same if item.at > task.at), None)

    def _extract(self, machine, task):
        chosen = self._choose(task.wish)
        backups = filter(None, (chosen, self._choose_later(task.wish, chosen)))
        self._extracts[task.key, task.transfer] = list(backups)
        (directory := get_transfers_dir(machine.root) / task.transfer).mkdir(parents=True)
        (directory / RECOVERY_FILE).write_text(task.transfer)

    def _stage_replaced(self, machine, task):
        record = machine.root.path / f"{task.backup_id}-{task.service}"
        if not record.exists():
            raise NotFoundError(task.backup_id, "is not here")
        names, replaced_at = json.loads(record.read_text())
        if not task.dry_run:
            self._write_staged(machine, task.service, names)
        return tasks.RestorePoint(
            backup_id=task.backup_id, at=replaced_at, has_data=bool(names), is_foreign=True
        )

    def _stage(self, machine, task):
        if is_undo_id(task.backup_id):
            return self._stage_replaced(machine, task)
        if (chosen := self._choose(task)) is None:
            return None
        own = self._open_place(task.location, task.service) if task.location else []
        names, later = chosen.names, self._choose_later(task, chosen)
        if later is not None:
            names |= {name for name, at in later.written_at.items() if at <= task.at}
        if not task.dry_run:
            self._write_staged(machine, task.service, names)
        point = tasks.RestorePoint(
            backup_id=chosen.id,
            at=chosen.at,
            generation=chosen.task.generation,
            has_data=bool(names),
            newest_generation=max((item.task.generation for item in own), default=0),
            is_foreign=task.source is not None,
        )
        selection = Selection(
            backup=Snapshot(id=chosen.id, at=chosen.at),
            later=later and LaterBackup(later.id, task.at),
        )
        return describe_files(point, task, selection)

    def _write_staged(self, machine, service, names):
        (machine.root.path / f"staged-{service}").write_text(json.dumps(sorted(names)))

    def _switch(self, machine, task):
        assert machine.process(task.service) is None, "the data is replaced under its service"
        assert not self.shares.list_users(machine, task.service), "another member uses the data"
        staged = machine.root.path / f"staged-{task.service}"
        directory = get_data_dir(machine, task.service)
        directory.mkdir(parents=True, exist_ok=True)
        kept = machine.root.path / f"replaced-{task.service}-{task.generation}"
        if task.undone_generation:
            staged = kept.with_name(f"replaced-{task.service}-{task.undone_generation}")
        if not kept.exists():  # The task may be repeated.
            kept.write_text(json.dumps(sorted(list_data(machine, task.service))))
        if task.undo_id:
            record = [json.loads(kept.read_text()), clock.wall()]
            kept.with_name(f"{task.undo_id}-{task.service}").write_text(json.dumps(record))
        former = list(directory.iterdir())
        for path in former:
            path.unlink()
        for name in json.loads(staged.read_text()) if task.has_staged_data else ():
            (directory / name).touch()
        name = "replaced" if task.has_staged_data else "outdated"
        return f"{name}-{task.generation}" if former else ""

    def _take_copy(self, machine, task):
        self._copies[copy_id := next(self._ids)] = list_data(machine, task.service)
        return tasks.TakenCopy(id=copy_id, path="/data", free_port=40000)

    def _find_server(self, machine, name):
        server, sides = self._servers.get(name), self._fleet.network.sides
        is_up = server is not None and not server.is_killed
        if not is_up or sides.get(server.machine.address) != sides.get(machine.address):
            raise UnavailableError("the source", "does not respond")
        return server

    def _fetch_copy(self, machine, task):
        self._find_server(machine, task.key)
        self._write_staged(machine, task.service, self._copies[task.copy_id])


@contextmanager
def simulating_data_worker(fleet):
    worker = DataWorker(fleet)
    modules = (backup_scheduler, handlers, handover, service_data, source_handlers, standby_log)
    modules += (shared_data, database_checks, backup_copy, backup_offers)
    with ExitStack() as stack:
        for module in modules:
            stack.enter_context(patch.object(module, "run_task", worker.run_task))
        stack.enter_context(patch.object(share_watch, "run_probe", worker.shares.run_probe))
        stack.enter_context(patch.object(access, "run_in_thread", run_in_thread))
        stack.enter_context(patch.object(backup_copy, "has_repository", worker.has_repository))
        stack.enter_context(patch.object(backup_offers, "find_free_port", lambda _: 9641))
        yield worker
