"""Extend the random scenarios of scenario.py with ring locking, operator changes and expulsions.

A locked ring accepts only changes that a listed operator has signed, and a host needs a permit to
be a member of a service group.

The generator avoids the documented ways to lose a change. It removes an operator only after that
operator's changes have reached all hosts, and publishes an operator list only on a host that has
the previous list.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from random import Random
from typing import Any, Final

from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.sim.fleet.administrators import Administrators
from tests.support.sim.fleet.aws import SECRET_RULES
from tests.support.sim.fleet.checkers import Rule, ViolationError
from tests.support.sim.fleet.fleet import Fleet
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.lock_checkers import PermitChecker, await_agreement, await_release
from tests.support.sim.fleet.operator import GROUP, Kind
from tests.support.sim.fleet.patches import forget_stopped_hosts
from tests.support.sim.fleet.planned_work import CLIENT_GROUP
from tests.support.sim.fleet.scenario import (
    HOSTS_MAX,
    PAUSE_S,
    REPLICATION_S,
    TRIAL_S,
    Scenario,
    Setup,
)
from tests.support.sim.fleet.template import read_host_settings

FORGET_S: Final = 90.0  # This replaces the hour for which the ring remembers a stopped host.
ATTEMPTS: Final = 6  # Stead may refuse a command while a rollout changes the ring.


class Admission(StrEnum):
    """How a new host gets its permit."""

    OPERATOR = "operator"
    RULES = "rules"
    ANY_HOST = "any host"
    STACK = "stack"  # The AWS template has created the ring.
    JOINING_STACK = "joining stack"  # The template adds hosts to a locked ring that has rules.


@dataclass(frozen=True, slots=True, kw_only=True)
class LockSetup:
    admission: Admission
    has_long_absence: bool
    updates_stack: bool  # Whether the template is generated again for new operators.

    @classmethod
    def choose(cls, rng: Random) -> LockSetup | None:
        """Return None for the half of the histories that never lock their ring."""
        if rng.random() < 0.5:
            return None
        return cls(
            admission=rng.choice(list(Admission)),
            has_long_absence=rng.random() < 0.3,
            updates_stack=rng.random() < 0.5,
        )

    def adapt(self, setup: Setup) -> Setup:
        if self.admission in (Admission.STACK, Admission.JOINING_STACK):
            setup = replace(setup, has_snapshot=self.admission is Admission.STACK)
        # A ring that the template has created permits new hosts to run only `web`.
        return replace(setup, may_load_clients=self.admission is not Admission.STACK)


class LockScenario(Scenario):
    """A history in which about half of the episodes concern the lock."""

    def __init__(
        self, fleet: Fleet, setup: Setup, rng: Random, lock: LockSetup, people: OperatorAccounts
    ) -> None:
        super().__init__(fleet, setup, rng)
        self.lock = lock
        self.permits = PermitChecker(fleet)
        open_groups = [GROUP] if lock.admission is Admission.ANY_HOST else []
        if setup.has_leader:
            open_groups.append(CLIENT_GROUP)
        needs_rules = lock.admission in (Admission.RULES, Admission.JOINING_STACK)
        # Setting the first secret also sets the admission rules, but a group that starts with
        # several electors rejects that secret.
        self._sets_rules = needs_rules and (setup.has_leader or not setup.has_secret)
        manual_groups = [GROUP] if lock.admission is Admission.OPERATOR or self._sets_rules else []
        self.admins = Administrators(fleet, people, open_groups, [*manual_groups, "db.default"])
        self._stack_settings: dict[str, Any] = {}
        self._stack_hosts: set[FleetHost] = set()

    def run(self) -> None:
        self.fleet.note("scenario", str(self.lock))
        if self.lock.has_long_absence:
            with forget_stopped_hosts(FORGET_S):
                super().run()
        else:
            super().run()

    def _create_fleet(self) -> None:
        admission = self.lock.admission
        if admission is Admission.STACK:
            self.admins.is_locked = True
            self._generate_stack()
        super()._create_fleet()
        if admission is not Admission.STACK:
            self._begin(self.rng.choice((self._administer, self._administer_stopped_group)))
        if self._sets_rules:
            self._converge()
            self.fleet.hosts[0].send_command(
                "config secret-readers", group=GROUP, rules=SECRET_RULES
            )
            self.admins.manual_groups.remove(GROUP)
            self._await_replication()
        if admission is Admission.JOINING_STACK:
            self._generate_stack()

    def _list_faults(self) -> list[Callable[[], None]]:
        faults = super()._list_faults()
        episodes = [self._administer, self._administer_stopped_group, self._unlock]
        if self.setup.size > 1:
            episodes += [self._administer_without_host] * 3
        if self.setup.survives_host_loss:
            episodes += [self._expel] * 2
        if self.lock.admission is Admission.OPERATOR and not self.setup.has_secret:
            episodes += [self._permit_late] * 2
        return faults + episodes * round(len(faults) / len(episodes))

    def _run_episodes(self) -> None:
        super()._run_episodes()
        self._begin(self._join_and_release)

    # --- Steps

    def _generate_stack(self) -> None:
        joins_ring = self.lock.admission is Admission.JOINING_STACK
        self._stack_settings = read_host_settings(self.admins.write_file(), joins_ring=joins_ring)

    def _launch(self, **settings: Any) -> FleetHost:
        fleet, admins = self.fleet, self.admins
        if self.lock.admission is Admission.OPERATOR:
            host = fleet.add_host(load=False, **settings)
            fleet.until(f"{host} has the operators", partial(admins.has_latest_list, host))
            fleet.load_services(host)
            return host
        if self._stack_settings and self.lock.updates_stack:
            self._generate_stack()
        with admins.acting_as("auto-scaling"):
            host = fleet.add_host(**settings, **self._stack_settings)
        if self._stack_settings:
            self._stack_hosts.add(host)
        return host

    def _converge(self) -> None:
        super()._converge()
        await_agreement(self.fleet, self.admins)

    def _make_changes(
        self, host: FleetHost | None = None, longest_pause_s: float = PAUSE_S
    ) -> None:
        host = host or self._choose_host()
        super()._make_changes(host, longest_pause_s)
        if self.rng.random() < 0.3 and self.admins.is_locked:
            self._change_operators(host)

    def _configure_concurrently(self, *, bad: FleetHost, good: FleetHost) -> None:
        super()._configure_concurrently(bad=bad, good=good)
        if self.admins.is_locked:  # The good change may end up in a conflict.
            self.operator.latest.pop(Kind.CONFIGURATION, None)

    def _change_operators(self, host: FleetHost) -> bool:
        """Lock the ring if it is unlocked, and otherwise add or remove an operator."""
        admins = self.admins
        if not admins.has_latest_list(host):
            return False
        if not admins.is_locked:
            self.permits.expect_permits()
            return admins.lock(host)
        others = [name for name in admins.names if name != admins.user]
        if others and self.rng.random() < 0.6:
            return admins.remove_operator(host, self.rng.choice(others))
        return admins.add_operator(host)

    def _retry_until_accepted(self, command: Callable[[FleetHost], bool], host: FleetHost) -> None:
        for _ in range(ATTEMPTS):
            if command(host):
                return
            self.fleet.wait(REPLICATION_S)
        raise ViolationError(Rule.OPERATORS, f"{host} keeps refusing an administrator")

    def _switch_operator(self) -> None:
        """Log in as a random operator, once the previous one's changes have reached all hosts."""
        self._converge()
        self.admins.create_token(self._choose_host())
        self._await_replication()
        self.admins.log_in(self.rng.choice(self.admins.names))

    def _require_release(self, hosts: list[FleetHost]) -> None:
        if self.setup.strategy != "none":
            await_release(self.fleet, self.operator.publish_release(), hosts)

    # --- Episodes

    def _administer(self) -> None:
        self._switch_operator()
        host = self._choose_host()
        if self.rng.random() < 0.5:
            self._make_changes(host)
        self._retry_until_accepted(self._change_operators, host)

    def _administer_stopped_group(self) -> None:
        self._switch_operator()
        with self.budget.suspend():
            for host in self.fleet.hosts:
                host.send_command("stop", name="web")
        self._pause(30.0)
        self._retry_until_accepted(self._change_operators, self._choose_host())
        self._pause()
        for host in self.fleet.hosts:
            host.send_command("start", name="web", wait_s=0)
        self._converge()

    def _administer_without_host(self) -> None:
        """Change the operators while a host reboots, or after the ring has forgotten it."""
        fleet = self.fleet
        if not self.admins.is_locked:
            self._administer()
        self._switch_operator()
        absent, other = self.rng.sample(fleet.hosts, 2)
        if self.lock.has_long_absence or self.rng.random() < 0.7:
            absent.shut_down()
            fleet.until(f"{absent} is off", lambda: not absent.is_powered)
        else:
            absent.power_off()
        if self.lock.has_long_absence:
            members = other.internals.ring.members
            fleet.until(
                f"{absent} is forgotten",
                lambda: all(member.display_name.split()[0] != absent.name for member in members),
            )
        for _ in range(self.rng.randint(1, 2)):
            self._pause()
            self._retry_until_accepted(self._change_operators, other)
        absent.power_on()

    def _unlock(self) -> None:
        self._switch_operator()
        if stack_hosts := [host for host in self.fleet.hosts if host in self._stack_hosts]:
            if self.admins.unlock(self.rng.choice(stack_hosts)):
                raise ViolationError(Rule.OPERATORS, "a host with --operators unlocks the ring")
            return
        self._retry_until_accepted(self.admins.unlock, self._choose_host())
        with self.admins.acting_as("visitor"):
            self._make_changes()
        if self._stack_settings or self.rng.random() < 0.6:
            self._administer()

    def _expel(self) -> None:
        """Expel a host that is running or has just failed, and replace it."""
        fleet = self.fleet
        self._switch_operator()
        self._await_electors()
        expelled, other = self.rng.sample(fleet.hosts, 2)
        self._make_changes(other)
        expelled.is_shutting_down = True
        if self.rng.random() < 0.5:
            expelled.power_off()
        self._retry_until_accepted(partial(self.admins.expel, expelled=expelled), other)
        fleet.lose_host(expelled)
        # Stead never rolls back to a password that an expelled host could know.
        self.setup = replace(self.setup, has_wrong_secret=False)
        self._pause()
        self._add_host()

    def _permit_late(self) -> None:
        """Roll out a release while a new host waits for its permit."""
        if not self.admins.is_locked:
            self._administer()
        self._switch_operator()
        members = list(self.fleet.hosts)
        with self.admins.acting_as("auto-scaling"):
            host = self._add_host()
        self.fleet.wait(TRIAL_S)
        self._require_release(members)
        host.send_command("ring permit", group=GROUP)

    def _join_and_release(self) -> None:
        """Show that the fleet still admits hosts and follows its channel."""
        if len(self.fleet.hosts) < HOSTS_MAX:
            self._add_host()
            self._converge()
        self._require_release(self.fleet.hosts)
        self._converge()
