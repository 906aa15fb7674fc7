"""Remember this machine's last deployment of a project, and recognize hosts that have missed it.

A host that was off during a restore still runs the project, with its own ring and its old data. It
cannot learn of the restore, except from a backup location that the new hosts write to as well. This
machine therefore records the *generation* of each service's data, which every restore raises.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from stead.files.project_directory import ProjectDirectory
from stead.files.project_translation import name_owner
from stead.hosts.local_state import get_last_hosts_path
from steadlib.errors import ConflictError, SteadError
from steadlib.files import make_dirs, write_atomic
from supervisor.fleet.messages import FleetState
from supervisor.model.backups.tasks import RestorePoint


class LastDeployment(Struct, frozen=True, kw_only=True):
    """What the project's ring had after a deployment. The hosts are entries, as in `root@web1`."""

    at: float = 0.0  # The time of its revision.
    hosts: tuple[str, ...] = ()
    unstopped_hosts: tuple[str, ...] = ()
    generations: dict[str, int] = {}  # By service.
    base_backups: tuple[str, ...] = ()  # Those that these generations were restored from.

    def continue_with(self, state: FleetState) -> LastDeployment:
        """Return the record of a later deployment. Data that was put back is still the same."""
        generations = {
            item.service: self.generations.get(item.service, 0)
            if item.is_returned
            else item.generation
            for item in state.data
        }
        return LastDeployment(
            at=_get_revision_time(state),
            hosts=tuple(state.declaration.hosts),
            unstopped_hosts=tuple(state.declaration.unstopped_hosts),
            generations=generations,
            base_backups=self.base_backups if generations == self.generations else (),
        )

    def list_missed_generations(self, state: FleetState) -> dict[str, int]:
        """Return the generations that are newer than the data of a ring, by service."""
        missed = {}
        for item in state.data:
            newest = max(self.generations.get(item.service, 0), item.newer_generation)
            if item.has_data and newest > item.generation:
                missed[item.service] = newest
        return missed

    def is_missed_by(self, state: FleetState) -> bool:
        """Return whether the project has continued without a ring's hosts."""
        is_abandoned = not state.declaration.hosts.keys().isdisjoint(self.unstopped_hosts)
        is_behind = is_abandoned and _get_revision_time(state) < self.at
        return is_behind or bool(self.list_missed_generations(state))

    def refuse_older_backups(self, points: Mapping[str, RestorePoint], state: FleetState) -> None:
        """Refuse the default choice of a restore if its data has been replaced since.

        `points` has that choice by service. The backups that replaced it can be restored again.
        """
        if any(point.backup_id in self.base_backups for point in points.values()):
            return
        present = {item.service: item.generation for item in state.data if not item.is_returned}
        for name, point in points.items():
            if point.generation < max(self.generations.get(name, 0), present.get(name, 0)):
                raise ConflictError(
                    f"the available backups of {name}",
                    "were all made before the data was last restored or moved; the newest is "
                    + point.describe(),
                    next="to restore it anyway, run the command again with "
                    + (f"the ID {point.backup_id}" if point.backup_id else "--at latest"),
                )


def _get_revision_time(state: FleetState) -> float:
    return max(state.history, key=lambda item: item.revision).at if state.history else 0.0


def _locate(checkout: ProjectDirectory) -> Path:
    name = f"deployment.{name_owner(checkout.project)}"
    return get_last_hosts_path(checkout.path.resolve(), name)


def read(checkout: ProjectDirectory) -> LastDeployment:
    with suppress(OSError, msgspec.DecodeError):
        return msgspec.json.decode(_locate(checkout).read_bytes(), type=LastDeployment)
    return LastDeployment()


def record(checkout: ProjectDirectory, state: FleetState) -> None:
    _write(checkout, read(checkout).continue_with(state))


def record_base_backups(checkout: ProjectDirectory, backup_ids: Collection[str]) -> None:
    _write(checkout, replace(read(checkout), base_backups=tuple(sorted(filter(None, backup_ids)))))


def _write(checkout: ProjectDirectory, deployment: LastDeployment) -> None:
    with suppress(OSError, SteadError):  # A read-only home must not fail a deployment.
        make_dirs(_locate(checkout).parent, mode=0o700)
        write_atomic(_locate(checkout), msgspec.json.encode(deployment), durable=False)
