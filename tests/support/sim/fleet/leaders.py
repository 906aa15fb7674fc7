"""Check the processes of `web` that have been told that they lead."""

from __future__ import annotations

from typing import Final

from tests.support.sim.fleet.checkers import Rule, ViolationError
from tests.support.sim.fleet.fleet import Fleet
from tests.support.sim.fleet.service import Process, extend_config

ROLE: Final = extend_config(leads="{{svc.me.leader}}")
POLL_S: Final = 0.1
HANDOVER_OVERLAP_S: Final = 5.0  # A leader that has released its lease drains for this long.


class LeaderChecker:
    """Checks that two leaders overlap only in a handover, and that tokens never decrease.

    The service must have the files of ROLE, so that it restarts when its role changes.

    Attributes:
        terms: The tokens with which leaders have started.
        longest_gap_s: The longest time for which no leader was running.
    """

    def __init__(self, fleet: Fleet) -> None:
        self._fleet, self._led_at = fleet, fleet.now
        self.terms = {process.term for process in self._list_leaders()}
        self.longest_gap_s, self.is_suspended = 0.0, False
        fleet.on_start.append(self._check_start)
        self._poll()

    def _list_leaders(self) -> list[Process]:
        processes = (host.process() for host in self._fleet.hosts)
        return [process for process in processes if process is not None and process.term]

    def _check_start(self, process: Process) -> None:
        if process.service != "web" or not process.term:
            return
        if process.term < max(self.terms, default=0):
            self._fail(f"{process.host} starts with token {process.term} after {max(self.terms)}")
        self.terms.add(process.term)
        for former in self._list_leaders():
            if former is not process:
                delay_s = HANDOVER_OVERLAP_S if self._has_released(former) else 0.0
                self._fleet.world.after(delay_s, self._require_stopped, former, process)

    def _has_released(self, process: Process) -> bool:
        host = next(host for host in self._fleet.hosts if host.name == process.host)
        electors = host.internals.leases.local_electors.values() if host.is_up else ()
        return any(elector.lease.state.phase == "release" for elector in electors)

    def _require_stopped(self, former: Process, successor: Process) -> None:
        if former.ended_at is None:
            self._fail(f"{former.host} still leads after {successor.host} has begun to")

    def _fail(self, description: str) -> None:
        if not self.is_suspended:
            self._fleet.fail(ViolationError(Rule.ONE_LEADER, description))

    def _poll(self) -> None:
        if self._list_leaders():
            self._led_at = self._fleet.now
        self.longest_gap_s = max(self.longest_gap_s, self._fleet.now - self._led_at)
        self._fleet.world.after(POLL_S, self._poll)
