"""Prepare the release, install hooks, configuration and files for a service's start.

A failure is reported with its reason. The preparation is then retried with backoff, or immediately
when something changes.

A new release is on trial until the service has served with it for a while. It is rolled back if it
cannot be prepared, unless it is waiting for another service or the failure is temporary. An
unreachable depot or a full disk does not mean that the release is broken.

The files are rendered and written by config_files/configuration.py, as for a running service.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from hart.ident import Ident
from hart.image.settings import ImageSettings, read_image_settings
from hart.installed.tree import InstalledPackage
from hart.runtime.file_ownership import change_owner, is_ownership_current, read_recorded_owners
from hart.runtime.service_dir import is_directory, make_directories
from steadlib.errors import InputError, ServiceError, SteadError
from steadlib.files import translate_os_errors
from steadlib.limits import CRASH_LOOP_FAILURES, INITIAL_SYNC_WAIT_S
from steadlib.linux.service_user import create_service_user, derive_user_name, has_service_user
from steadlib.listing import summarize_names
from steadlib.recovery import Recovery, classify_error
from supervisor.base import clock
from supervisor.base.condition import wait_for_event
from supervisor.model.lifecycle import order, release_choice
from supervisor.model.lifecycle.events import Event
from supervisor.model.lifecycle.order import NotYetError, describe_cycle
from supervisor.model.lifecycle.restart_backoff import get_restart_delay
from supervisor.model.spec.spec import Topology
from supervisor.model.template_rendering.core.binds import NotFedError
from supervisor.model.template_rendering.release import (
    PreparedRelease,
    compute_cache_key,
    prepare_release,
)
from supervisor.model.template_rendering.secret_values import SecretsUnreadError
from supervisor.ring import permits
from supervisor.service.data.access import run_on_data
from supervisor.service.data.database_releases import find_release_for_data
from supervisor.service.data.guard import DataObstacle
from supervisor.service.data.image import plan_start
from supervisor.service.depot.release_check import check_release
from supervisor.service.part import ServicePart

if TYPE_CHECKING:
    from supervisor.service.instance import Service


def _format_hint(error: Exception) -> str:
    """Return the error's suggested next step in parentheses, or "" if it has none."""
    if isinstance(error, SteadError) and error.next:
        return f" ({error.next})"
    return ""


STOP_POLL_S: Final = 0.1
HABITAT_ELECTION_MIN: Final = 3  # The number of members with which Habitat elects a leader.


