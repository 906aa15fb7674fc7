"""Check that a member's new instance listens where the clients of the old one connect.

A gate exists during each turn of a member. It reads the kernel's socket tables, and opens no
connection. The rules are in model/listening.py. A port may open after the probes have
passed, so a problem fails the update only if it lasts. Until then, the turn does not end, and an
old instance that runs beside the new one keeps the requests.
"""

from __future__ import annotations

import asyncio
from math import inf
from typing import TYPE_CHECKING, Final

from supervisor.base import clock
from supervisor.model.groups.web_table import choose_web_port, has_domains
from supervisor.model.listening import (
    MainPort,
    choose_new_port,
    describe_lost_port,
    list_remote_clients,
)
from supervisor.model.template_rendering.core.context import collect_exports
from supervisor.service.run import port_owner_lookup
from supervisor.service.zero_downtime.overlap import PORT_OPEN_GRACE_S

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from supervisor.model.spec.update_policy import Policy
    from supervisor.service.host import HostResources
    from supervisor.service.instance import Service

POLL_S: Final = 0.25
# The time in which a service that has passed a probe must open its port. It is short, because the
# clients may be failing meanwhile.
GRACE_AFTER_PROBE_S: Final = 10.0


class PortGate:
    """The check of the main port in one member's turn.

    `is_update_running` returns whether the new instance is able to serve. `has_stepped_down` is
    true if the old instance has given up the leadership for this turn.

    The update must not begin until `has_baseline` is true, and is not done until `wait_reason` is
    empty. `problem` says what is wrong now, and becomes the `failure` if it lasts.
    """

    def __init__(
        self,
        host: HostResources,
        service: Service,
        policy: Policy,
        *,
        is_update_running: Callable[[], bool],
        list_removed_services: Callable[[], frozenset[str]],
        has_stepped_down: bool,
    ) -> None:
        self._host, self._service, self._policy = host, service, policy
        self._is_update_running = is_update_running
        self._list_removed_services = list_removed_services
        self._has_stepped_down = has_stepped_down
        self._old_start_id = service.run.process.start_id
        self._old_inodes: frozenset[int] = frozenset()
        self.has_baseline = False
        self.wait_reason = "checking its port"
        self.problem = self.failure = ""
        self._task = service.error_boundary.spawn(self._run, "port check")

    def close(self, *, is_approved: bool) -> None:
        """Stop checking. A new instance that is not approved never replaces the old one."""
        self._task.cancel()
        self._service.overlap.release_handover(self, is_approved=is_approved)

    async def _run(self) -> None:
        # An unexpected error is reported, and leaves the decision to the health checks.
        with self._service.error_boundary.guard("port check"):
            member = self._service.published.last_member
            if member is not None and member.serving:
                old = await self._inspect_old(choose_web_port(member.exports))
                if old.addresses:
                    self._service.overlap.hold_handover(self)
                    self.has_baseline = True
                    self._host.rollout_wakeup.set()
                    self.failure = await self._watch_new(old, member.exports)
        self.has_baseline = True
        if not self.failure:
            self._set_problem("")
        self._host.rollout_wakeup.set()

    async def _inspect_old(self, port: int) -> MainPort:
        """Return the old instance's own sockets, because another program may serve the port."""
        pid = self._service.run.process.pid
        if not port or pid is None:
            return MainPort(number=port)
        listeners = await asyncio.to_thread(
            port_owner_lookup.find_own_listeners, port, pid, self._old_start_id
        )
        self._old_inodes = frozenset(listener.inode for listener in listeners)
        return MainPort(
            number=port,
            addresses=[listener.host for listener in listeners],
            is_standby=self._service.is_standby and not self._has_stepped_down,
        )

    async def _inspect_new(self, port: int) -> MainPort:
        is_beside_old = self._service.overlap.is_old_instance(self._old_start_id)
        ignored = self._old_inodes if is_beside_old else frozenset()
        tcp = await asyncio.to_thread(port_owner_lookup.find_listeners, port)
        addresses = [listener.host for listener in tcp if listener.inode not in ignored]
        has_udp = not addresses and bool(
            await asyncio.to_thread(port_owner_lookup.find_listeners, port, "udp")
        )
        return MainPort(
            number=port, addresses=addresses, has_udp=has_udp, is_standby=self._service.is_standby
        )

    async def _watch_new(self, old: MainPort, old_exports: Mapping[str, object]) -> str:
        """Return a problem once it has lasted. A reload may cause one at any time in the turn."""
        problem_since = inf
        while True:
            if not self._is_update_running():
                self.problem, problem_since = "", inf
                await self._host.changed.wait_for_change_since(self._host.changed.count, POLL_S)
                continue
            self._set_problem(await self._find_problem(old, old_exports))
            problem_since = min(problem_since, clock.now()) if self.problem else inf
            if clock.now() >= problem_since + self._grace_s:
                return self.problem
            await asyncio.sleep(POLL_S)

    async def _find_problem(self, old: MainPort, old_exports: Mapping[str, object]) -> str:
        service = self._service
        prepared, cfg = service.run.prepared, service.run.cfg or {}
        assert prepared is not None
        port = choose_new_port(old_exports, collect_exports(prepared.package.metadata, cfg))
        new = await self._inspect_new(port)
        remote_clients = list_remote_clients(
            service.host.census,
            service.spec,
            port,
            own_id=self._host.sys.member_id,
            has_domains=has_domains(cfg),
            removed_services=self._list_removed_services(),
        )
        return describe_lost_port(old, new, remote_clients)

    @property
    def _grace_s(self) -> float:
        """How long a problem may last. A service without a probe serves as soon as it starts."""
        prepared = self._service.run.prepared
        has_probe = prepared is not None and (prepared.probes.ready or prepared.probes.health)
        grace_s = GRACE_AFTER_PROBE_S if has_probe else PORT_OPEN_GRACE_S
        return max(grace_s, self._policy.min_healthy_s)

    def _set_problem(self, problem: str) -> None:
        self.problem = problem
        if problem == self.wait_reason:
            return
        self.wait_reason = problem
        if not problem:
            self._service.overlap.release_handover(self, is_approved=True)
        self._host.rollout_wakeup.set()
