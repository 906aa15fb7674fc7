"""Clients of the leader of `web`, and the planned work that must not disturb them for long."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tests.support.sim.fleet.checkers import Rule, ViolationError
from tests.support.sim.fleet.fleet import Fleet
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.operator import GROUP
from tests.support.sim.fleet.service import BOUND, Process, extend_config

CLIENT_GROUP: Final = "client.default"
LEADER: Final = "{{#if bind.db}}{{#if bind.db.leader}}{{bind.db.leader.sys.hostname}}{{/if}}{{/if}}"
POLL_S: Final = 0.5
FOLLOW_S: Final = 9.0  # This covers a supervisor's first sync and a drain, but not a turn.
AFTERMATH_S: Final = 30.0  # This exceeds the duration of a lease.


def load_clients(fleet: Fleet, template: str = LEADER) -> None:
    """Load a rolling service with default settings, which restarts if `template` changes."""
    files = extend_config(leader=template)
    fleet.publish("t/client/1", {path: text.replace(BOUND, "") for path, text in files.items()})
    fleet.load("t/client", strategy="rolling", binds=[f"db:{GROUP}"])


def read_leader(host: FleetHost) -> str:
    """Return the name of the leader that a host knows, or an empty string."""
    leader = host.internals.census.leader(GROUP) if host.is_up else None
    return "" if leader is None else leader.sys.hostname


def find_leader(fleet: Fleet) -> FleetHost:
    fleet.until("a host leads", lambda: any(read_leader(host) == host.name for host in fleet.hosts))
    return next(host for host in fleet.hosts if read_leader(host) == host.name)


class FormerLeaderChecker:
    """Checks that no client keeps a former leader once its host knows the new one."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self._outdated_since: dict[FleetHost, float] = {}
        self._poll()

    def _poll(self) -> None:
        fleet = self._fleet
        self._outdated_since = {
            host: self._outdated_since.get(host, fleet.now)
            for host in fleet.hosts
            if (client := host.process("client"))
            and read_leader(host) not in ("", client.config["leader"])
        }
        for host, since in self._outdated_since.items():
            if fleet.now - since > FOLLOW_S:
                description = f"the client on {host} does not follow {read_leader(host)}"
                fleet.fail(ViolationError(Rule.FORMER_LEADER, description))
        fleet.world.after(POLL_S, self._poll)


def check_handover(leader: FleetHost, stop_leader: Callable[[], object]) -> None:
    """Check that another member leads by the time that the leader's process is stopped."""
    fleet = leader.fleet
    process, successors = leader.process(), []

    def observe(stopped: Process) -> None:
        if stopped is process:
            successors.append(read_leader(leader))

    fleet.on_stop.append(observe)
    stop_leader()
    fleet.until("the leader stops", lambda: successors)
    fleet.on_stop.remove(observe)
    if successors[0] in ("", leader.name):
        raise ViolationError(Rule.HANDOVER, f"{leader} has stopped without a successor")


def check_upgrades(fleet: Fleet, pause_s: float) -> None:
    """Upgrade one host after the other, and check that no process or lease is affected."""

    def observe() -> object:
        return len(fleet.processes), [host.internals.leases.leaders for host in fleet.hosts]

    before = observe()
    for host in fleet.hosts:
        former = host.internals
        host.upgrade(pause_s)
        fleet.until(f"{host} is upgraded", lambda: host.is_up and host.internals is not former)  # noqa: B023
    fleet.wait(AFTERMATH_S)
    if (after := observe()) != before:
        raise ViolationError(Rule.UPGRADE, f"the starts and leases were {before}, and are {after}")
