"""Register a service with its load balancers and deregister it before it stops.

A package's `lb-in` and `lb-out` hooks count as one load balancer (`HookBalancer`), and either hook
may be omitted. The operator can configure others (see spec/load_balancer.py), which are implemented
in supervisor/features/clouds/. All load balancers are contacted concurrently.

These rules apply to every type of load balancer:

- Registration is retried until it succeeds. It must be idempotent, because every supervisor that
  adopts the running service repeats it.
- Deregistration precedes the pre-stop hook. It is attempted once, with a timeout, and the stop then
  continues regardless of the result. An unreachable load balancer must not prevent a host from
  shutting down.
- `deregister` returns once the load balancer sends no new connections. The drained hook decides how
  long open connections may last.
- A crashed service is not deregistered, because the load balancer has its own health checks.
- Results and failures are returned as human-readable messages instead of being raised.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

from msgspec.structs import replace

from steadlib.errors import ConfigError, FormatError, SteadError, with_next
from steadlib.limits import BALANCER_TIMEOUT_S
from supervisor.base.text import shorten_line
from supervisor.model.lifecycle.events import Event, ServiceState
from supervisor.model.lifecycle.registration import LoadBalancerResult
from supervisor.model.lifecycle.restart_backoff import get_restart_delay
from supervisor.model.lifecycle.traffic import Traffic
from supervisor.model.messages.service_status import BalancerRow
from supervisor.model.spec.load_balancer import LoadBalancer, strip_balancer_options
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.template_rendering.core.context import collect_exports
from supervisor.model.template_rendering.hook_names import LB_IN, LB_OUT, balancer_kind
from supervisor.service.balancers.registrar import Registrar
from supervisor.service.part import ServicePart
from supervisor.service.run.hook_runner import HookOutcome

if TYPE_CHECKING:
    from supervisor.service.instance import Service


class BalancerHooks(Protocol):
    """The hooks of a service that is behind a load balancer."""

    @property
    def names(self) -> frozenset[str]: ...
    async def run(self, name: str) -> HookOutcome: ...


class Balancer(Protocol):
    """The interface that each type of load balancer implements.

    Callers convert SteadError and OSError into failed results.
    """

    async def register(self, service: BalancerHooks) -> LoadBalancerResult: ...
    async def deregister(self, service: BalancerHooks) -> LoadBalancerResult: ...


class HookBalancer:
    """A load balancer that is controlled by the package's `lb-in` and `lb-out` hooks."""

    async def register(self, service: BalancerHooks) -> LoadBalancerResult:
        return await self._run(service, LB_IN)

    async def deregister(self, service: BalancerHooks) -> LoadBalancerResult:
        return await self._run(service, LB_OUT)

    async def _run(self, service: BalancerHooks, name: str) -> LoadBalancerResult:
        if name not in service.names:
            return LoadBalancerResult(ok=True, reason=f"the package has no {name} hook")
        outcome = await service.run(name)
        return LoadBalancerResult(ok=outcome.ok, reason=f"the {name} hook {outcome.reason}")


async def await_balancer_result(
    call: Awaitable[LoadBalancerResult], *, timeout_s: float | None = BALANCER_TIMEOUT_S
) -> LoadBalancerResult:
    """Await a load balancer call, converting a timeout or an error into a failed result."""
    try:
        async with asyncio.timeout(timeout_s):
            return await call
    except TimeoutError:
        reason = f"the load balancer did not respond within {timeout_s:g} s"
    except SteadError as error:
        reason = with_next(error)  # The message, followed by the suggested next step.
    except OSError as error:
        reason = f"the request to the load balancer failed: {error}"
    return LoadBalancerResult(ok=False, reason=reason, responded=False)


HOOK_BALANCER_NAME: Final = "hooks"  # The load balancer that the package's hooks control.
MESSAGE_MAX: Final = 500  # The maximum size of a result message, in bytes.


