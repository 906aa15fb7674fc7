"""Record each group's history in the ring and keep its past releases on this host.

A history lists the releases and configurations that a service group has run, so that a restore can
return to them. The ring's shared data consists of *records*. One host writes the histories for the
whole ring. It is the first reachable host whose Stead version supports them. Concurrent writers are
harmless, because readers add any missing entries (see core/history.py).

Every host saves a list of its own groups' past releases, so that `pkg uninstall` keeps them. It
also publishes which of them it does not have.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from hart.ident import Ident
from hart.installed.pins import restorable_file, restorable_releases
from hart.toml import dumps
from steadlib.errors import ConflictError, LimitError, SteadError
from steadlib.files import write_atomic
from steadlib.limits import HISTORY_GROUPS, HISTORY_POLL_S, HISTORY_RETENTION_S
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch
from supervisor.base.part import HostPart
from supervisor.cluster.rollout.core import document
from supervisor.features.restore.core import history
from supervisor.features.restore.core.history import GroupHistory
from supervisor.features.restore.wrong_clock import correct_times
from supervisor.model.groups import config
from supervisor.model.groups.jobs import all_jobs
from supervisor.model.spec.spec import ServiceGroup, Strategy

if TYPE_CHECKING:
    from supervisor.api.host import Host

# The interval for checking changes that depend only on time, such as the end of the retention
# period.
HISTORY_RECHECK_S: Final = 60.0


def read_history(host: Host, group: ServiceGroup) -> GroupHistory:
    """Return a group's history for reading, with implausible timestamps corrected."""
    return correct_times(collect_history(host, group), clock.wall())


def collect_history(host: Host, group: ServiceGroup) -> GroupHistory:
    """Return the stored history, extended with everything that has happened since."""
    stored = history.parse_history(host.records.get(history.key_of(group))) or GroupHistory()
    stored = stored.with_corrected_start(clock.wall())
    revisions: list[document.Rollout] = []
    for record in host.records.history(document.key_of(group)):
        if stored.covers_revision(record.version.major):
            continue
        rollout, _error = document.read_or_none(record, group)
        if rollout is not None:
            revisions.append(rollout)
    merged = stored.with_entries(revisions, host.group_configs.documents(group))
    return merged.with_sighting(
        host.census.members(group),
        clock.wall(),
        uses_rollouts=host.proposer.uses_rolling_strategy(group),
    )


def list_job_groups(host: Host) -> set[str]:
    """Return the groups of jobs, which have members only during a run."""
    return {
        str(job.group) for _, job in all_jobs(host.records, host.ring.members) if not job.process
    }


def is_history_writer(host: Host) -> bool:
    """Return whether this host is responsible for writing the ring's histories."""
    live_members = (member.id for member in host.ring.members.list_live_members())
    return (
        not host.ring.departure_reason and next(live_members, None) == host.rollouts.own_member_id
    )


