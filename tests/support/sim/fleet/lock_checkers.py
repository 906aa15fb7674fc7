"""Invariants of a simulated fleet whose ring is or has been locked.

A locked ring accepts only changes that a listed operator has signed, and a host needs a permit to
be a member of a service group.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from steadlib.errors import DeniedError
from tests.support.sim.fleet.administrators import Administrators
from tests.support.sim.fleet.checkers import STALL_S, Rule, ViolationError
from tests.support.sim.fleet.fleet import Fleet
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.operator import GROUP

POLL_S: Final = 1.0
AGREEMENT_S: Final = 90.0  # Connected hosts synchronize at least twice in this time.


class PermitChecker:
    """Checks that no host loses a permit, and that none enters service without one."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self._permits: set[tuple[FleetHost, str]] = set()
        self._poll()

    def expect_permits(self) -> None:
        """Require a permit for each loaded service, as the first lock promises."""
        for host in self._fleet.hosts:
            self._permits.update((host, group) for group in list_groups(host))

    def _poll(self) -> None:
        for host in self._fleet.hosts:
            if host.is_up and not host.is_shutting_down and host.internals.ring.lock.is_locked:
                for group in list_groups(host):
                    self._check(host, group)
        self._fleet.world.after(POLL_S, self._poll)

    def _check(self, host: FleetHost, group: str) -> None:
        fleet = self._fleet
        if host.internals.ring.prover.find_permit(group) is not None:
            # A new host's locally pinned operator list may allow more than the ring's list.
            if not host.internals.ring.lock.operators.is_pin:
                self._permits.add((host, group))
        elif (host, group) in self._permits:
            fleet.fail(ViolationError(Rule.PERMITS, f"{host} has lost its permit for {group}"))
        elif group == GROUP and host.name in fleet.balancer.registered:
            fleet.fail(ViolationError(Rule.ADMISSION, f"{host} gets requests without a permit"))
        elif group == GROUP and fleet.aws.instances[host.name].lifecycle_state == "InService":
            fleet.fail(ViolationError(Rule.ADMISSION, f"{host} is InService without a permit"))


def list_groups(host: FleetHost) -> list[str]:
    return [str(service.spec.service_group) for service in host.internals.services.values()]


def await_agreement(fleet: Fleet, administrators: Administrators) -> None:
    """Wait until all hosts accept each other's permits, and obey only the current operators."""

    def find_violation() -> ViolationError | None:
        violations = (find_disagreement(host, administrators) for host in fleet.hosts)
        return next(filter(None, violations), None)

    deadline = fleet.now + AGREEMENT_S
    while violation := find_violation():
        if fleet.now > deadline:
            raise violation
        fleet.wait(POLL_S)
    if administrators.is_locked:
        for name in administrators.former_names:
            with administrators.acting_as(name):
                check_denial(fleet.hosts[-1], name)


def find_disagreement(host: FleetHost, administrators: Administrators) -> ViolationError | None:
    if not administrators.has_latest_list(host):
        return ViolationError(Rule.OPERATORS, f"{host} does not follow the latest list")
    if unpermitted := host.send_command("ring operators")["unpermitted"]:
        return ViolationError(Rule.PERMITS, f"{host} ignores {unpermitted}")
    for name, token in administrators.tokens.items():
        is_valid = host.internals.remote.is_operator(token)
        if is_valid != (name in administrators.names):
            verb = "accepts" if is_valid else "rejects"
            return ViolationError(Rule.OPERATORS, f"{host} {verb} the token of {name}")
    return None


def check_denial(host: FleetHost, name: str) -> None:
    try:
        host.send_command("sup token create", name=f"{name}-again")
    except DeniedError:
        return
    raise ViolationError(Rule.OPERATORS, f"{host} accepts the key of {name}")


def await_release(fleet: Fleet, release: str, hosts: Sequence[FleetHost]) -> None:
    """Wait until these hosts of a fleet without faults serve the good release in their channel."""
    is_rolling = hosts[0].internals.services["web"].spec.strategy == "rolling"
    deadline = fleet.now + STALL_S
    while True:
        is_done = not is_rolling or check_coverage(hosts[0], release)
        if is_done and all(host.serves(release=release) for host in hosts):
            return
        if fleet.now > deadline:
            raise ViolationError(Rule.CHANNEL, f"{release} has not arrived in {STALL_S:g} s")
        fleet.wait(POLL_S)


def check_coverage(observer: FleetHost, release: str) -> bool:
    """Return whether a rollout has succeeded, and check that it reports any skipped hosts."""
    status = observer.send_command("deploy status", group=GROUP)
    if (status["result"], status["desired_release"]) != ("done", release):
        return False
    names = re.findall(r"\w+", status["because"])
    updated = {run.host for run in observer.fleet.processes if run.config["release"] == release}
    for host in observer.fleet.hosts:
        if host.name not in updated and host.name not in names:
            raise ViolationError(Rule.COVERAGE, f"{release} finished but silently skipped {host}")
    return True
