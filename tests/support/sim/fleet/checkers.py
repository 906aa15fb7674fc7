"""Invariants of a simulated fleet, checked from outside the supervisors.

The checkers observe the service processes, the load balancer, the services' files and the responses
to commands. Changes are numbered (see operator.py), so a lower number is an older state.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from enum import StrEnum
from typing import Any, Final

from hart.ident import Ident
from supervisor.base.clock import format_timestamp
from supervisor.cluster.rollout.core.steps import RolloutStep
from supervisor.features.clouds.aws.scaling.refresh_freeze import REFRESH_FREEZE_S
from supervisor.model.messages.deploy import RolloutState
from supervisor.model.secrets import sealed
from supervisor.model.spec.spec import ServiceGroup
from tests.support.sim.fleet.fleet import Fleet
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.operator import (
    FILE_NAME,
    GROUP,
    Change,
    Kind,
    parse_number,
    read_numbers,
)
from tests.support.sim.fleet.service import WRONG_PASSWORD, Process, read_group_files

FAILED_RESULTS: Final = (RolloutState.ROLLED_BACK, RolloutState.FAILED)
CONVERGENCE_S: Final = 600.0  # The time in which a fleet without faults must converge.
# The longest time for which such a fleet may start no process. It exceeds the freeze that an
# instance refresh leaves behind.
STALL_S: Final = REFRESH_FREEZE_S + 50.0
CONVERGENCE_POLL_S: Final = 2.0
RECOVERY_POLL_S: Final = 0.5
REST_S: Final = 30.0  # The time without a start after which a fleet is at rest.
REST_ATTEMPTS: Final = 3
BOOT_S: Final = 90.0  # A host may wait a minute for its ring before it starts its services.


class Rule(StrEnum):
    BUDGET = "budget"
    NO_REGRESSION = "no regression"
    RESTART_ALONE = "restart alone"
    CONVERGENCE = "convergence"
    PACKAGES = "packages"
    ROLLBACK = "rollback"
    REST = "rest"
    FORMER_LEADER = "former leader"
    HANDOVER = "handover"
    ONE_LEADER = "one leader"
    UPGRADE = "upgrade"
    PERMITS = "permits"
    ADMISSION = "admission"
    CHANNEL = "channel"
    COVERAGE = "coverage"
    FAILED_COMMAND = "failed command"
    OPERATORS = "operators"
    ROLES = "roles"
    NO_STALE_UNLOAD = "no stale unload"
    WHOLE_CHANGE = "whole change"
    WHOLE_FLEET = "whole fleet"
    OUTCOME = "outcome"
    ONLY_THE_PLAN = "only the plan"
    OTHER_OWNERS = "other owners"
    SHARED_NEEDS = "shared needs"
    CLOSED_SITE = "closed site"
    CONFLICTS = "conflicts"


class ViolationError(AssertionError):
    def __init__(self, rule: Rule, description: str) -> None:
        super().__init__(f"{rule}: {description}")
        self.rule = rule


class BudgetChecker:
    """Checks that Stead takes at most `max_unavailable` members out of service at a time.

    A member counts from the moment that Stead deregisters or stops it until it is healthy at the
    load balancer again. A host that shuts down or loses power does not count, because Stead did not
    choose that. Neither does a member whose configuration lists a host behind a partition, because
    it cannot distinguish that host from a dead one. A member whose databases have all stopped,
    while another one serves, is already down.
    """

    def __init__(self, fleet: Fleet, max_unavailable: float) -> None:
        self.most_unavailable = 0
        self._fleet, self._max_unavailable = fleet, max_unavailable
        self._taken_out: dict[FleetHost, int] = {}  # Each host's boot count at that time.
        self._is_suspended = False
        fleet.on_stop.append(self._observe_stop)
        fleet.balancer.on_deregister.append(self._take_out)
        self._poll()

    @contextmanager
    def suspend(self) -> Iterator[None]:
        """Ignore the members that stop in this context, because an operator stops them."""
        self._is_suspended = True
        try:
            yield
        finally:
            self._is_suspended = False

    def _poll(self) -> None:
        self._forget_recovered()
        self._fleet.world.after(RECOVERY_POLL_S, self._poll)

    def _observe_stop(self, process: Process) -> None:
        if process.service == "web":
            self._take_out(process.host)

    def _take_out(self, name: str) -> None:
        self._forget_recovered()
        host = next(host for host in self._fleet.hosts if host.name == name)
        if host.is_shutting_down or name not in self._fleet.balancer.healthy:
            return
        if self._is_suspended or self._names_unreachable_host(host) or self._has_lost_servers(host):
            return
        self._taken_out[host] = host.boot_count
        self.most_unavailable = max(self.most_unavailable, len(self._taken_out))
        if len(self._taken_out) > self._max_unavailable:
            description = (
                f"Stead has taken {list(self._taken_out)} out of service, but max-unavailable is "
                f"{self._max_unavailable}"
            )
            self._fleet.fail(ViolationError(Rule.BUDGET, description))

    def _names_unreachable_host(self, host: FleetHost) -> bool:
        sides, process = self._fleet.network.sides, host.process()
        named = (
            f"{process.config['db']} {process.config.get('peers', '')}".split() if process else []
        )
        return any(
            ip in named and side != sides.get(host.address) for (ip, _), side in sides.items()
        )

    def _has_lost_servers(self, host: FleetHost) -> bool:
        process = host.process()
        named = set(process.config["db"].split()) if process else set()
        serving = {other.address[0] for other in self._fleet.hosts if other.serves("db")}
        return bool(named and serving) and named.isdisjoint(serving)

    def _forget_recovered(self) -> None:
        healthy = self._fleet.balancer.healthy
        self._taken_out = {
            host: boot
            for host, boot in self._taken_out.items()
            if host.name not in healthy
            and host.is_powered
            and not host.is_shutting_down
            and boot == host.boot_count
        }


class RegressionChecker:
    """Checks that no host starts a state that is older than one that it has acknowledged.

    A host acknowledges the state that it serves while it reports no unfinished rollout, and the
    group file that it has written. No operator of a simulated fleet reverts a finished change.
    """

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self._acknowledged = defaultdict[str, dict[Kind, int]](dict)
        fleet.on_start.append(self._check_start)

    def collect_acknowledgements(self) -> None:
        for host in self._fleet.hosts:
            process = host.process()
            if process is None or not process.is_responding or not host.is_up:
                continue
            numbers = {Kind.FILE: read_file_number(host)}
            if not host.send_command("deploy status", group=GROUP).get("open"):
                numbers = read_numbers(process) | numbers
                reports = host.internals.services["web"].secret_trial.reports.values()
                if any(report.outcome == "pending" for report in reports):
                    del numbers[Kind.SECRET]  # A crash during its trial rolls a value back.
            acknowledged = self._acknowledged[host.name]
            for kind, number in numbers.items():
                acknowledged[kind] = max(number, acknowledged.get(kind, 0))

    def _check_start(self, process: Process) -> None:
        if process.service != "web" or process.config["password"] == WRONG_PASSWORD:
            return
        for kind, number in read_numbers(process).items():
            if number < (acknowledged := self._acknowledged[process.host].get(kind, 0)):
                description = (
                    f"{process.host} starts {kind} {number} after acknowledging {acknowledged}"
                )
                self._fleet.fail(ViolationError(Rule.NO_REGRESSION, description))


class RollbackChecker:
    """Checks that a host returns only to a release or configuration that has been healthy."""

    def __init__(self, fleet: Fleet, *, is_rolling: bool) -> None:
        self._fleet, self._is_rolling = fleet, is_rolling
        self._healthy: set[tuple[Kind, int]] = set()
        self._previous: dict[str, Process] = {}
        fleet.on_start.append(self._check_start)

    def _check_start(self, process: Process) -> None:
        if process.service != "web" or process.config["password"] == WRONG_PASSWORD:
            return
        numbers = read_numbers(process)
        last, self._previous[process.host] = self._previous.get(process.host, process), process
        previous = read_numbers(last)
        # Without rollouts, a lower number can be a concurrent change that has just arrived.
        may_be_rollback = last.config["crash"] or (self._is_rolling and not self._is_trial(process))
        is_rollback_only = may_be_rollback and all(numbers[kind] <= previous[kind] for kind in Kind)
        has_healthy_parts = self._healthy >= set(numbers.items())
        for kind in (Kind.RELEASE, Kind.CONFIGURATION):
            # Two configurations can have the same `word`, and differ only in whether they crash.
            has_other_content = is_rollback_only and has_healthy_parts and process.config["crash"]
            if numbers[kind] < previous[kind] and (
                (kind, numbers[kind]) not in self._healthy or has_other_content
            ):
                description = (
                    f"{process.host} returns to a {kind} {numbers[kind]} that never served"
                )
                self._fleet.fail(ViolationError(Rule.ROLLBACK, description))
        if not process.config["crash"]:
            self._healthy.update(numbers.items())

    def _is_trial(self, process: Process) -> bool:
        """Return whether a locked host is trying a rollout's target.

        A locked ring does not combine concurrent changes, so the winner can have a lower number.
        """
        hosts = (host for host in self._fleet.hosts if host.name == process.host and host.is_up)
        if (host := next(hosts, None)) is None or not host.internals.records.is_locked:
            return False
        member = host.internals.rollout_driver.local_members.get(ServiceGroup.parse(GROUP))
        return member is not None and member.local_state.report.step is RolloutStep.SWITCHING


class PackageChecker:
    """Checks that a process has its release and dependencies from its start to its stop."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        fleet.on_start.append(self._check)
        fleet.on_stop.append(self._check)

    def _check(self, process: Process) -> None:
        host = next(host for host in self._fleet.hosts if host.name == process.host)
        release = process.config["release"]
        for ident in (release, *self._fleet.depot.files[release].get("TDEPS", "").split()):
            if not host.root.package(Ident.parse(ident)).is_dir():
                self._fleet.fail(ViolationError(Rule.PACKAGES, f"{host} has removed {ident}"))