class StoredTarget:
    """The target, such as an instance ID and a port, that is registered with one load balancer.

    It is stored in the service's record, which is the service's persistent state on this host.
    """

    def __init__(self, service: Service, name: str) -> None:
        self._service, self._name = service, name

    def get(self) -> str:
        return self._service.records.current.targets.get(self._name, "")

    def set(self, target: str) -> None:
        if target != self.get():
            targets = dict(self._service.records.current.targets)
            targets.pop(self._name, None)
            if target:
                targets[self._name] = target
            self._service.records.save(targets=targets)
            # Publish the target so that other hosts can remove it if this host crashes.
            self._service.host.sync.service_changed(immediately=False)


class Registration(ServicePart):
    """The registration of one service with all its load balancers.

    Each load balancer has a background task, which the service's `monitor` runs and cancels.
    """

    def __init__(self, service: Service) -> None:
        self._service = service
        # The latest result from each load balancer.
        self._results: dict[str, LoadBalancerResult] = {}

    # --- Current state

    @property
    def _active_balancer_names(self) -> list[str]:
        """The load balancers that should be sending requests to this service."""
        return self._configured_names if self._service.host.traffic is Traffic.ALL else []

    @property
    def _configured_names(self) -> list[str]:
        names = []
        prepared = self._service.run.prepared
        if prepared is not None and balancer_kind(prepared.templates.hooks) is not None:
            names.append(HOOK_BALANCER_NAME)
        names.extend(str(balancer) for balancer in self._service.spec.load_balancers)
        return names

    @property
    def last_error(self) -> str:
        """A message that explains which load balancers send no requests yet, and why."""
        return "; ".join(result.reason for result in self._results.values() if not result.ok)

    @property
    def wait_reason(self) -> str:
        """What a ready service is still waiting for from its load balancers, or "".

        Normally, the service waits until all of them send it requests. If this host is not meant to
        receive traffic, it waits until none does.
        """
        if self._service.machine.state is not ServiceState.READY:
            return ""
        if self._service.host.traffic is not Traffic.ALL:
            return (
                "its load balancers are still draining connections"
                if self._service.records.current.targets
                else ""
            )
        if not (names := self._active_balancer_names):
            return ""
        if error_message := self.last_error:
            return error_message
        if all(name in self._results for name in names):
            return ""
        return "its load balancer has not responded yet"

    def describe_unreachable(self, spec: ServiceSpec) -> str:
        """Return the errors from those load balancers of a spec that are unreachable, or "".

        While a load balancer is unreachable, this host does not begin its turn in a rollout, and a
        turn that is in progress has no deadline. Hooks are excluded, because the current release
        may have broken them and the next one may fix them.
        """
        kept = {balancer.without_service_options for balancer in spec.load_balancers}
        results = (
            self._results.get(str(balancer))
            for balancer in self._service.spec.load_balancers
            if balancer.without_service_options in kept
        )
        return "; ".join(result.reason for result in results if result and not result.responded)

    @property
    def is_rejected(self) -> bool:
        """Whether an operator-configured load balancer is reachable but sends no requests."""
        return any(
            name != HOOK_BALANCER_NAME and not result.ok and result.responded
            for name, result in self._results.items()
        )

    @property
    def is_unhealthy_everywhere(self) -> bool:
        """Whether the service has load balancers, and fails the health checks of all of them.

        A target that was still registering at the last poll may already receive requests.
        """
        results = [self._results.get(name) for name in self._active_balancer_names]
        return bool(results) and all(result and result.is_unhealthy for result in results)

    def build_status_rows(self) -> list[BalancerRow]:
        """Return one row per load balancer for the service's status."""
        rows = []
        for name in self._active_balancer_names:
            result = self._results.get(name)
            if result is None:
                rows.append(BalancerRow(name))
            else:
                rows.append(BalancerRow(name, result.ok, result.reason))
        return rows

    # --- Registration

    def reconcile(self) -> None:
        """Register the service, then check its registrations periodically until it stops."""
        # The spec may have changed while no supervisor was running.
        for name in self._service.records.current.targets.keys() - set(self._active_balancer_names):
            self._deregister_removed(name)
        self._register_all()

    def _register_all(self) -> None:
        for name in self._active_balancer_names:
            self._service.monitor.start_registration(name, partial(self._keep_registered, name))

    def before_stop(self) -> None:
        self._results.clear()

    def on_balancers_changed(self, old_balancers: tuple[LoadBalancer, ...]) -> None:
        """Update the registrations after the operator has changed the load balancers."""
        service = self._service
        if service.machine.state is not ServiceState.READY:
            return  # The next start reconciles the registrations.
        for name in map(str, old_balancers):
            if name not in self._active_balancer_names:
                service.monitor.cancel_registration(name)
                self._results.pop(name, None)
        self.reconcile()

    def on_traffic_changed(self) -> None:
        """Update the registrations after traffic to this host is enabled or disabled."""
        service = self._service
        if service.machine.state is not ServiceState.READY:
            return  # The next start checks the traffic setting.
        if not self._active_balancer_names:
            for name in self._configured_names:
                service.monitor.cancel_registration(name)
                had_result = self._results.pop(name, None) is not None
                # The hooks store no target, so the reconciliation below would miss them.
                if had_result and name == HOOK_BALANCER_NAME:
                    service.monitor.start_registration("hooks (out)", self._run_lb_out_hook)
        self.reconcile()

    async def _run_lb_out_hook(self) -> None:
        await self._deregister_one(HOOK_BALANCER_NAME)

    def _deregister_removed(self, name: str) -> None:
        """Deregister the service from a load balancer that is no longer configured.

        If only the options of the load balancer have changed, the recorded target is kept, and the
        service is registered again only if necessary.
        """
        service = self._service
        targets = dict(service.records.current.targets)
        try:
            old = LoadBalancer.parse(name)
        except FormatError:  # The name was written by a newer version of Stead.
            return
        replacement = next(
            (
                balancer
                for balancer in service.spec.load_balancers
                if balancer.without_service_options == old.without_service_options
                and str(balancer) not in targets
            ),
            None,
        )
        if replacement is not None:
            targets[str(replacement)] = targets.pop(name)
            service.records.save(targets=targets)
            return
        service.monitor.start_registration(
            f"{name} (no longer configured)", partial(self._deregister_with_retries, name)
        )

    async def _deregister_with_retries(self, name: str) -> None:
        service = self._service
        failures = 0
        while not (result := await self._deregister_one(name)).ok:
            failures += 1
            self._log_result(result)
            await asyncio.sleep(
                get_restart_delay(
                    service.host.settings.backoff, failures, service.host.random_source.random()
                )
            )
        self._log_result(result)
        # Recheck the remaining load balancers now, because one of them may be the same target
        # group under another name.
        for other_name in map(str, service.spec.load_balancers):
            service.monitor.cancel_registration(other_name)
        self._register_all()

    async def _keep_registered(self, name: str) -> None:
        """Register with one load balancer, and repeat as long as it fails or asks for a recheck."""
        service = self._service
        failures = 0
        balancer = self._create_balancer(name)
        # Allow time for a throttled API call to be retried.
        timeout_s = (
            service.hooks.timeout_s(LB_IN) if name == HOOK_BALANCER_NAME else 2 * BALANCER_TIMEOUT_S
        )
        while True:
            was_reported = self._is_reported_unhealthy(name)
            result = await await_balancer_result(
                balancer.register(service.hooks), timeout_s=timeout_s
            )
            self._record_result(name, result)
            # A result with a recheck delay means that the registration is making progress.
            failures = 0 if result.ok or result.recheck_s else failures + 1
            if result.recheck_s is None and result.ok:
                return
            pause_s = result.recheck_s or get_restart_delay(
                service.host.settings.backoff, failures, service.host.random_source.random()
            )
            jitter_factor = 0.9 + service.host.random_source.random() / 5  # Between 0.9 and 1.1.
            await self._wait_for_next_check(
                name, pause_s * jitter_factor, was_reported=was_reported
            )

    async def _wait_for_next_check(self, name: str, pause_s: float, *, was_reported: bool) -> None:
        """Sleep until the next check of a registration.

        Wake early if a configuration change moves the service to another port, or if another host
        reports that the load balancer is not using the service.
        """
        port_option = LoadBalancer.parse(name).option("port") if name != HOOK_BALANCER_NAME else ""
        old_port = self._exports.get(port_option)

        def should_wake() -> bool:
            if port_option and self._exports.get(port_option) != old_port:
                return True
            return not was_reported and self._is_reported_unhealthy(name)

        await self._service.host.changed.wait_until(should_wake, pause_s)

    def _is_reported_unhealthy(self, name: str) -> bool:
        """Return whether another host reports that the load balancer is not using the service."""
        reported_targets = self._service.host.reported_unhealthy_targets
        if not reported_targets:
            return False
        target = self._service.records.current.targets.get(name)
        return (strip_balancer_options(name), target) in reported_targets

    def _record_result(self, name: str, result: LoadBalancerResult) -> None:
        """Store a load balancer's result, and write it to the journal if it has changed."""
        service, previous = self._service, self._results.get(name)
        result = replace(
            result, reason=shorten_line(service.secrets.redact(result.reason), MESSAGE_MAX)
        )
        self._results[name] = result
        if previous is None or (previous.ok, previous.reason) != (result.ok, result.reason):
            if name != HOOK_BALANCER_NAME:
                self._log_result(result)
            elif not result.ok:
                service.host.journal.write(
                    "service",
                    service.name,
                    f"not registered with its load balancer: {result.reason}",
                )
            service.published.update()
            service.host.changed.notify_all()
            service.host.rollout_wakeup.set()

    def _log_result(self, result: LoadBalancerResult) -> None:
        self._service.host.journal.write(
            "service", self._service.name, self._service.secrets.redact(result.reason)
        )

    def _create_balancer(self, name: str) -> Balancer:
        if name == HOOK_BALANCER_NAME:
            return HookBalancer()
        balancer = LoadBalancer.parse(name)
        service, host = self._service, self._service.host
        stored_target = StoredTarget(service, name)
        entry = host.clouds.get_balancer_provider(balancer).balancers.get_entry(
            balancer,
            port=partial(self._resolve_port, balancer),
            service=service.name,
            memory=stored_target,
        )
        return Registrar(entry, balancer.drain_s)

    def _resolve_port(self, balancer: LoadBalancer) -> int:
        """Return the port to register, or 0 to use the load balancer's own port setting."""
        port_option = balancer.option("port")
        if not port_option:
            return 0
        if port_option.isdecimal():
            return int(port_option)
        port = self._exports.get(port_option)
        if not isinstance(port, int | str) or not str(port).isdecimal():
            raise ConfigError(
                f"load balancer {balancer}",
                f"the package exports no port {port_option!r}",
                next="set port= to a port number or the name of an export",
            )
        return int(port)

    @property
    def _exports(self) -> Mapping[str, object]:
        """The configuration values, such as ports, that the package exports to other services."""
        run = self._service.run
        if run.prepared is None:
            return {}
        return collect_exports(run.prepared.package.metadata, run.cfg or {})

    # --- Deregistration

    async def deregister(self) -> None:
        """Deregister from all load balancers and post the results as a single event."""
        service = self._service
        work_number = service.current_operation.number
        try:
            # Include load balancers that are no longer configured.
            registered = [
                name for name in service.records.current.targets if strip_balancer_options(name)
            ]
            names = dict.fromkeys([*self._active_balancer_names, *registered])
            results = await asyncio.gather(*map(self._deregister_one, names))
        except Exception as error:  # noqa: BLE001  Other services must keep running.
            results = [
                LoadBalancerResult(
                    ok=False, reason=service.error_boundary.report("the load balancer", error)
                )
            ]
        service.post_result(
            work_number,
            Event.DEREGISTERED,
            service.secrets.redact("; ".join(result.reason for result in results)),
        )

    async def _deregister_one(self, name: str) -> LoadBalancerResult:
        service = self._service
        timeout_s = (
            service.hooks.timeout_s(LB_OUT)
            if name == HOOK_BALANCER_NAME
            else LoadBalancer.parse(name).drain_s + 2 * BALANCER_TIMEOUT_S
        )
        return await await_balancer_result(
            self._create_balancer(name).deregister(service.hooks), timeout_s=timeout_s
        )