class Preparation(ServicePart):
    """The component that prepares a start and posts a PREPARED or BLOCKED event."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._retry_requested = asyncio.Event()  # Set when a blocked start should be retried.
        self.blocked_reason = ""  # The reason why the start is blocked.
        # Whether the start is blocked by another service or the ring rather than by an error.
        self.is_waiting = False
        self.keeps_rejecting_input = False  # Whether its templates or settings keep failing.
        self._cache_key: object = None  # The cache key of the service's `run.prepared`.
        self._is_changing_files = False
        self.awaits_data = False  # Whether this is an empty member of a group that has a founder.
        self._was_data_unavailable = False
        # Why the data must not be used. While this is set, the directory may be replaced.
        self.data_obstacle: DataObstacle | None = None
        self.waiting_release: PreparedRelease | None = None  # The last that has asked to start.
        self._was_unpermitted = False  # Whether the last attempt has lacked a permit.
        # The task that installs the release for a changed spec.
        self._fetch_task: asyncio.Task[None] | None = None

    def retry(self) -> None:
        self._retry_requested.set()

    async def run(self) -> None:
        """Choose and install the release and write its files, retrying until this succeeds."""
        service, host = self._service, self._service.host
        work_number = service.current_operation.number
        failed_attempts = 0  # The number of failed attempts, which determines the retry delay.
        consecutive_errors = 0  # The number of consecutive attempts that failed with a real error.
        self.blocked_reason, self.keeps_rejecting_input = "", False
        while True:
            self._retry_requested.clear()
            try:
                prepared = await self._prepare()
            except Exception as error:  # noqa: BLE001  Other services must keep running.
                reported_error = self._wrap_unexpected(error)
                # These errors mean that a bind, a secret or another service is not available yet.
                is_waiting = isinstance(error, (NotFedError, NotYetError))
                if (
                    not is_waiting
                    and classify_error(error) is Recovery.PERMANENT
                    and service.state_trial.on_failure(str(reported_error), started=False)
                ):
                    service.overlap.record_new_failure(str(reported_error))
                    continue  # The service was rolled back, so prepare the restored state at once.
                failed_attempts += 1
                consecutive_errors = 0 if is_waiting else consecutive_errors + 1
                hint = _format_hint(reported_error)
                if not self.blocked_reason or is_waiting != self.is_waiting:
                    host.sync.notify_services_soon()  # This host may have to poll the channel.
                self.blocked_reason = str(reported_error)
                self.is_waiting = is_waiting
                is_broken = consecutive_errors >= CRASH_LOOP_FAILURES
                self.keeps_rejecting_input = is_broken and isinstance(error, InputError)
                service.configuration.record_render_error(reported_error)
                service.secret_trial.on_blocked_start(reported_error)
                service.post_result(
                    work_number,
                    Event.BLOCKED,
                    f"{reported_error}{hint}",
                    broken=is_broken,
                )
                await wait_for_event(
                    self._retry_requested,
                    get_restart_delay(
                        host.settings.backoff, failed_attempts, host.random_source.random()
                    ),
                )
            else:
                self.blocked_reason, self.keeps_rejecting_input = "", False
                await self._post_prepared(work_number, prepared)
                return

    def _wrap_unexpected(self, error: Exception) -> Exception:
        """Return an expected error unchanged. Report a bug, and return it as a ServiceError."""
        if isinstance(error, (SteadError, OSError)):
            return error
        service = self._service
        return ServiceError(
            f"service {service.name}", service.error_boundary.report("start preparation", error)
        )

    async def _post_prepared(self, work_number: int, prepared: PreparedRelease) -> None:
        """Post the PREPARED event, unless the old instance of an update can simply continue."""
        service = self._service
        if service.overlap.has_old_instance and service.run.rendering is not None:
            if await service.overlap.try_resume_old(prepared, service.run.rendering):
                return
            if not prepared.plan.overlap:
                service.overlap.limit_to_hooks()
            await service.overlap.await_blocking_leftover()
        service.post_result(
            work_number,
            Event.PREPARED,
            f"{prepared.package.ident}: package, binds and configuration are ready",
            prepared,
        )

    async def _prepare(self) -> PreparedRelease:
        """Make one attempt to install the release and write its files."""
        service = self._service
        await service.host.sync.wait_for_initial_sync(INITIAL_SYNC_WAIT_S)
        self._require_group_state()
        self._require_permit()
        service.host.rollout_driver.before_start(service)
        read_at = clock.wall()
        await self._create_user(is_needed=service.spec.isolate)
        cached = self._get_cached_release()
        package = cached.package if cached is not None else await self._install_package()
        image = read_image_settings(package.metadata)
        if cached is None:
            await self._create_user(is_needed=image is not None)
            await service.data_notices.before_start(package)
        await service.host.depots.run_install_hooks(
            package, service.spec.hook_timeouts.get("install")
        )
        service.published.update()  # Its peers can list the service once it has a release.
        self._require_dependencies()
        prepared, cache_key = cached, self._cache_key
        if prepared is None:
            cache_key = compute_cache_key(package.path, service.spec, read_at=read_at)
            service.host.installed_packages.closure(package)  # This raises if one is missing.
            prepared = prepare_release(service.host, service.spec, package)
        guard = service.host.data_guard
        if (obstacle := guard.admit_to_share(service, prepared)) is not None:
            await self._require_own_data(obstacle)
        await service.relays.prepare(prepared, is_starting=True)
        self._require_leader_and_data(prepared)
        self._require_founding_members(prepared)
        try:
            rendering = service.configuration.render(prepared, waiting=True)
        except SecretsUnreadError as error:
            await service.host.secrets.read(error.missing)
            self._require_leader_and_data(prepared)  # The leader may have changed meanwhile.
            rendering = service.configuration.render(prepared, waiting=True)
        await self._create_directories(package, prepared)
        await self._require_own_data(guard.admit(service, prepared, rendering.context["cfg"]))
        if image is not None:
            await self._prepare_image(prepared, image)
        await service.role.before_start(prepared.account)
        service.configuration.write_files(prepared, rendering)
        service.files.write(prepared, force=True)
        service.run.set_release(prepared, rendering)
        self._cache_key = cache_key  # Until here, the key is that of the former release and spec.
        service.state_trial.record_started(package.ident)
        await service.host.firewall.prepare_start()
        return prepared

    async def _create_user(self, *, is_needed: bool) -> None:
        """Create the user of an isolated service or an image before its first start."""
        service, host = self._service, self._service.host
        if is_needed and host.can_switch_user and not has_service_user(service.name):
            await asyncio.to_thread(create_service_user, host.root.service(service.name))
            host.journal.write(
                "owner", service.name, f"created the user {derive_user_name(service.name)}"
            )

    def _require_group_state(self) -> None:
        """Raise NotYetError if a first start must wait to learn which release its group runs."""
        service = self._service
        spec = service.spec
        depends_on_ring = release_choice.needs_ring(spec) or bool(service.host.sync.hold_reason)
        is_first_start = service.records.current.choice is None
        if depends_on_ring and is_first_start and (wait_reason := service.host.sync.waiting_reason):
            raise NotYetError(
                f"service {service.name}",
                f"is waiting for the last good state of {spec.service_group}: {wait_reason}",
            )

    @property
    def awaits_permit(self) -> bool:
        """Whether the service has never run on this host, and may not until it has a permit.

        A job that a user runs once takes no part in its group, so it needs none.
        """
        service = self._service
        return (
            service.records.current.run.release is None
            and not service.spec.run_once
            and permits.lacks_permit(service.host.ring, str(service.spec.service_group))
        )

    def retry_if_permitted(self) -> None:
        if self._was_unpermitted and not self.awaits_permit:
            self.retry()

    def _require_permit(self) -> None:
        """Raise NotYetError if a first start would add a member that its group ignores."""
        service, group = self._service, str(self._service.spec.service_group)
        self._was_unpermitted = self.awaits_permit
        if self._was_unpermitted:
            service.host.sync.service_changed(immediately=False)  # Let the others name this host.
            raise NotYetError(
                f"service {service.name}",
                f"is waiting for a permit to run {group}, because the ring is locked",
                next=permits.suggest_permit(service.host.sys.hostname, group),
            )

    def _require_dependencies(self) -> None:
        """Raise NotYetError if another local service must start first."""
        service = self._service
        if unmet_dependency := order.describe_unmet_dependency(
            service.spec, service.dependency_states
        ):
            cycle = order.find_dependency_cycle(
                {name: sibling.spec for name, sibling in service.host.services.items()},
                service.name,
            )
            blocker = describe_cycle(cycle) if cycle else unmet_dependency
            raise NotYetError(f"service {service.name}", f"is waiting for {blocker}")

    async def _create_directories(
        self, package: InstalledPackage, prepared: PreparedRelease
    ) -> None:
        """Create the service's directories and give them to the service's user."""
        make_directories(
            prepared.service_dir, prepared.account, packages=self._list_package_dirs(package)
        )
        if prepared.data_mount is not None:  # The mount point for the service's data must exist.
            make_directories(prepared.data_mount.mount_point.parent, prepared.account)
        view = prepared.image_view.hook_view if prepared.image_view else prepared.private_view
        if view is not None:
            create = partial(view.create_directories, prepared.account)
            await run_on_data(prepared.service_dir, create)
        # Check without a thread, which would delay a restart. The owner is almost always correct.
        if not is_ownership_current(prepared.service_dir, prepared.account):
            await self._change_owner(prepared)

    @property
    def is_changing_files(self) -> bool:
        """Whether the workers and jobs must stop, because their files move or get a new owner."""
        return self._is_changing_files or self.data_obstacle is not None

    @asynccontextmanager
    async def _pause_workers(self, *, is_needed: bool = True) -> AsyncIterator[None]:
        service, changed = self._service, self._service.host.changed
        self._is_changing_files = is_needed
        try:
            if is_needed and not service.are_extra_processes_down:
                service.queue_rerender()
                while not service.are_extra_processes_down:
                    await changed.wait_for_change_since(changed.count, STOP_POLL_S)
            yield
        finally:
            self._is_changing_files = False

    async def _prepare_image(self, prepared: PreparedRelease, image: ImageSettings) -> None:
        """Unpack an image and set up its volumes. Stop the processes that would be in the way."""
        service = self._service
        plan = partial(plan_start, prepared.service_dir, prepared.package, image)
        start = await run_on_data(prepared.service_dir, plan)
        if not start.can_share_volumes:
            service.overlap.limit_to_hooks()
        if service.overlap.has_old_instance and start.is_disruptive:
            service.host.journal.write(
                "service", service.name, "stopping the old instance first: the image has data"
            )
            await service.overlap.stop_old_instance()
            start = await run_on_data(prepared.service_dir, plan)
        if start.discarded:
            message = f"the new image starts without {summarize_names(start.discarded)}"
            service.host.journal.write("service", service.name, message)
        if start.setup is None:
            return
        async with self._pause_workers():
            with translate_os_errors(prepared.service_dir):
                set_up = partial(start.setup.apply, image.root_digest)
                await run_on_data(prepared.service_dir, set_up)
        if start.rescued is not None:
            message = f"{start.rescued.problem}; added {start.rescued.volumes.format_settings()}"
            service.host.journal.write("service", service.name, message, level="warning")

    async def _change_owner(self, prepared: PreparedRelease) -> None:
        """Stop the processes of the previous user, and give its files to the new one.

        Those processes would lose access to their data, and add files with the previous owner.
        """
        service = self._service
        # Without a record, an older version of Stead has started the service as the same user.
        async with self._pause_workers(is_needed=bool(read_recorded_owners(prepared.service_dir))):
            # A reverse proxy has no data, and stopping it would wait for all open streams.
            must_stop = service.overlap.has_old_instance_of_other_user(prepared)
            if must_stop and not prepared.receives_routes:
                await service.overlap.stop_old_instance()
            change = partial(change_owner, prepared.service_dir, prepared.account)
            message = await run_on_data(prepared.service_dir, change)
        if message:
            service.host.journal.write("owner", service.name, message)

    def require_leader(self) -> None:
        """Raise NotYetError if the service's group requires a leader and has none."""
        service, group = self._service, self._service.spec.service_group
        if (
            service.spec.topology is Topology.LEADER
            and service.host.census.lease_token(group) is None
        ):
            raise NotYetError(
                f"service {service.name}",
                f"is waiting for a leader of {group}: "
                f"{service.host.leases.explain_no_leader(group)}",
            )

    def _require_leader_and_data(self, prepared: PreparedRelease) -> None:
        """Raise NotYetError until there is a leader, and an empty member can get the data."""
        service, group = self._service, self._service.spec.service_group
        leases = service.host.leases
        self.waiting_release = prepared
        self.awaits_data = (
            service.spec.topology is Topology.LEADER
            and prepared.templates.uses_founder
            and leases.is_host_empty(group)
        )
        if self.awaits_data:
            service.published.update()
        self.require_leader()
        if self.awaits_data and (reason := leases.explain_wait_for_data(group)):
            self._was_data_unavailable = True
            raise NotYetError(
                f"service {service.name}",
                f"is waiting for the data of {group}: {reason}",
                next=f"stead lease status {group}",
            )
        self.awaits_data = False

    async def _require_own_data(self, obstacle: DataObstacle | None) -> None:
        """Stop all processes and raise NotYetError, unless the host has the service's data."""
        service = self._service
        self.data_obstacle = obstacle
        if obstacle is None:
            return
        service.queue_rerender()  # This stops the workers and jobs.
        if service.overlap.has_old_instance:
            await service.overlap.stop_old_instance()
        if obstacle.is_failure:
            service.host.rollout_driver.on_failure(service, f"the service {obstacle.reason}")
        raise NotYetError(f"service {service.name}", obstacle.reason, next=obstacle.next_step)

    def retry_if_data_is_available(self) -> None:
        leases, group = self._service.host.leases, self._service.spec.service_group
        if self._was_data_unavailable and not leases.explain_wait_for_data(group):
            self._was_data_unavailable = False
            self.retry()

    def _require_founding_members(self, prepared: PreparedRelease) -> None:
        """Raise NotYetError if a Habitat package would found its cluster with too few members.

        Such a package relies on its peers being loaded once there is a leader. In Stead, hosts can
        vote without having loaded the service.
        """
        service, group = self._service, self._service.spec.service_group
        if (
            service.spec.topology is not Topology.LEADER
            or prepared.package.metadata.strict_templates
            or not prepared.templates.may_read("svc", "members")
            or service.records.current.run.release is not None
        ):
            return
        census, elector_count = service.host.census, service.host.leases.count_electors(group)
        if census.members(group):  # A member has already started.
            return
        loaded = sum(member.is_reachable for member in census.inactive.get(str(group), ()))
        if loaded < (required := min(HABITAT_ELECTION_MIN, elector_count)):
            raise NotYetError(
                f"service {service.name}",
                f"is waiting for {required} members of {group}, of which {loaded} are loaded",
                next="load the service on more hosts, or declare a smaller electorate",
            )

    @property
    def is_release_missing(self) -> bool:
        """Whether the release that the spec requires has yet to be installed."""
        return self.find_package() is None

    def find_package(self) -> InstalledPackage | None:
        """Return the release that the next start would run, if it is installed."""
        return self._service.host.installed_packages.find(self._choose_ident())

    @property
    def is_fetching(self) -> bool:
        return self._fetch_task is not None and not self._fetch_task.done()

    def install_in_background(self, on_done: Callable[[], None]) -> None:
        """Install the spec's release in the background while the current process serves.

        `on_done` is called afterwards to replace the process. If the process exits or is stopped
        first, the task is cancelled and the next start installs and runs the release.
        """
        self.before_stop()
        self._fetch_task = self._service.error_boundary.spawn(
            partial(self._fetch, on_done), "downloading the new release"
        )

    def before_stop(self) -> None:
        if self._fetch_task is not None:
            self._fetch_task.cancel()
            self._fetch_task = None

    async def _fetch(self, on_done: Callable[[], None]) -> None:
        """Install the release, retrying after temporary errors, and call `on_done`.

        A permanent error also ends the wait, so that the start can report it.
        """
        service = self._service
        host = service.host
        spec = service.spec
        failures = 0
        while service.spec is spec:
            self._retry_requested.clear()
            ident = self._choose_ident()
            try:
                await check_release(host, spec, ident)
                await host.depots.find_or_install(spec.url, ident, channel=spec.channel)
            except (SteadError, OSError) as error:
                if classify_error(error) is not Recovery.PERMANENT:
                    failures += 1
                    service.set_state_reason(
                        f"keeping the current release until {ident} is installed: {error}",
                        level="warning",
                    )
                    await wait_for_event(
                        self._retry_requested,
                        get_restart_delay(
                            host.settings.backoff, failures, host.random_source.random()
                        ),
                    )
                    continue
            if service.spec is spec:
                self._fetch_task = None
                on_done()
            return

    def forget_release(self) -> None:
        """Make the next start prepare its release anew."""
        self._cache_key = None

    def _get_cached_release(self) -> PreparedRelease | None:
        """Return the last prepared release if it is still desired and its inputs are unchanged.

        Reusing it keeps restarts fast.
        """
        spec, prepared = self._service.spec, self._service.run.prepared
        choice = release_choice.keep_matching_choice(spec, self._service.records.current.choice)
        if (
            prepared is None
            or choice is None
            or choice.release != prepared.package.ident
            or self._cache_key is None
        ):
            return None
        if compute_cache_key(prepared.package.path, spec) != self._cache_key:
            return None
        is_installed = all(map(is_directory, self._list_package_dirs(prepared.package)))
        return prepared if is_installed else None

    def _list_package_dirs(self, package: InstalledPackage) -> list[Path]:
        """Return the directories of the package and its dependencies."""
        return [
            self._service.host.root.package(ident)
            for ident in (package.ident, *package.metadata.tdeps)
        ]

    def _choose_ident(self) -> Ident:
        """Return the ident of the release to run.

        Prefer the recorded release, then the newest installed one that opens the data, and
        otherwise let the depot resolve the spec's ident.
        """
        spec, service = self._service.spec, self._service
        choice = release_choice.keep_matching_choice(spec, service.records.current.choice)
        if choice is not None:
            return choice.release
        package = find_release_for_data(service.host.installed_packages, spec.ident, spec.name)
        return package.ident if package else spec.ident

    async def _install_package(self) -> InstalledPackage:
        """Return the package to run, installing it from the depot if necessary."""
        service, spec = self._service, self._service.spec
        ident = self._choose_ident()
        await check_release(service.host, spec, ident)
        package = await service.host.depots.find_or_install(spec.url, ident, channel=spec.channel)
        if release_choice.keep_matching_choice(spec, service.records.current.choice) is None:
            service.state_trial.select_release(package.ident)
        return package