def await_service_after_boot(host: FleetHost) -> None:
    """Wait for a host that served before its reboot, and that must now rely on its own disk."""
    if not host.fleet.wait_for(host.serves, BOOT_S):
        raise ViolationError(Rule.RESTART_ALONE, f"{host} does not serve after {BOOT_S:g} s")


def await_convergence(fleet: Fleet, latest: Mapping[Kind, Change]) -> None:
    """Wait until all hosts serve the same state, with each latest change applied or failed."""
    began_at = fleet.now
    while obstacle := find_obstacle(fleet, latest):
        progress_at = max([began_at, *(process.started_at for process in fleet.processes[-1:])])
        if fleet.now > min(began_at + CONVERGENCE_S, progress_at + STALL_S):
            waited_s = fleet.now - began_at
            raise ViolationError(Rule.CONVERGENCE, f"after {waited_s:.0f} s, {obstacle}")
        fleet.wait(CONVERGENCE_POLL_S)
    fleet.note("checker", "sees that the fleet has converged")


def check_rest(fleet: Fleet, latest: Mapping[Kind, Change]) -> None:
    """Check that a converged fleet stops restarting, once its hosts have noticed the last fault."""
    for _ in range(REST_ATTEMPTS):
        count = len(fleet.processes)
        fleet.wait(REST_S)
        if len(fleet.processes) == count:
            return
        await_convergence(fleet, latest)
    raise ViolationError(Rule.REST, "services keep restarting, although nothing changes")


