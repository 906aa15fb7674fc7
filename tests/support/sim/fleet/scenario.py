"""Generate the history of a fleet from a seed.

A history is a series of episodes. Each has one fault, and changes that are made shortly before or
during the fault. The fault ends with its episode, except that the last one may never end.

The generator avoids two losses that no design without a quorum can prevent. It never destroys the
only copy of a change, and changes made without knowledge of each other set different keys.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from random import Random
from typing import Any, Final

from supervisor.model.spec.spec import ServiceGroup
from tests.support.sim.fleet.checkers import (
    BudgetChecker,
    PackageChecker,
    RegressionChecker,
    RollbackChecker,
    Rule,
    ViolationError,
    await_convergence,
    await_service_after_boot,
    check_rest,
)
from tests.support.sim.fleet.fleet import BALANCER, Fleet
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.operator import GROUP, FleetOperator, Kind
from tests.support.sim.fleet.planned_work import (
    AFTERMATH_S,
    FormerLeaderChecker,
    check_handover,
    check_upgrades,
    find_leader,
    load_clients,
)
from tests.support.supervisor.simulated_programs import fails

EPISODES: Final = (2, 3)
HOSTS_MAX: Final = 4  # A larger fleet loses a host for each one that joins.
PAUSE_S: Final = 12.0  # The longest pause between two steps, unless a step has its own.
# The time after which connected hosts know each other's changes, and the snapshot contains them.
REPLICATION_S: Final = 10.0
TRIAL_S: Final = 15.0  # After this time, a member has recorded its state as a good one.
LAUNCH_S: Final = 300.0  # How long an instance refresh waits for a new host.


@dataclass(frozen=True, slots=True, kw_only=True)
class Setup:
    """The properties of a fleet that do not change during its history."""

    size: int
    max_unavailable: int
    has_snapshot: bool
    has_secret: bool
    has_bind: bool
    warm_up_s: float  # The time that the load balancer needs to find a new target healthy.
    disk_s: float  # The longest duration of a disk operation.
    strategy: str = "rolling"
    has_leader: bool = False
    may_load_clients: bool = True
    lists_peers: bool = False
    has_mutual_bind: bool = False
    has_concurrent_changes: bool = False
    lasting_fault: str = ""
    has_wrong_secret: bool = False
    upgrade_s: float = 0.0  # The pause between two supervisors in an upgrade, or 0 for no upgrades.

    @classmethod
    def choose(cls, rng: Random) -> Setup:
        size = rng.choice((2, 2, 3, 3, 4))
        return cls(
            size=size,
            max_unavailable=rng.choice((1, 2)) if size == 4 else 1,
            has_snapshot=rng.random() < 0.5,
            has_secret=rng.random() < 0.5,
            has_bind=rng.random() < 0.4,
            warm_up_s=rng.choice((1.0, 3.0, 12.0)),
            disk_s=rng.choice((0.002, 0.002, 0.1)),
        )

    def vary(self, rng: Random) -> Setup:
        """Return the setup with a combination of the properties that have defaults."""
        size = rng.choice((1, 5, *[self.size] * 8))
        varied = replace(
            self,
            size=size,
            strategy=rng.choice(("rolling", "rolling", "rolling", "at-once", "none")),
            has_leader=rng.random() < 0.2,
            lists_peers=rng.random() < 0.4,
            has_mutual_bind=self.has_bind and rng.random() < 0.5,
            has_concurrent_changes=rng.random() < 0.3,
            lasting_fault=rng.choice(("", "dead host", "broken member")) if size > 1 else "",
            has_wrong_secret=self.has_secret and rng.random() < 0.4,
            upgrade_s=rng.choice((0.0, 0.0, 1.0, 6.0)),
        )
        return replace(varied, has_bind=self.has_bind or varied.lasting_fault == "dead host")

    @property
    def is_rolling(self) -> bool:
        return self.strategy == "rolling"

    @property
    def survives_host_loss(self) -> bool:
        return self.size >= (3 if self.has_leader else 2)


class Scenario:
    """One random history of a fleet.

    It has its own random number generator, so that changes to Stead do not alter its choices.
    """

    def __init__(self, fleet: Fleet, setup: Setup, rng: Random) -> None:
        self.fleet, self.setup, self.rng = fleet, setup, rng
        self.operator = FleetOperator(
            fleet, lists_peers=setup.lists_peers, has_mutual_bind=setup.has_mutual_bind
        )
        self.budget = BudgetChecker(fleet, setup.max_unavailable if setup.is_rolling else inf)
        self.regressions = RegressionChecker(fleet)
        PackageChecker(fleet)
        FormerLeaderChecker(fleet)
        RollbackChecker(fleet, is_rolling=setup.is_rolling)

    def run(self) -> None:
        self.fleet.note("scenario", str(self.setup))
        self._create_fleet()
        self._run_episodes()
        if self.setup.has_wrong_secret:
            self._set_wrong_secret()
        if self.setup.has_concurrent_changes:
            self._change_concurrently()
        if self.setup.upgrade_s:
            self._begin(self._upgrade_all)
        if self.setup.has_leader and self.setup.survives_host_loss:
            self._begin(self._stop_leader)
            self._begin(self._hang_leader)
        if self.setup.lasting_fault == "dead host" and self.setup.survives_host_loss:
            self._abandon_host()
        elif self.setup.lasting_fault == "broken member":
            self._break_member()
        check_rest(self.fleet, self.operator.latest)

    def _run_episodes(self) -> None:
        faults = self._list_faults()
        for _ in range(self.rng.randint(*EPISODES)):
            self._begin(self.rng.choice(faults))
            if self.rng.random() < 0.5:
                self._converge()
            else:
                self._await_replication()
        self._converge()

    def _begin(self, episode: Callable[[], None]) -> None:
        self.fleet.note("scenario", episode.__name__.replace("_", " ").strip())
        episode()

    def _list_faults(self) -> list[Callable[[], None]]:
        faults = [
            self._change_without_fault,
            self._join,
            self._lose_host,
            *[self._refresh_instances, self._restart_in_isolation] * 2,
            self._cut_power,
            self._kill_supervisor,
            self._crash_service,
            self._partition,
            self._lose_packets,
            *[self._interrupt_restart] * 3,
        ]
        if self.setup.has_snapshot and not self.setup.has_leader:
            faults.append(self._replace_all_at_once)
        if not self.setup.survives_host_loss:
            faults.remove(self._lose_host)
        if self.setup.has_leader and not self.setup.survives_host_loss:
            faults = [fault for fault in faults if fault != self._refresh_instances]
        if self.setup.size == 1:
            faults.remove(self._partition)
        return faults

    def _create_fleet(self) -> None:
        """Give the first host some history, and then let the others join."""
        fleet, setup, operator = self.fleet, self.setup, self.operator
        fleet.balancer.warm_up_s = setup.warm_up_s
        fleet.publish("t/db/1")
        operator.publish_release()
        policy = {"max_unavailable": setup.max_unavailable, "min_healthy_time": "2s"}
        fleet.load(
            "t/web",
            strategy=setup.strategy,
            topology="leader" if setup.has_leader else "standalone",
            **({"policy": policy} if setup.is_rolling else {}),
            load_balancers=[BALANCER],
            binds=["db:db.default"] if setup.has_bind else [],
            binding_mode="relaxed",
        )
        host = self._add_host()
        if setup.has_leader:
            self._elect_leader()
        if setup.has_mutual_bind:
            operator.add_bound_member()
        self._converge()
        if setup.has_secret:
            operator.set_secret(host)
        for _ in range(self.rng.randrange(4)):
            operator.configure(host)
        self._converge()
        self._grow_to_size()
        self._converge()

    def _grow_to_size(self) -> None:
        while len(self.fleet.hosts) < self.setup.size:
            self._add_host()

    def _elect_leader(self) -> None:
        self._grow_to_size()
        self._await_replication()
        electors = [host.name for host in self.fleet.hosts[: 3 if self.setup.size >= 3 else 1]]
        result = self.fleet.hosts[0].stead("lease", "electorate", GROUP, *electors)
        assert result.returncode == 0, result.stderr
        if self.setup.may_load_clients:
            load_clients(self.fleet)

    # --- Steps

    def _add_host(self) -> FleetHost:
        if not self.setup.is_rolling and self.operator.latest[Kind.RELEASE].is_bad:
            self.operator.publish_release()  # Only a rollout tells a new host which release works.
        # Histories are short, so every other host cleans up as early as it can.
        host = self._launch(keep_latest_packages=None if len(self.fleet.hosts) % 2 else 0)
        host.disk_s = (self.setup.disk_s / 10, self.setup.disk_s)
        return host

    def _launch(self, **settings: Any) -> FleetHost:
        return self.fleet.add_host(**settings)

    def _choose_host(self) -> FleetHost:
        return self.rng.choice(self.fleet.hosts)

    def _pause(self, longest_s: float = PAUSE_S) -> None:
        """Wait for a random time, with a preference for short ones."""
        self.fleet.wait(longest_s * self.rng.random() ** 2)
        self._collect_acknowledgements()

    def _converge(self) -> None:
        await_convergence(self.fleet, self.operator.latest)
        self._collect_acknowledgements()

    def _collect_acknowledgements(self) -> None:
        if self.setup.is_rolling:  # Otherwise, any member may still roll a change back.
            self.regressions.collect_acknowledgements()

    def _await_replication(self) -> None:
        def is_connected(host: FleetHost) -> bool:
            if not host.is_up:
                return False
            return len(host.internals.ring.get_responsive_member_ids()) == len(self.fleet.hosts)

        self.fleet.until("the ring is connected", lambda: all(map(is_connected, self.fleet.hosts)))
        self.fleet.wait(REPLICATION_S)

    def _make_changes(
        self, host: FleetHost | None = None, longest_pause_s: float = PAUSE_S
    ) -> None:
        """Make one or two changes through one host, and let them take effect in part."""
        host, operator = host or self._choose_host(), self.operator
        changes: list[Callable[[], object]] = [
            *[operator.publish_release, partial(operator.configure, host)] * 2,
            partial(operator.publish_release, is_bad=True),
            partial(operator.configure, host, is_bad=True),
            partial(operator.upload_file, host),
        ]
        if self.setup.strategy == "none":  # The members do not follow their channel.
            changes = [
                change
                for change in changes
                if getattr(change, "func", change) != operator.publish_release
            ]
        if self.setup.has_secret:
            changes += [partial(operator.set_secret, host)] * 3
        if self.setup.has_bind:
            changes += [self._add_bound_member] * 3
        for _ in range(self.rng.choice((1, 1, 2))):
            self.rng.choice(changes)()
            self._pause(longest_pause_s)

    def _add_bound_member(self) -> None:
        self.operator.add_bound_member()

    def _replace_supervisor(self, host: FleetHost) -> None:
        if self.setup.upgrade_s and len(host.loops) % 2:  # Upgrades and crashes alternate.
            host.upgrade(self.setup.upgrade_s)
        else:
            host.kill_supervisor()

    def _configure_concurrently(self, *, bad: FleetHost, good: FleetHost) -> None:
        self.operator.configure_concurrently(bad=bad, good=good)

    # --- Episodes

    def _change_without_fault(self) -> None:
        self._make_changes()

    def _join(self) -> None:
        self._make_changes()
        self._add_host()
        if len(self.fleet.hosts) > HOSTS_MAX:
            self._await_launch(self.fleet.hosts[-1])
            self._await_electors()
            self.fleet.remove_host(self.fleet.hosts[0])

    def _lose_host(self) -> None:
        self._make_changes()
        self.fleet.wait(REPLICATION_S)
        self._await_electors()
        # The oldest host survives, because newer ones may not be able to read the secret yet.
        self.fleet.lose_host(self.rng.choice(self.fleet.hosts[1:]))
        self._pause()
        self._add_host()

    def _refresh_instances(self) -> None:
        """Replace the hosts one by one, launching each before terminating its predecessor."""
        fleet = self.fleet
        old_hosts = list(fleet.hosts)
        # The changes precede the replacement with this index. -1 means before the refresh.
        changes_at = self.rng.choice((-1, 0, 0, len(old_hosts) - 1))
        if changes_at < 0:
            self._make_changes()
        fleet.aws.is_refreshing = True
        for index, old_host in enumerate(old_hosts):
            if index == changes_at:
                self._make_changes(old_host)
            self._await_launch(self._add_host())
            self._await_electors()
            fleet.remove_host(old_host)
        fleet.aws.is_refreshing = False

    def _await_electors(self) -> None:
        """Wait until lost electors are replaced, so that one more loss leaves a quorum."""
        if self.setup.has_leader:

            def are_present() -> bool:
                hosts = self.fleet.hosts
                if not all(host.is_up for host in hosts):
                    return False
                ids = {bytes.fromhex(host.internals.sys.member_id) for host in hosts}
                return (
                    set(hosts[0].internals.leases.electorate(ServiceGroup.parse(GROUP)).members)
                    <= ids
                )

            self.fleet.until("the lost electors are replaced", are_present)

    def _await_launch(self, host: FleetHost) -> None:
        instance = self.fleet.aws.instances[host.name]
        self.fleet.wait_for(lambda: instance.lifecycle_state == "InService", LAUNCH_S)

    def _replace_all_at_once(self) -> None:
        """Scale the group to zero and back, so that only the snapshot carries its state."""
        fleet = self.fleet
        self._make_changes()
        if self.rng.random() < 0.5:
            fleet.wait(REPLICATION_S)
            terminate = fleet.lose_host
        else:
            terminate = fleet.remove_host
        for host in list(fleet.hosts):
            terminate(host)
        self._grow_to_size()

    def _restart_in_isolation(self) -> None:
        """Reboot a host that can reach neither its peers, nor the depot, nor S3."""
        fleet, host = self.fleet, self._choose_host()
        if self.rng.random() < 0.5:
            self._make_changes()
        fleet.isolate(host)
        fleet.depot.is_reachable = False
        fleet.aws.outages.add("s3")
        has_served = any(
            (process.host, process.service) == (host.name, "web") for process in fleet.processes
        )
        if self.rng.random() < 0.5:
            host.restart()
        else:
            host.power_off()
            host.power_on()
        if has_served and not self.setup.has_leader:
            await_service_after_boot(host)
        self._pause()
        fleet.aws.outages.clear()
        fleet.depot.is_reachable = True
        fleet.heal()

    def _cut_power(self) -> None:
        self._make_changes()
        hosts = self.rng.sample(self.fleet.hosts, self.rng.randint(1, len(self.fleet.hosts)))
        for host in hosts:
            host.power_off()
        for host in hosts:
            self._pause(20.0)
            host.power_on()

    def _kill_supervisor(self) -> None:
        self._make_changes()
        for _ in range(self.rng.randint(1, 3)):
            self._replace_supervisor(self._choose_host())
            self._pause(6.0)

    def _interrupt_restart(self) -> None:
        """Disturb a member while Stead restarts it, which a fault at a random time rarely does."""
        fleet = self.fleet
        leaving: list[str] = []
        fleet.balancer.on_deregister.append(leaving.append)
        self._make_changes(longest_pause_s=0.0)
        fleet.wait_for(lambda: leaving, 20.0)
        for _ in range(self.rng.randint(1, 2)):
            self._pause(5.0)
            host = next((host for host in fleet.hosts if [host.name] == leaving[-1:]), None)
            if host is not None:
                self._disturb(host)
        fleet.balancer.on_deregister.remove(leaving.append)

    def _disturb(self, host: FleetHost) -> None:
        match self.rng.choice(("kill", "power cut", "isolation", "kill in isolation")):
            case "kill":
                self._replace_supervisor(host)
            case "power cut":
                host.power_off()
                self._pause(20.0)
                host.power_on()
            case fault:
                self.fleet.isolate(host)
                if fault == "kill in isolation":
                    host.kill_supervisor()
                self._pause(40.0)
                self.fleet.heal()

    def _crash_service(self) -> None:
        self._make_changes()
        host = self._choose_host()
        if host.process() is not None:
            self.fleet.note(host.name, "has a crash of web")
            host.exit("web", code=1)

    def _lose_packets(self) -> None:
        network = self.fleet.network
        network.loss, network.reorder, network.duplication = 0.3, 0.2, 0.1
        self._make_changes()
        self._pause(30.0)
        self.fleet.heal()

    def _partition(self) -> None:
        hosts = self.rng.sample(self.fleet.hosts, len(self.fleet.hosts))
        boundary = self.rng.randrange(1, len(hosts))
        is_change_first = self.rng.random() < 0.5
        if is_change_first:
            self._make_changes()
        self.fleet.partition(hosts[:boundary], hosts[boundary:])
        self._pause(30.0)
        if not is_change_first:
            self._make_changes()
        self._pause(30.0)
        self.fleet.heal()

    # --- Final episodes, each of which begins and ends with a converged fleet

    def _set_wrong_secret(self) -> None:
        """Set a password that crashes the service, and disturb the fleet during its rollback."""
        self.fleet.note("scenario", "set wrong secret")
        self.fleet.wait(TRIAL_S)
        self.operator.set_secret(self._choose_host(), is_bad=True)
        self._pause(5.0)
        if self.rng.random() < 0.5:
            self._disturb(self._choose_host())
        else:
            self._make_changes()
        self._converge()

    def _change_concurrently(self) -> None:
        """Give the same version number to a configuration that crashes and to one that works."""
        fleet = self.fleet
        fleet.note("scenario", "change concurrently")
        other, *rest = self.rng.sample(fleet.hosts, len(fleet.hosts))
        # A rollout waits for an isolated member, but finishes without a host that runs nothing.
        is_member = rest and self.rng.random() < 0.4
        isolated = rest[0] if is_member else fleet.add_host(load=False, ring_snapshot="")
        fleet.wait(TRIAL_S)
        fleet.isolate(isolated)
        self._pause(30.0)
        self._configure_concurrently(bad=isolated, good=other)
        fleet.wait(self.rng.uniform(1.0, 90.0))
        fleet.heal()
        self._await_replication()
        if not is_member:
            fleet.lose_host(isolated)
        self._converge()

    def _upgrade_all(self) -> None:
        self.fleet.wait(AFTERMATH_S)
        check_rest(self.fleet, self.operator.latest)
        check_upgrades(self.fleet, self.setup.upgrade_s)

    def _stop_leader(self) -> None:
        self._await_electors()
        check_rest(self.fleet, self.operator.latest)
        leader = find_leader(self.fleet)
        restart = partial(leader.send_command, "restart", name="web", in_turn=True, wait_s=300)
        check_handover(leader, self.rng.choice((leader.restart, restart)))
        self._converge()

    def _hang_leader(self) -> None:
        check_rest(self.fleet, self.operator.latest)
        leader = find_leader(self.fleet)
        process = leader.process()
        leader.hang_supervisor(AFTERMATH_S)
        self.fleet.wait(AFTERMATH_S - 1)
        if process.ended_at is None:
            raise ViolationError(Rule.ONE_LEADER, f"{leader} has outlived its lease")
        self.fleet.wait(2)
        self._converge()

    def _abandon_host(self) -> None:
        """Lose a host whose instance is never terminated, so that it stays in the ring as dead."""
        fleet = self.fleet
        fleet.note("scenario", "abandon host")
        if self.setup.has_bind:
            for _ in range(2):
                self.operator.add_bound_member()
            fleet.wait(REPLICATION_S)
            self._converge()
        self._pause(30.0)
        self._await_electors()
        host = self._choose_host()
        host.power_off()
        fleet.hosts.remove(host)
        self._converge()

    def _break_member(self) -> None:
        """Make one member fail with every release, and then require a good change to succeed."""
        self.fleet.note("scenario", "break member")
        broken, other = self.rng.sample(self.fleet.hosts, 2)
        self.fleet.wait(TRIAL_S)
        broken.is_broken = True
        broken.stub_hook("web", "run", fails(1))
        if broken.process() is not None:
            broken.exit("web", code=1)
        self.fleet.wait(30.0)
        self._converge()
        if self.setup.strategy == "none" or self.rng.random() < 0.3:
            self.operator.configure(other)
            self.operator.require_success(Kind.CONFIGURATION)
        else:
            self.operator.publish_release()
            self.operator.require_success(Kind.RELEASE)
        self._converge()