class HistoryRecorder(HostPart):
    """The background task that records group histories and tracks their past releases."""

    name = "history"

    def __init__(self, host: Host) -> None:
        self._host = host
        # Each group's records and releases at the last poll.
        self._recorded_inputs: dict[str, object] = {}
        # The groups whose history can change only if their records or releases do.
        self._settled_groups = set[str]()
        # Each group's past releases, cached with the records they came from.
        self._release_cache: dict[ServiceGroup, tuple[object, list[Ident]]] = {}
        # Each service's past releases, other than the one that it is running.
        self._past_releases: dict[str, list[tuple[Ident, Path]]] = {}
        # The time since which each history key's group has had no members.
        self._unused_since: dict[str, float] = {}
        self._saved_releases: set[Ident] | None = None
        self._last_error = ""

    @property
    def retained_releases(self) -> set[Ident] | None:
        """The releases that this host keeps for restores, or None until they are known."""
        return self._saved_releases

    async def run(self) -> None:
        await self._host.sync.wait_for_initial_sync(timeout_s=60.0)
        changes = ChangeWatch(self._host.sync.services_notified)
        recheck_at = 0.0
        has_pending_work = True
        while True:
            await asyncio.sleep(HISTORY_POLL_S)
            # While there are past releases, keep polling to see whether they are installed.
            if not has_pending_work and not self._past_releases:
                await changes.wait_until_due(recheck_at)
            # The passage of time does not change any record, so recheck periodically.
            is_recheck_due = clock.now() >= recheck_at
            if is_recheck_due:
                recheck_at = clock.now() + HISTORY_RECHECK_S
                self._release_cache.clear()
            has_pending_work |= changes.consume_if_due() or is_recheck_due
            try:
                if has_pending_work:
                    await self._save_retained_releases()
                self._publish_missing_releases()
                if (
                    has_pending_work
                    and is_history_writer(self._host)
                    and not self._host.shutdown_reason
                    # A restore must not rely on a history that any host could have written.
                    and not self._host.records.is_locked
                ):
                    await self._record_all(recheck=is_recheck_due)
                has_pending_work = False
            except (SteadError, OSError) as error:
                self._warn(error)

    def _warn(self, error: Exception) -> None:
        if str(error) != self._last_error:
            self._host.journal.write(
                "ring", "history", f"cannot store the history: {error}", level="warning"
            )
        self._last_error = str(error)

    def _get_source_records(self, group: ServiceGroup) -> object:
        """Return a value that changes whenever a history's source documents change."""
        get = self._host.records.get
        return (
            get(history.key_of(group)),
            get(document.key_of(group)),
            get(config.make_config_key(group)),
        )

    # Releases on this host

    async def _save_retained_releases(self) -> None:
        """Save the list of past releases that must stay installed on this host."""
        host = self._host
        releases_by_group: dict[ServiceGroup, tuple[object, list[Ident]]] = {}
        self._past_releases = {}
        for service in list(host.services.values()):
            group = service.spec.service_group
            releases: list[Ident] = []
            if service.spec.strategy is Strategy.ROLLING:
                cached_records, releases = self._release_cache.get(group, (None, []))
                records = self._get_source_records(group)
                if cached_records != records:
                    releases = read_history(host, group).list_retained_releases(clock.wall())
                releases_by_group[group] = records, releases
            if past_releases := [
                (ident, host.root.package(ident)) for ident in releases if ident != service.release
            ]:
                self._past_releases[service.name] = past_releases
            else:
                service.published.set_missing_releases(())
        self._release_cache = releases_by_group
        releases_to_keep = {
            release for _, releases in releases_by_group.values() for release in releases
        }
        if self._saved_releases is None:
            self._saved_releases = await asyncio.to_thread(restorable_releases, host.root)
        if releases_to_keep != self._saved_releases:
            text = dumps({"releases": sorted(map(str, releases_to_keep))})
            await asyncio.to_thread(write_atomic, restorable_file(host.root), text.encode())
            self._saved_releases = releases_to_keep

    def _publish_missing_releases(self) -> None:
        """Publish which past releases are missing from this host.

        This checks the disk, because commands install and remove releases without involving the
        supervisor.
        """
        for name, past_releases in self._past_releases.items():
            if (service := self._host.services.get(name)) is not None:
                service.published.set_missing_releases(
                    tuple(release for release, path in past_releases if not path.is_dir())
                )

    # Histories in the ring

    async def _record_all(self, *, recheck: bool) -> None:
        """Update the history of each group whose records or running releases have changed.

        With `recheck`, also update the histories that time alone may have changed, and delete those
        that are no longer used.
        """
        host = self._host
        census = host.census
        groups = {name: ServiceGroup.parse(name) for name in census.groups}
        self._recorded_inputs = {
            name: group_state
            for name, group_state in self._recorded_inputs.items()
            if name in groups
        }
        self._settled_groups.intersection_update(groups)
        job_groups: set[str] | None = None  # Computed only if a group needs it.
        for name, group in groups.items():
            inputs = (
                self._get_source_records(group),
                {member.pkg for member in census.reachable_members(group)},
            )
            if self._recorded_inputs.get(name) == inputs and (
                not recheck or name in self._settled_groups
            ):
                continue
            self._settled_groups.discard(name)
            if job_groups is None:
                job_groups = list_job_groups(host)
            with suppress(ConflictError):  # Another host has written the history.
                try:
                    if name not in job_groups:
                        await self._record(group)
                except LimitError as error:
                    # Other groups may still fit. This group is retried at the next recheck.
                    self._warn(error)
                self._recorded_inputs[name] = inputs
            await asyncio.sleep(0)  # Let other tasks run between groups.
        if recheck:
            await self._delete_unused(groups.values())

    async def _record(self, group: ServiceGroup) -> None:
        host = self._host
        key = history.key_of(group)
        record = host.records.get(key)
        stored = history.parse_history(record)
        updated = collect_history(host, group)
        if updated == stored and updated.is_settled(host.census.members(group), clock.wall()):
            self._settled_groups.add(str(group))
        # An unreadable history may have been written by a later version.
        if stored is None or updated == stored:
            return
        # Once the ring has HISTORY_GROUPS histories, only existing ones are updated.
        if stored.first_stored_at or len(host.records.keys(history.KEY_PREFIX)) < HISTORY_GROUPS:
            updated = replace(updated, first_stored_at=updated.first_stored_at or clock.wall())
            body = updated.trim_to_limits(clock.wall()).body()
            if record is None or body != record.body:
                await host.ring.put(
                    key, body, expect=record.version.major if record is not None else 0
                )

    async def _delete_unused(self, groups: Iterable[ServiceGroup]) -> None:
        """Delete the history of any group that had no members for the whole retention period."""
        host, now = self._host, clock.now()
        unused = {*host.records.keys(history.KEY_PREFIX)} - {*map(history.key_of, groups)}
        self._unused_since = {key: self._unused_since.get(key, now) for key in unused}
        for key in [
            key for key, since in self._unused_since.items() if now - since >= HISTORY_RETENTION_S
        ]:
            await host.ring.put(key, None, expect=None)  # A body of None deletes the record.