def find_outdated_list(fleet: Fleet, process: Process) -> str:
    """Describe an address list in a process's configuration that is outdated, or return ""."""
    bound_service = "db" if process.service == "web" else "web"
    expected = {
        "db": {host.address[0] for host in fleet.hosts if host.serves(bound_service)},
        "peers": {host.address[0] for host in fleet.hosts},
    }
    for key, addresses in expected.items():
        if key in process.config and set(process.config[key].split()) != addresses:
            return (
                f"{process.service} on {process.host} has the {key} {process.config[key]!r} "
                f"instead of {sorted(addresses)}"
            )
    return ""


def find_obstacle(fleet: Fleet, latest: Mapping[Kind, Change]) -> str:
    """Return why the fleet has not converged, or "" if it has."""
    healthy = fleet.balancer.healthy
    states: dict[FleetHost, dict[Kind, int]] = {}
    for host in (host for host in fleet.hosts if not host.is_broken):
        process = host.process()
        if process is None or not host.is_up or host.name not in healthy:
            return f"{host} is {fleet.balancer.get_state(host.name)} at the load balancer"
        database = host.process("db")
        is_mutual = database is not None and host.internals.services["db"].spec.binds
        for client in (process, database) if is_mutual else (process,):
            if outdated := find_outdated_list(fleet, client):
                return outdated
        states[host] = read_numbers(process) | {Kind.FILE: read_file_number(host)}
    first_host, state = next(iter(states.items()))
    if any(other != state for other in states.values()):
        return f"the hosts serve different states: {states}"
    for host in fleet.hosts:
        if (status := host.send_command("deploy status", group=GROUP)).get("open"):
            return f"{host} reports a rollout that is {status['result']}: {status['because']}"
    for kind, change in latest.items():
        if state[kind] != change.number and not change.may_fail:
            return f"the good {kind} {change.number} is not in effect"
        if state[kind] != change.number and not is_reported_as_failed(first_host, change):
            return f"{kind} {change.number} is neither in effect nor reported as failed"
    return ""


def is_reported_as_failed(host: FleetHost, change: Change) -> bool:
    if change.kind is Kind.SECRET and host.serves(password="none"):
        # The first secret also changes the configuration, and is rolled back with it.
        change = replace(change, kind=Kind.CONFIGURATION)
    if change.kind is Kind.SECRET:
        record = host.internals.records.get(sealed.record_key(GROUP, "password"))
        return format_timestamp(sealed.parse(record.body).undoes) >= change.at
    if host.internals.services["web"].spec.strategy != "rolling":
        return is_reported_without_rollout(host, change)
    if change.kind is Kind.RELEASE:
        quarantine = host.send_command("deploy status", group=GROUP).get("quarantine", ())
        versions = [Ident.parse_full(entry["release"]).version for entry in quarantine]
        return str(change.number) in versions
    if change.kind is Kind.CONFIGURATION:
        rows: list[dict[str, Any]] = host.send_command("deploy history", group=GROUP)["rows"]
        return any(row["result"] in FAILED_RESULTS and row["at"] >= change.at for row in rows)
    return False  # The service accepts every file.


def is_reported_without_rollout(host: FleetHost, change: Change) -> bool:
    if change.kind is Kind.RELEASE:
        return host.stead("svc", "status", "--check").returncode == 12
    documents = host.internals.group_configs.documents(ServiceGroup.parse(GROUP))
    return change.kind is Kind.CONFIGURATION and any(
        document.reverted_version and format_timestamp(document.applied_at) >= change.at
        for document in documents
    )


def read_file_number(host: FleetHost) -> int:
    return parse_number(read_group_files(host.root.service("web")).get(FILE_NAME, b"").decode())
