"""Remove the releases and archives that the supervisor has downloaded and no longer needs.

A removal is planned in a thread while services keep changing. Back on the event loop, the plan is
dropped if any of its inputs has changed. Otherwise the releases are renamed in that same step, so
a service can never start from a release that is being deleted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from hart.ident import Ident
from hart.installed import garbage
from hart.installed.added_files import summarize_files
from steadlib.errors import SteadError
from supervisor.base import clock
from supervisor.base.condition import sleep_until_tick
from supervisor.base.part import HostPart
from supervisor.features.restore.recorder import HistoryRecorder

if TYPE_CHECKING:
    from supervisor.api.host import Host
    from supervisor.service.instance import Service

POLL_S: Final = 15.0  # A poll reads only memory, unless the needed releases have changed.
RESCAN_S: Final = 3600.0  # A rescan notices what other processes have changed on disk.
# By default, a service without a history can go back to the release before a bad one.
KEPT_RELEASES: Final = 3


class Demand(Struct, frozen=True):
    """The idents in the specs of the loaded services, and the exact releases that are needed."""

    services: frozenset[Ident]
    releases: frozenset[Ident]


class PackageCleaner(HostPart):
    name = "package cleanup"

    def __init__(self, host: Host) -> None:
        self._host = host
        self._warnings: set[str] = set()

    async def run(self) -> None:
        cleaned_for: Demand | None = None
        rescan_at = 0.0
        while True:
            await sleep_until_tick(POLL_S)
            demand = self._collect_demand()
            if demand is None or (demand == cleaned_for and clock.now() < rescan_at):
                continue
            try:
                async with self._host.depots.install_lock:
                    if not await self._clean(demand):
                        continue
            except (SteadError, OSError) as error:
                self._warn({f"cannot remove old releases: {error}"})
            cleaned_for, rescan_at = demand, clock.now() + RESCAN_S

    def _collect_demand(self) -> Demand | None:
        """Return what this host needs, or None while the supervisor starts or stops."""
        host = self._host
        retained = host.parts[HistoryRecorder].retained_releases
        if retained is None or host.shutdown_reason:
            return None
        releases: set[Ident | None] = {*retained}
        for service in host.services.values():
            releases.update(_iter_releases(service))
            if rollout := host.rollouts.get_rollout(service.spec.service_group):
                releases |= {rollout.base.release, rollout.target.release}
        in_use = frozenset(filter(None, releases))
        return Demand(
            services=frozenset(service.spec.ident for service in host.services.values()),
            releases=in_use | host.depots.settle_downloads(in_use),
        )

    async def _clean(self, demand: Demand) -> bool:
        """Remove what is not needed, or return False if a concurrent change prevents that."""
        tree, downloads = self._host.installed_packages, self._host.depots.downloads
        disk_state, plan = await asyncio.to_thread(self._plan, demand)
        if self._collect_demand() != demand:
            return False
        if plan.remove:
            if not tree.retire(plan.remove, only_if=lambda: self._read_disk_state() == disk_state):
                return False
            for ident in plan.remove:
                self._host.journal.write("update", "cleanup", f"removed the unused release {ident}")
        await asyncio.to_thread(tree.sweep_temporary)
        await asyncio.to_thread(downloads.delete_orphaned_archives, keep=demand.releases)
        self._warn(
            {
                f"kept {kept.ident}, which {kept.why} ({summarize_files(kept.files, 3)}); to "
                f"delete them: stead pkg uninstall {kept.ident} --delete-added"
                for kept in plan.kept
                if kept.files
            }
        )
        return True

    def _read_disk_state(self) -> object:
        host = self._host
        return (
            host.installed_packages.list_directories(),
            host.depots.downloads.list_archive_names(),
        )

    def _plan(self, demand: Demand) -> tuple[object, garbage.RemovalPlan]:
        """Return the state of the disk, and the plan that is valid for that state."""
        tree = self._host.installed_packages
        disk_state = self._read_disk_state()
        packages = tree.list()
        installed = [package.ident for package in packages]
        keep_latest = self._host.settings.keep_latest_packages
        candidates = garbage.choose_cleanup_candidates(
            installed,
            owned=self._host.depots.downloads.select(installed),
            services=demand.services,
            standalone=[
                package.ident
                for package in packages
                if package.metadata.is_service
                or package.metadata.bundle is not None
                or any(
                    (package.path / "hooks" / name).exists() for name in ("install", "uninstall")
                )
            ],
            keep_latest=KEPT_RELEASES if keep_latest is None else keep_latest,
            includes_unowned=keep_latest is not None,
        )
        return disk_state, tree.plan_unused(candidates, pinned=demand.releases)

    def _warn(self, warnings: set[str]) -> None:
        for warning in sorted(warnings - self._warnings):
            self._host.journal.write("update", "cleanup", warning, level="warning")
        self._warnings = warnings


def _iter_releases(service: Service) -> Iterator[Ident | None]:
    """Yield the releases that a service runs, is moving to, or may return to."""
    record = service.records.current
    yield from (service.release, record.previous, record.coming)
    good_states = (record.good.last_serving, record.good.last_stable)
    for state in (record.run, record.beside, record.choice, record.available, *good_states):
        if state is not None:
            yield state.release
    if record.choice is not None:
        yield record.choice.fallback_release
    if service.spec.ident.is_full:
        yield service.spec.ident
    for process in service.processes.values():
        yield from _iter_releases(process)
