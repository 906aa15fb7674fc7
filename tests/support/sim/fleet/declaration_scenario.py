"""Run the faults of scenario.py on a fleet whose services come from a declaration.

Every host claims the role `web`. Applies change that service's spec, add and remove other services,
and give roles to hosts. Releases, configurations, secrets and files change in between.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import count
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from steadlib.errors import ConflictError, SteadError, UnavailableError
from supervisor.fleet.core.declaration import Declaration, DeclaredService
from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.sim.fleet.administrators import Administrators
from tests.support.sim.fleet.checkers import Rule, ViolationError, check_rest
from tests.support.sim.fleet.declaration_checkers import DeclarationChecker
from tests.support.sim.fleet.declarations import (
    FATAL_INTERVAL_S,
    apply,
    crash_fatal_specs,
    declare_service,
    pin,
    publish,
    read_state,
)
from tests.support.sim.fleet.fleet import BALANCER, Fleet
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.scenario import PAUSE_S, Scenario, Setup

ROLES: Final = ("web", "blue", "green")
Edit = Callable[[Declaration], Declaration]


class DeclarationScenario(Scenario):
    """A history of applies. Half of the histories have a locked ring, which pins every host."""

    def __init__(self, fleet: Fleet, setup: Setup, rng: Random, people: OperatorAccounts) -> None:
        super().__init__(fleet, setup, rng)
        self.checker = DeclarationChecker(fleet)
        self.admins = Administrators(fleet, people, [], ["*"])
        self._services = ("db" if setup.has_bind else "cache", "queue")
        self._intervals = count(FATAL_INTERVAL_S + 1)
        crash_fatal_specs(fleet)

    def run(self) -> None:
        self.fleet.note("scenario", str(self.setup))
        with self.checker.watch_unloads():
            self._create_fleet()
            self._run_episodes()
            self._begin(self._apply_without_fault)
            check_rest(self.fleet, self.operator.latest)

    def _create_fleet(self) -> None:
        fleet = self.fleet
        fleet.balancer.warm_up_s = self.setup.warm_up_s
        self.operator.publish_release()
        for name in self._services:
            fleet.publish(f"t/{name}/1")
        host = self._add_host()
        lock_time = self.rng.choice(("never", "never", "first", "later"))
        if lock_time == "first":
            assert self.admins.lock(host)
        self._edit(
            host, lambda file: self._change_spec(self._pin(host, self._toggle_service(file)))
        )
        self._converge()
        if self.setup.has_secret:
            self.operator.set_secret(host)
            self._converge()
        self._grow_to_size()
        self._converge()
        if lock_time == "later":
            assert self.admins.lock(host)
            self._await_replication()
            self._edit(host, self._pin_all)
            self._converge()

    def _list_faults(self) -> list[Callable[[], None]]:
        faults = [
            *super()._list_faults(),
            *[self._apply_concurrently, self._apply_without_host] * 3,
        ]
        if self.admins.is_locked:
            faults = [fault for fault in faults if fault != self._replace_all_at_once]
            faults += [self._replace_operator] * 2
        return faults

    # --- Edits of the fleet file

    def _edit(self, host: FleetHost, edit: Edit) -> None:
        try:
            state = read_state(host)
            declaration = edit(state.declaration)
            revision = publish(host, declaration, expected_revision=state.revision)
        except (ConflictError, UnavailableError) as error:
            self.fleet.write_log("operator", f"is refused: {error}")
        else:
            self.checker.get_current(host)
            self.fleet.note("operator", f"publishes revision {revision} on {host}")
            self.fleet.write_log("operator", f"| {declaration}")

    def _declare_web(self, interval_s: int) -> DeclaredService:
        return declare_service(
            "web",
            update_strategy="rolling",
            update={"max_unavailable": self.setup.max_unavailable, "min_healthy_time": "2s"},
            load_balancers=[BALANCER],
            health_check_interval=interval_s,
            binds=["db:db.default"] if self.setup.has_bind else [],
            binding_mode="relaxed",
        )

    def _change_spec(self, file: Declaration, *, is_bad: bool = False) -> Declaration:
        web = self._declare_web(FATAL_INTERVAL_S if is_bad else next(self._intervals))
        return replace(file, services={**file.services, "web": web})

    def _toggle_service(self, file: Declaration) -> Declaration:
        services, name = dict(file.services), self.rng.choice(self._services)
        if services.pop(name, None) is None or self.rng.random() < 0.3:
            services[name] = declare_service(name, [self.rng.choice(ROLES)])
        return replace(file, services=services)

    def _pin(self, host: FleetHost, file: Declaration) -> Declaration:
        roles = dict.fromkeys(("web", self.rng.choice(ROLES)))
        return replace(file, hosts=file.hosts | pin([host] if host.is_up else [], *roles))

    def _pin_all(self, file: Declaration) -> Declaration:
        """List exactly the existing hosts."""
        hosts = pin(self.fleet.hosts, "web")
        return replace(file, hosts={name: file.hosts.get(name, hosts[name]) for name in hosts})

    def _edit_randomly(self, host: FleetHost) -> None:
        edits = [self._change_spec, self._toggle_service, partial(self._pin, self._choose_host())]
        self._edit(host, self.rng.choice([*edits * 2, partial(self._change_spec, is_bad=True)]))

    # --- Steps

    def _launch(self, **settings: Any) -> FleetHost:
        host = self.fleet.add_host(roles=("web",), **settings)
        if self.admins.is_locked:
            self._await_replication()
            self._edit(self.fleet.hosts[0], self._pin_all)
            self._await_replication()
        return host

    def _make_changes(
        self, host: FleetHost | None = None, longest_pause_s: float = PAUSE_S
    ) -> None:
        host = host or self._choose_host()
        if self.rng.random() < 0.3:
            super()._make_changes(host, longest_pause_s)
        for _ in range(self.rng.randint(1, 3)):
            self._edit_randomly(host)
            self._pause(longest_pause_s)

    def _add_bound_member(self) -> None:
        database = {"db": declare_service("db", [self.rng.choice(ROLES)])}
        self._edit(
            self.rng.choice([host for host in self.fleet.hosts if host.is_up]),
            lambda file: replace(file, services=file.services | database),
        )

    def _converge(self) -> None:
        self.checker.await_roles()
        super()._converge()

    # --- Episodes

    def _apply_concurrently(self) -> None:
        first, second = self.rng.sample(self.fleet.hosts, 2)
        self.fleet.isolate(first)
        for host in (first, second):
            self._edit(host, self._toggle_service)
            for _ in range(self.rng.randrange(3)):
                self._edit_randomly(host)
        self._pause(60.0)
        self.fleet.heal()

    def _apply_without_host(self) -> None:
        absent, other = self.rng.sample(self.fleet.hosts, 2)
        absent.power_off()
        self._make_changes(other)
        self._pause(90.0)
        absent.power_on()

    def _replace_operator(self) -> None:
        """Remove the operator who has signed the declaration and its permits."""
        admins, host = self.admins, self._choose_host()
        self._make_changes(host)
        self._converge()
        leaver = admins.user
        assert admins.add_operator(host)
        admins.log_in(admins.names[-1])
        assert admins.remove_operator(host, leaver)

    def _apply_without_fault(self) -> None:
        host = self._choose_host()
        try:
            apply(host, self._change_spec(self._pin_all(read_state(host).declaration)))
        except SteadError as error:
            raise ViolationError(Rule.ROLES, f"a good apply does not succeed: {error}") from None
        self._converge()
