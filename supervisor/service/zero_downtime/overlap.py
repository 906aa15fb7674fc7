"""Run the old and the new instance of a service side by side for a zero-downtime update.

The old instance keeps serving until the new one does. The decisions are made in
lifecycle/overlap.py.

- `Service` starts the new instance in the usual way. This module keeps the old instance's process
  and its record, the saved state of the process. That record is the authoritative one on disk while
  the old instance serves.
- In the holder, the instance that receives requests has the plain service name, so that every
  version of Stead can find it. The other instance has the suffix `NEXT_SUFFIX` or `FORMER_SUFFIX`.
- If a previous supervisor left two instances, the one with a suffix is stopped.
- The pre-stop hook and load balancer deregistration are skipped as long as another instance
  receives the requests.
- If the instances cannot run side by side, the old one still serves while the new release's hooks
  run. It then becomes the current process again, and gets an ordinary stop with all of its hooks.
- The old instance has its own state machine (`OldInstance`). It starts as SERVING. After the new
  instance takes over, it waits in STANDBY, so that traffic can be routed back after a failure. Once
  the new instance has served for its trial period, the old one is FINISHING its last requests.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, assert_never

from msgspec.structs import replace

from hart.ident import Ident
from hart.version import ident_key
from steadlib.errors import ConflictError, SteadError
from supervisor.base import clock
from supervisor.holder.client.connection import Exited, build_exit_event
from supervisor.holder.protocol import HeldProcess
from supervisor.model.lifecycle.events import Event, ServiceEvent, ServiceHealth, ServiceState
from supervisor.model.lifecycle.overlap import (
    ACCEPT_GRACE_S,
    FALLBACK_STATES,
    ROLLBACK_STATES,
    HandoverStep,
    NewInstance,
    OldInstance,
    OldInstanceState,
)
from supervisor.model.storage.record import RunRecord
from supervisor.model.template_rendering.release import PreparedRelease, Rendering
from supervisor.service.part import ServicePart
from supervisor.service.port_conflict import PORT_IN_USE
from supervisor.service.run import reuseport_filter, sockets
from supervisor.service.run.connections import Wait
from supervisor.service.run.process import KILL, TERM
from supervisor.service.run.requests import has_requests
from supervisor.service.run.reuseport_filter import NEW_INSTANCE, OLD_INSTANCE
from supervisor.service.run.run import ServiceRun
from supervisor.service.zero_downtime import memory

if TYPE_CHECKING:
    from supervisor.service.instance import Service

# How long the new instance of a service with domains stays ready before it receives requests. Many
# crashes happen this early.
WARM_UP_S: Final = 10.0
# Suffixes for the service name. A process defined in a plan cannot have these names.
NEXT_SUFFIX, FORMER_SUFFIX = "._next", "._former"
POLL_S: Final = 5.0  # The polling interval when no change is signalled.
# The uptime after which a process is assumed to have opened its port.
PORT_OPEN_GRACE_S: Final = 60.0
# The interval between checks for unfinished requests. Each check reads all of the host's
# connections.
DRAIN_POLL_S: Final = 0.5
# The interval between checks for whether the new instance has opened its port.
LISTEN_POLL_S: Final = 0.2


class Overlap(ServicePart):
    """The component that manages a service's old instance during an update.

    `rollback_reason` is the reason why the last new instance was abandoned in favor of the old one.
    """

    def __init__(self, service: Service) -> None:
        self._service = service
        self._old_run: ServiceRun | None = None
        self._old_machine = OldInstance(stop_timeout_s=0.0)
        self._old_record = RunRecord()
        # The release and the file digests of the last new instance.
        self._last_attempt: tuple[Ident, dict[str, str]] | None = None
        self._failure_reason = ""  # The reason why the last new instance failed.
        # Whether the old instance must stop before the new one can start.
        self._must_stop_first = False
        # Whether it may serve only while the new release's hooks run.
        self._is_only_for_hooks = False
        self._postponed_restart: ServiceEvent | None = None
        self._restart_awaiting_memory: ServiceEvent | None = None
        # False once a new instance has failed because the old one occupied its port.
        self._is_port_shareable = True
        # A release that has failed without opening its port. It may be broken, or unable to share.
        self._silent_release: Ident | None = None
        self._new_is_listening = True  # Whether the new instance has opened its port.
        # Whether the new instance was serving, and was then found to have opened its port.
        self._new_can_take_over = False
        self._new_has_traffic = False  # Whether the new instance has been given traffic.
        # Whether the new instance has been assigned a name and is being started.
        self._is_starting = False
        self._handover_holders: set[object] = set()  # The checks that have yet to approve.
        self._lock = asyncio.Lock()
        self.failed_hook = ""  # The hook in which the last new instance failed, if any.
        self.rollback_reason = ""

    # --- State read by other components

    @property
    def has_old_instance(self) -> bool:
        """Whether an old instance exists."""
        return self._old_run is not None

    def has_old_instance_of_other_user(self, prepared: PreparedRelease) -> bool:
        old_release = self._old_run.prepared if self._old_run is not None else None
        return old_release is not None and old_release.account.uid != prepared.account.uid

    @property
    def is_old_available(self) -> bool:
        """Whether the old instance is serving or could resume serving at any moment."""
        return (
            self._old_run is not None
            and self._old_machine.state in FALLBACK_STATES
            and self._old_run.process.is_alive
        )

    @property
    def serving_old_run(self) -> ServiceRun | None:
        """The old instance if it receives the requests or is about to get them back, else None."""
        if self._old_run is None or not self.is_old_available:
            return None
        has_handed_over = (
            self._old_run.process.holder_name != self._service.name
            and self._service.machine.serving
            and not self._old_machine.is_new_instance_withdrawn
        )
        return None if has_handed_over else self._old_run

    @property
    def replaced_instance(self) -> tuple[ServiceRun, OldInstanceState] | None:
        """The old instance and its state if it no longer receives requests, else None."""
        if self._old_run is None or self.serving_old_run is not None:
            return None
        return self._old_run, self._old_machine.state

    @property
    def warm_up_s(self) -> float:
        """The warm-up period for a new instance that starts now.

        A downgrade has no warm-up, because a problem with the current release may be the reason for
        it. Neither has the replacement of an instance that may still use a former leader, or a
        password that its server refuses.
        """
        old_run = self.serving_old_run
        release = self._service.release
        configured_s = self._service.spec.warm_up_s
        if (
            old_run is None
            or old_run.prepared is None
            or release is None
            or ident_key(release) < ident_key(old_run.prepared.package.ident)
            or self._follows_new_leader
        ):
            return 0.0
        if configured_s is not None:
            return configured_s
        return WARM_UP_S if self._has_domains else 0.0

    @property
    def _follows_new_leader(self) -> bool:
        old, new = self._old_record, self._service.records.current.run
        return (old.release, old.revision) == (new.release, new.revision) and any(
            new.bound_leaders.get(name, leader) != leader
            for name, leader in old.bound_leaders.items()
        )

    @property
    def _has_domains(self) -> bool:
        member = self._service.published.last_member
        return member is not None and member.web is not None

    @property
    def old_ready_at(self) -> float:
        """The Unix time at which the old instance became ready."""
        return self._old_record.ready_at

    @property
    def can_start_alongside(self) -> bool:
        """Whether a new instance can start alongside the current one."""
        return self._can_keep_current and self._may_overlap and self._can_share_port

    @property
    def can_run_hooks_alongside(self) -> bool:
        """Whether the next start has a release hook during which the current instance can serve."""
        service = self._service
        is_main_process = service.name == service.spec.name
        if not is_main_process or not self._can_keep_current:
            return False
        try:
            package = service.preparation.find_package()
            if package is None or not (package.path / "hooks/release").is_file():
                return False
            return service.release_hook.is_due_beside_old_instance(service.prepare_package(package))
        except SteadError, OSError:
            return True  # The start will fail, and the current instance can then continue.

    @property
    def _can_keep_current(self) -> bool:
        """Whether the current instance can become the old one.

        This is false if it could not be given the service's name in the holder. It is also false
        if the instance has exited, since its exit event may already be queued.
        """
        process = self._service.run.process
        return (
            self._is_current_working
            and self._old_run is None
            and process.holder_name == self._service.name
            and process.is_alive
        )

    @property
    def _can_share_port(self) -> bool:
        """Whether two instances can share a port."""
        prepared = self._service.run.prepared
        choice = self._service.records.current.choice
        is_retry = choice is not None and choice.release == self._silent_release
        return (
            prepared is None
            or not prepared.opens_own_ports
            or (self._is_port_shareable and not is_retry)
        )

    async def can_update_without_downtime(self) -> bool:
        """Return whether an update would keep an instance serving at all times.

        Only the current instance matters, because an update waits for any older instance to exit.
        """
        service = self._service
        is_supported = self._may_overlap and self._can_share_port
        # The update may be a retry of the silent release.
        if not is_supported or self._silent_release or await self.describe_memory_shortage():
            return False
        return await asyncio.to_thread(
            sockets.can_share, self._holder_socket, service.run.process.holder_name
        )

    async def describe_memory_shortage(self) -> str:
        """Describe the memory shortage that rules out a second instance, or return "".

        If memory is short, the old instance is stopped first.
        """
        process = self._service.run.process
        if process.pid is None:
            return ""
        return await asyncio.to_thread(memory.check_memory, process.pid, process.start_id)

    @property
    def _may_overlap(self) -> bool:
        """Whether the plan and the state of the current instance allow an overlap."""
        return self._service.machine.plan.overlap and self._is_current_working

    @property
    def _is_current_working(self) -> bool:
        """Whether the current instance is healthy, as an old instance is assumed to be."""
        machine = self._service.machine
        return machine.state is ServiceState.READY and machine.health is not ServiceHealth.UNHEALTHY

    def try_postpone(self, restart_event: ServiceEvent) -> bool:
        """Postpone a restart until the old instance exits, and return whether it was postponed.

        Waiting allows the next instance to start alongside the current one. A restart that rolls
        back to the old instance is not postponed.
        """
        if self._old_run is None or not self._may_overlap or self.serving_old_run is not None:
            return False
        if self._is_rollback_to_old:
            self._postponed_restart = None
            return False
        self._postponed_restart = restart_event
        self._service.set_state_reason(
            "the update is waiting for the old instance to finish its requests"
        )
        return True

    @property
    def _is_rollback_to_old(self) -> bool:
        """Whether the old instance runs the desired release and has not been told to stop."""
        run, choice = self._old_run, self._service.records.current.choice
        if (
            run is None
            or run.prepared is None
            or choice is None
            or not run.process.is_alive
            or self._old_machine.state not in ROLLBACK_STATES
        ):
            return False
        old_release = run.prepared.package.ident
        return choice.release == old_release and choice.release != self._service.release

    @property
    def is_restart_deferred(self) -> bool:
        """Whether a restart is waiting for memory or for the old instance to exit."""
        return self._postponed_restart is not None or self._restart_awaiting_memory is not None

    def wait_for_memory(self, restart_event: ServiceEvent, shortage: str) -> None:
        """Defer a restart until memory may be available, replacing any deferred restart."""
        service = self._service
        is_waiting = self._restart_awaiting_memory is not None
        self._restart_awaiting_memory = restart_event
        service.set_state_reason(f"the update is postponed: {shortage}")
        if not is_waiting:
            service.host.tasks.create_task(self._retry_restart(), name=f"{service.name} memory")

    async def _retry_restart(self) -> None:
        await asyncio.sleep(POLL_S)
        restart_event, self._restart_awaiting_memory = self._restart_awaiting_memory, None
        if (
            restart_event is not None
            and self._service.spec.should_run
            and not self._service.is_unloading
        ):
            self._service.post(restart_event)

    def is_old_instance(self, start_id: str) -> bool:
        """Return whether the start ID belongs to the old instance."""
        return self._old_run is not None and self._old_run.process.start_id == start_id

    # --- Updates

    def clear_failure(self) -> None:
        self.rollback_reason = self.failed_hook = ""

    @property
    def awaits_handover(self) -> bool:
        """Whether the new instance is able to serve while the old one still gets the requests."""
        return (
            self.serving_old_run is not None
            and self._service.machine.serving
            and self._new_can_take_over
            and not self._old_machine.is_new_instance_withdrawn
        )

    def hold_handover(self, holder: object) -> None:
        """Keep the requests with the old instance, apart from those of a traffic split."""
        self._handover_holders.add(holder)

    def release_handover(self, holder: object, *, is_approved: bool) -> None:
        """End a hold. A new instance that is not approved never takes over."""
        if holder not in self._handover_holders:
            return
        if not is_approved:
            self._withdraw_held_instance()
        self._handover_holders.remove(holder)
        self._service.host.changed.notify_all()

    def _withdraw_held_instance(self) -> None:
        is_old_serving = self._old_machine.state is OldInstanceState.SERVING
        if is_old_serving and self.is_old_available and self._service.machine.serving:
            self._old_machine.switch_back(withdraw_new_instance=True)
            self._new_has_traffic = True  # It must finish the requests of a traffic split.

    def begin(self, *, only_for_hooks: bool) -> None:
        """Begin an update by making the current process the old instance."""
        service, plan = self._service, self._service.machine.plan
        self._track_old_instance(
            service.run,
            OldInstance(stop_timeout_s=plan.stop_timeout_s, drain_timeout_s=plan.drain_timeout_s),
        )
        service.records.set_serving_run(self._old_record)
        service.use_run(service.run.create_successor())
        self._is_only_for_hooks = only_for_hooks

    def limit_to_hooks(self) -> None:
        """Note that the new instance cannot start until the old one has stopped."""
        self._is_only_for_hooks = True

    @property
    def is_old_in_the_way(self) -> bool:
        """Whether the start has done all that it can do while the old instance serves."""
        service, prepared = self._service, self._service.run.prepared
        return (
            self._is_only_for_hooks
            and self.is_old_available
            and not service.machine.stop_reason
            and prepared is not None
            and not service.release_hook.is_due_beside_old_instance(prepared)
        )

    def take_back_for_stop(self) -> ServiceEvent:
        """Make the old instance the current one, and return the event that stops it."""
        service, release = self._service, self._service.release
        run, prepared = self._make_old_current()
        if run.rendering is not None:  # Its stop hooks and their files are those of its release.
            with service.error_boundary.guard("restoring the files of the old instance"):
                service.configuration.write_files(prepared, run.rendering)
        return ServiceEvent(
            event=Event.OLD_INSTANCE_MUST_STOP,
            reason=f"{release} is ready to start once the old instance has stopped",
            plan=prepared.plan,
            was_ready=True,
        )

    async def await_blocking_leftover(self) -> None:
        """Wait for an old instance that no longer serves, if the new one cannot run beside it."""
        if self._is_only_for_hooks and self.has_old_instance and not self.is_old_available:
            await self.stop_old_instance()

    async def stop_leftover_instance(self, held: HeldProcess) -> None:
        """Stop the extra instance that a previous supervisor left under a suffixed name."""
        service = self._service
        run = ServiceRun(service.host, service.name)
        run.process.set_holder_name(held.service)
        run.process.adopt(held)
        plan = service.machine.plan
        # If the leftover is the new instance, the old one is serving, and vice versa.
        serving_index = OLD_INSTANCE if held.service.endswith(NEXT_SUFFIX) else NEW_INSTANCE
        await self._restore_routing(held.service, serving_index)
        deadline = clock.now() + ACCEPT_GRACE_S
        stop_timeout_s = plan.stop_timeout_s + plan.drain_timeout_s
        self._track_old_instance(
            run,
            OldInstance(stop_timeout_s, plan.drain_timeout_s, OldInstanceState.LEAVING, deadline),
        )
        if not held.running:
            await self.on_old_exit(build_exit_event(held))

    def _track_old_instance(self, run: ServiceRun, machine: OldInstance) -> None:
        self._old_run = run
        self._old_machine = machine
        self._old_record = self._service.records.current.run
        self._last_attempt = None
        self._must_stop_first = self._is_only_for_hooks = False
        self._new_has_traffic = self._new_can_take_over = False
        self._failure_reason = ""
        self._service.host.tasks.create_task(
            self._drive_old_instance(run), name=f"{self._service.name} earlier copy"
        )

    async def route_back_to_old(self) -> None:
        """Route traffic back to the old instance and drain the new one before it stops."""
        service = self._service
        self._withdraw_held_instance()
        async with self._lock:
            run = self._old_run
            if run is not None and (
                self._old_machine.state is OldInstanceState.STANDBY
                or (self.replaced_instance and self._is_rollback_to_old)
            ):
                await self._execute_step(
                    self._old_machine.switch_back(withdraw_new_instance=True), run
                )
        if (
            not self.is_old_available
            or not self._new_has_traffic
            or service.run.process.pid is None
        ):
            return
        # Let the new instance finish the requests that it has already received.
        self._new_has_traffic = False
        deadline = clock.now() + service.machine.plan.drain_timeout_s
        await asyncio.sleep(ACCEPT_GRACE_S)
        while (
            clock.now() < deadline
            and self.serving_old_run is not None
            and self._should_keep_running
            and await self._has_active_requests(service.run)
        ):
            await service.host.changed.wait_for_change_since(
                service.host.changed.count, DRAIN_POLL_S
            )

    @property
    def _should_keep_running(self) -> bool:
        """Whether the service should keep running."""
        return (
            self._service.spec.should_run
            and not self._service.is_unloading
            and not self._service.host.shutdown_reason
        )

    async def reserve_holder_name(self) -> str:
        """Return the name in the holder for a process that is about to start."""
        host, name = self._service.host, self._service.name
        # The old instance is about to resume serving.
        while self._old_run is not None and self._old_machine.state is OldInstanceState.STANDBY:
            await host.changed.wait_for_change_since(host.changed.count, POLL_S)
        async with self._lock:
            self._is_starting = True
            if self._old_run is not None and self._old_run.process.holder_name == name:
                return name + NEXT_SUFFIX
            return name

    async def finish_start(self) -> None:
        """Finish a start attempt, whether or not it succeeded.

        If the old instance has exited in the meantime, the new one takes over the service's name.
        """
        async with self._lock:
            self._is_starting = False
            if self._old_run is None:
                await self._give_name_to_new(old_suffix="")

    async def set_up_sockets(self, holder_name: str, addresses: list[str]) -> None:
        """Set up the listening sockets for a process that is about to start.

        Sockets are opened only if Stead manages them for the service. An old instance that cannot
        share its port is stopped first. Raise ConflictError if another program occupies the port.
        """
        if self.is_old_available:
            can_route = all(map(reuseport_filter.can_route_probes, addresses))
            if not can_route or not self._has_compatible_users:
                await self.stop_old_instance()
        old_name = ""
        if self.is_old_available and self._old_run is not None:
            old_name = self._old_run.process.holder_name
        # The sockets of an instance that has just exited are still open.
        other_instance = self._service.name if holder_name != self._service.name else old_name
        # This includes an instance that a previous supervisor left.
        has_other = self.has_old_instance
        try:
            if addresses:
                await asyncio.to_thread(
                    sockets.provide_sockets,
                    self._holder_socket,
                    holder_name,
                    addresses,
                    beside=other_instance,
                )
            elif old_name:
                await asyncio.to_thread(sockets.prepare_port_sharing, self._holder_socket, old_name)
        except SteadError as error:
            # Give up if stopping the old instance would not help, because there is none or because
            # another program occupies the port.
            if not has_other or (old_name and isinstance(error, ConflictError)):
                raise
            self._service.host.journal.write(
                "service", self._service.name, f"stopping the old instance first: {error.cause}"
            )
            await self.stop_old_instance()
            if addresses:
                await asyncio.to_thread(
                    sockets.provide_sockets, self._holder_socket, holder_name, addresses
                )

    @property
    def _has_compatible_users(self) -> bool:
        """Whether the instances meet the kernel's rule that only one user may share a port."""
        new_release = self._service.run.prepared
        old_release = self._old_run.prepared if self._old_run is not None else None
        return (
            new_release is None
            or old_release is None
            or new_release.listen != ()
            or new_release.account.uid == old_release.account.uid
        )

    async def close_listening_sockets(self) -> None:
        """Close the listening sockets of a service that is down or crash-looping.

        Clients are then refused, and another program can use the port.
        """
        run = self._service.run
        if self._old_run is None and run.prepared is not None and run.prepared.listen:
            await self._close_sockets(run, self._service.name)

    async def refuse_connections_before_stop(self) -> None:
        """Let clients try another host if a reverse proxy stops and no instance replaces it.

        Otherwise, they would wait in the socket's queue until the proxy exits, and then be reset.
        Other programs may treat the failing `accept` as fatal, so their sockets are left alone.
        """
        run = self._service.run
        is_proxy = run.prepared is not None and run.prepared.receives_routes and run.prepared.listen
        if is_proxy and self._old_run is None and not self._should_keep_running:
            with suppress(SteadError, OSError):  # The proxy must be stopped in any case.
                await asyncio.to_thread(
                    sockets.refuse_connections, self._holder_socket, run.process.holder_name
                )

    async def close_leftover_sockets(self) -> None:
        """Close any sockets that a previous supervisor left without a process."""
        names = {self._service.name + suffix for suffix in (NEXT_SUFFIX, FORMER_SUFFIX)}
        if self._old_run is not None:
            names.discard(self._old_run.process.holder_name)
        for name in names:
            await self._close_sockets(self._service.run, name)

    async def stop_old_instance(self) -> None:
        """Stop the old instance before the new one starts, as in an ordinary restart.

        The instance is deregistered from its load balancers first.
        """
        service, host = self._service, self._service.host
        if (
            self.is_old_available
            and self._old_run is not None
            and self._old_run.prepared is not None
        ):
            await service.registration.deregister()
            with suppress(TimeoutError):
                async with asyncio.timeout(self._old_run.prepared.plan.drain_timeout_s):
                    if "pre-stop" in service.hooks.names:
                        await service.hooks.run("pre-stop")
        self._must_stop_first = True
        host.changed.notify_all()
        while self._old_run is not None:
            await host.changed.wait_for_change_since(host.changed.count, POLL_S)

    async def stop_old_if_address_has_changed(self) -> None:
        """Stop an old instance that gets the new one's probes, since no filter can route them.

        The new instance already listens, so the host stays in its load balancers.
        """
        service, old_run, has_changed = self._service, self.serving_old_run, False
        if old_run is None or service.run.process.pid is None or self._must_stop_first:
            return
        with suppress(SteadError, OSError):
            names = (service.run.process.holder_name, old_run.process.holder_name)
            has_changed = await asyncio.to_thread(
                sockets.has_changed_address, self._holder_socket, *names
            )
        if has_changed:
            message = "stopping the old instance first: the listening address has changed"
            service.host.journal.write("service", service.name, message)
            self._must_stop_first = True
            service.host.changed.notify_all()

    async def try_resume_old(self, prepared: PreparedRelease, rendering: Rendering) -> bool:
        """Reinstate the old instance if it matches the prepared release and files.

        This applies only after a new instance has failed or was prepared with a different release
        or files. Return whether the old instance is now the service's only instance.
        """
        host = self._service.host
        desired = (prepared.package.ident, dict(rendering.digests))
        last_attempt, self._last_attempt = self._last_attempt, desired
        while self.is_old_available and self._old_machine.state is OldInstanceState.STANDBY:
            await host.changed.wait_for_change_since(host.changed.count, POLL_S)
        async with self._lock:
            if not self.is_old_available or self._old_run is None or self._old_run.prepared is None:
                return False
            # This is the first new instance, or a restart of it.
            if not self._failure_reason and last_attempt in (None, desired):
                return False
            if (self._old_run.prepared.package.ident, dict(self._old_record.applied)) != desired:
                return False
            self._old_run.set_release(self._old_run.prepared, rendering)
            self._resume(self._failure_reason or "the update was rolled back")
            if not self._should_keep_running:
                self._service.send(Event.WANTED_DOWN, "a stop was requested during the update")
        return True

    def record_new_failure(self, reason: str) -> None:
        """Record that the new instance could not be prepared, failed to start or exited."""
        self._failure_reason = reason
        self.failed_hook = self._service.start_log.failed_hook
        run = self._service.run
        # If probes still reach the old instance, the new one has not managed to open the port.
        never_listened = run.process.pid is not None and run.old_instance_responded
        prepared = run.prepared
        output = "\n".join(self._service.start_log.last_lines())
        if not self.is_old_available or prepared is None or not prepared.opens_own_ports:
            return
        if never_listened:
            self._silent_release = prepared.package.ident
            message = "the port was not opened; for this release, the old instance now stops first"
            self._service.host.journal.write("service", self._service.name, message)
        if PORT_IN_USE.search(output):
            self._is_port_shareable = False
            self._service.host.journal.write(
                "service",
                self._service.name,
                "the port cannot be shared between instances; from now on, the old instance stops "
                "before the new instance starts",
            )

    async def on_old_exit(self, event: Exited) -> None:
        """Handle the exit of the old instance."""
        service, run = self._service, self._old_run
        assert run is not None
        if self._old_machine.state is OldInstanceState.SERVING:
            service.set_state_reason(
                "the old instance exited while it was still serving during the update",
                level="warning",
            )
            service.end_warm_up()
        async with self._lock:  # The lock prevents the instance from being renamed in the meantime.
            await run.process.handle_exit(event, wait=True)
            self._old_run = None
            with service.error_boundary.guard("renaming the instances"):
                # If the old instance died before the new one started, its sockets stay open and
                # queue connections for the new instance.
                keeps_sockets = (
                    self._old_machine.state is OldInstanceState.SERVING
                    and service.run.process.pid is None
                    and self._should_keep_running
                )
                if not keeps_sockets:
                    await self._close_sockets(run, run.process.holder_name)
                if not self._is_starting:
                    await self._give_name_to_new(old_suffix="")
                with suppress(SteadError, OSError):
                    await asyncio.to_thread(
                        sockets.reset_routing, self._holder_socket, service.run.process.holder_name
                    )
        self._post_postponed_restart()
        if service.is_unloading:
            # Wake the driver so that it notices that the service can be unloaded.
            service.queue_rerender()
        service.published.update()
        service.host.changed.notify_all()

    def _post_postponed_restart(self) -> None:
        """Resume a postponed restart now that only one instance remains."""
        postponed, self._postponed_restart = self._postponed_restart, None
        if postponed is not None:
            self._service.post(postponed)

    # --- Steps

    @property
    def _new_instance_state(self) -> NewInstance:
        service = self._service
        machine = service.machine
        has_passed_trial = machine.passed_trial and service.rollout_check_period_s is None
        return NewInstance(
            can_serve=machine.serving and self._new_is_listening,
            # A postponed restart cannot proceed until the old instance has exited. The trial then
            # counts as passed, so that the old instance is not kept in standby any longer.
            passed_trial=has_passed_trial or self._postponed_restart is not None,
            should_run=machine.should_run,
            has_ended=machine.state is ServiceState.DOWN,
            needs_old_stopped=self._must_stop_first,
            propagation_s=service.host.ring.propagation_s,
            is_held=bool(self._handover_holders),
        )

    async def _drive_old_instance(self, run: ServiceRun) -> None:
        """Drive the old instance's state machine until it exits or is reinstated."""
        host = self._service.host
        while self._old_run is run:
            change_count = host.changed.count
            step = HandoverStep.WAIT
            timeout_s = POLL_S
            with self._service.error_boundary.guard("managing the old instance"):
                was_serving = self._service.machine.serving
                self._new_is_listening = (
                    self._old_machine.state is not OldInstanceState.SERVING
                    or await self._has_new_opened_port(run)
                )
                if self._new_can_take_over != (was_serving and self._new_is_listening):
                    self._new_can_take_over = not self._new_can_take_over
                    host.changed.notify_all()
                is_busy = (
                    self._old_machine.state is OldInstanceState.FINISHING
                    and await self._has_active_requests(run)
                )
                async with self._lock:
                    step = self._old_machine.step(
                        self._new_instance_state, clock.now(), busy=is_busy
                    )
                    await self._execute_step(step, run)
            if self._old_machine.state is OldInstanceState.FINISHING or not self._new_is_listening:
                timeout_s = DRAIN_POLL_S if self._new_is_listening else LISTEN_POLL_S
            elif self._old_machine.deadline is not None:
                timeout_s = min(POLL_S, max(0.0, self._old_machine.deadline - clock.now()))
            if step is HandoverStep.WAIT:
                await host.changed.wait_for_change_since(change_count, timeout_s)

    async def _has_new_opened_port(self, run: ServiceRun) -> bool:
        """Return whether a new instance that passed its readiness probe has opened its port.

        Also return True if the instance does not appear to open a port at all.
        """
        service, prepared = self._service, self._service.run.prepared
        if (
            not service.machine.serving
            or prepared is None
            or not prepared.opens_own_ports
            or service.machine.get_uptime_s(clock.now()) > PORT_OPEN_GRACE_S
        ):
            return True
        with suppress(SteadError, OSError):
            return await asyncio.to_thread(
                sockets.has_opened_port,
                self._holder_socket,
                service.run.process.holder_name,
                run.process.holder_name,
            )
        return True

    async def _has_active_requests(self, run: ServiceRun) -> bool:
        """Return whether an instance has requests for which its stop must wait."""
        if self._must_stop_first:
            return self._has_domains and await has_requests(run, Wait.BEFORE_RESTART)
        return await has_requests(run, Wait.FOR_ALL if self._has_domains else Wait.FOR_BUSY)

    async def _execute_step(self, step: HandoverStep, run: ServiceRun) -> None:
        service = self._service
        stop_signal = run.prepared.stop_signal if run.prepared is not None else TERM
        match step:
            case HandoverStep.WAIT:
                return
            case HandoverStep.SWITCH_TO_NEW:
                self._failure_reason, self._silent_release = "", None
                self._new_has_traffic = True
                await self._route_connections(NEW_INSTANCE)
                await self._give_name_to_new(FORMER_SUFFIX)
            case HandoverStep.SWITCH_TO_OLD:
                await self._route_connections(OLD_INSTANCE)
                await self._give_name_to_old(run)
            case HandoverStep.RESUME:
                self._resume(service.machine.reason)
                service.send(Event.WANTED_DOWN, service.machine.reason)
            case HandoverStep.LEAVE:  # Only publish that the old instance no longer serves.
                pass
            case HandoverStep.TERM:
                await run.process.signal(stop_signal)
            case HandoverStep.KILL:
                await run.process.signal(KILL)
            case _:
                assert_never(step)
        service.published.update()
        service.host.changed.notify_all()

    def _resume(self, reason: str) -> None:
        """Abandon the new instance and make the old one the service's current run again."""
        service = self._service
        _, prepared = self._make_old_current()
        self.rollback_reason = reason
        up_s = max(0.0, clock.wall() - self._old_record.ready_at)
        attached = ServiceEvent(
            event=Event.ATTACHED,
            reason=f"the old instance keeps serving instead of the new instance: {reason}",
            plan=prepared.plan,
            was_ready=True,
        )
        service.post(replace(attached, was_healthy=True, uptime_s=up_s, time_in_state_s=up_s))
        service.queue_rerender()
        self._post_postponed_restart()

    def _make_old_current(self) -> tuple[ServiceRun, PreparedRelease]:
        service, run = self._service, self._old_run
        assert run is not None
        assert run.prepared is not None
        self._old_run = None
        abandoned_run = service.run
        service.use_run(run)
        run.process.write_pid_file()
        service.records.resume_run(self._old_record)
        service.host.tasks.create_task(
            self._close_abandoned_sockets(abandoned_run), name=f"{service.name} sockets"
        )
        return run, run.prepared

    async def _route_connections(self, socket_index: int) -> None:
        """Route new connections to OLD_INSTANCE or NEW_INSTANCE."""
        if (run := self._old_run) is not None:
            await asyncio.to_thread(
                sockets.route_connections,
                self._holder_socket,
                run.process.holder_name,
                socket_index,
            )

    async def _restore_routing(self, holder_name: str, socket_index: int) -> None:
        with suppress(SteadError):  # If the holder has exited, its sockets are gone too.
            await asyncio.to_thread(
                sockets.route_connections, self._holder_socket, holder_name, socket_index
            )

    async def _close_sockets(self, run: ServiceRun, holder_name: str) -> None:
        if run.prepared is None or run.prepared.listen:
            await asyncio.to_thread(sockets.close, self._holder_socket, holder_name)

    async def _close_abandoned_sockets(self, abandoned_run: ServiceRun) -> None:
        # Close the sockets before another new instance reuses the name and opens its own.
        async with self._lock:
            await self._close_sockets(abandoned_run, self._service.name + NEXT_SUFFIX)

    async def _give_name_to_new(self, old_suffix: str) -> None:
        """Give the service's name to the new instance and the suffix to the old one, if any."""
        service, name, process = self._service, self._service.name, self._service.run.process
        if self._old_run is not None and not process.is_alive:
            # The new instance has just exited, so the old one keeps the name and gets the traffic
            # back.
            return
        if process.holder_name != name and process.pid is not None:
            await service.host.holder.promote(
                name, by=process.holder_name, former=name + FORMER_SUFFIX
            )
        elif process.holder_name != name:
            await self._close_sockets(service.run, process.holder_name)
        if self._old_run is not None:
            self._old_run.process.set_holder_name(name + old_suffix)
        process.set_holder_name(name)
        service.records.set_serving_run(None)

    async def _give_name_to_old(self, run: ServiceRun) -> None:
        """Give the service's name back to the old instance."""
        service, name = self._service, self._service.name
        # Save the record first. With both records on disk, the next supervisor can identify
        # whichever instance has the name.
        service.records.set_serving_run(self._old_record)
        if run.process.holder_name != name:
            await service.host.holder.promote(
                name, by=run.process.holder_name, former=name + NEXT_SUFFIX
            )
        run.process.set_holder_name(name)
        service.run.process.set_holder_name(name + NEXT_SUFFIX)

    @property
    def _holder_socket(self) -> Path:
        return self._service.host.settings.holder_socket
