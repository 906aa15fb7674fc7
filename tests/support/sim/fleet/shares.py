"""Stand-ins for shared storage, for the probe that checks it and for the worker that uses it.

Every host has the first share at every mount point, unless `mounts` says otherwise.
"""

import asyncio
import shutil
from collections import Counter
from copy import deepcopy
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from unittest.mock import patch

from hart.runtime.local_files import SHARE_FILE
from steadlib.errors import ConflictError, UnavailableError
from steadlib.limits import GIB
from supervisor.fleet.core.shared_data_rules import Fault, Probe
from supervisor.model.backups.tasks import ShareAction
from supervisor.model.disk_space import DiskSpace
from tests.support.sim.fleet.patches import get_loop

FIRST = "first"


@dataclass
class Directory:
    """One service's directory on one share. `path` has its files."""

    name: str
    path: Path
    share_id: str = ""
    closed_by: str = ""
    challenges: dict = field(default_factory=dict)
    incoming: dict = field(default_factory=dict)  # The names of each host's files to be added.


def list_files(directory):
    return sorted(directory.glob("[0-9]*"))


async def run_in_thread(work, **_):
    """Replace the thread of an access to a share."""
    loop = get_loop()

    def work_in_own_thread():
        with patch.object(loop, "call_soon_threadsafe", loop.call_soon):
            return work()

    return await loop.run_in_executor(None, work_in_own_thread)


class Shares:
    """`mounts` has each host's share or None. `hung` has hosts, and `problem` fails moves.

    `errors` has the number of each host's next probes that fail.
    """

    def __init__(self):
        self.mounts, self.hung, self.problem = {}, set(), ""
        self.errors = Counter()
        self.space = DiskSpace(free=10 * GIB, size=20 * GIB)
        self._directories, self._attached, self._numbers = {}, {}, count(1)

    def find_attached(self, host, service):
        return self._attached.get((host.name, host.boot_count, service))

    def locate(self, host, service):
        attached = self.find_attached(host, service)
        return attached.path if attached else host.root.service(service) / "data"

    def list_users(self, host, service):
        """Return the hosts on which the service runs with the same shared files."""
        directory = self.find_attached(host, service)
        running = (other for other in host.fleet.hosts if other.process(service))
        return [
            item for item in running if directory and self.find_attached(item, service) is directory
        ]

    def clone(self, name):
        """Create a share that is a copy of the first one, as a snapshot would be."""
        for (share, key), directory in list(self._directories.items()):
            if share == FIRST:
                copy = self._directories[name, key] = deepcopy(directory)
                copy.path = shutil.copytree(directory.path, f"{directory.path}-{name}")
                copy.path = Path(copy.path)

    def _open(self, host, name):
        if (share := self.mounts.get(host.name, FIRST)) is None:
            return None
        if (share, name) not in self._directories:
            path = host.root.path.parent / f"share-{next(self._numbers)}"
            path.mkdir()
            self._directories[share, name] = Directory(name, path)
        return self._directories[share, name]

    async def run_probe(self, request):
        host, service = get_loop().machine, Path(request.data_dir).parent.name
        await asyncio.sleep(0.03)
        if host.name in self.hung:
            await asyncio.Event().wait()
        if self.errors[host.name]:
            self.errors[host.name] -= 1
            return Probe(fault=Fault.FAILING, error="Stale file handle")
        if (directory := self._open(host, request.directory)) is None:
            return Probe(fault=Fault.UNMOUNTED)
        if request.share_id not in ("", directory.share_id):
            return Probe(fault=Fault.FOREIGN)
        is_attached = bool(request.share_id) and self.find_attached(host, service) is directory
        if not is_attached:
            directory.challenges[request.member_id] = request.challenge
        files = list_files(directory.path) if is_attached else []
        return Probe(
            is_attached=is_attached,
            closed_by=directory.closed_by if request.share_id else "",
            responses={
                text: directory.challenges.get(key) == text
                for key, text in request.challenges.items()
            },
            space=self.space if is_attached else None,
            is_empty=not files,
            has_files=bool(files),
            database=next((path.name for path in files if path.suffix == ".db"), ""),
        )

    def use(self, host, task):
        key, local = (
            (host.name, host.boot_count, task.service),
            host.root.service(task.service) / "data",
        )
        is_copy = task.action in (ShareAction.COPY_IN, ShareAction.COPY_OUT)
        assert is_copy or host.process(task.service) is None, "the data changes under its service"
        if task.action in (ShareAction.DETACH, ShareAction.LEAVE):
            self._attached.pop(key, None)
            if task.action is ShareAction.LEAVE:
                local.with_name(SHARE_FILE).unlink(missing_ok=True)
            return ""
        directory = self._identify(host, task)
        if self.problem and task.action in (ShareAction.MOVE_IN, ShareAction.MOVE_OUT):
            raise ConflictError("the move", self.problem)
        if task.action is ShareAction.MOVE_IN:
            names = (path.name for path in list_files(local))
            missing = [name for name in names if not (directory.path / name).exists()]
            directory.incoming[task.member_id] = missing
        elif task.action is ShareAction.ATTACH:
            for name in directory.incoming.pop(task.member_id, ()) if task.adds_files else ():
                shutil.copy(local / name, directory.path)
            directory.closed_by = (
                "" if directory.closed_by == task.member_id else directory.closed_by
            )
            for path in list_files(local):
                path.unlink()
            local.parent.mkdir(parents=True, exist_ok=True)
            local.with_name(SHARE_FILE).write_text(task.directory)
            self._attached[key] = directory
        elif task.action is ShareAction.MOVE_OUT:
            assert not self.list_users(host, task.service), "another member uses the data"
            directory.closed_by = task.member_id
            del self._attached[key]
            local.with_name(SHARE_FILE).unlink()
            shutil.copytree(directory.path, local, dirs_exist_ok=True)
        return directory.share_id

    def _identify(self, host, task):
        directory = self._open(host, task.directory)
        if (
            directory is None
            or host.name in self.hung
            or task.share_id not in ("", directory.share_id)
        ):
            raise UnavailableError(task.directory, "has changed")
        if not task.share_id and (directory.closed_by or not directory.share_id):
            directory.share_id, directory.closed_by = f"id{next(self._numbers)}", ""
            for path in list_files(directory.path):
                path.unlink()
        return directory
