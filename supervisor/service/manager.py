"""Manage all the services on this host.

Services are created from spec files, which hold their settings, and are stopped in dependency order
(see lifecycle/order.py). Processes that a previous supervisor started are adopted from the holder.

The spec directory defines the desired state, and spec/spec.py decides how to reconcile a
difference. A service is unloaded once its spec is gone and it is down. Running processes are
adopted before anything new is started.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from contextlib import contextmanager
from functools import partial

from msgspec.structs import replace

from steadlib.errors import ConflictError, SteadError
from steadlib.limits import STOP_ALL_TIMEOUT_S
from supervisor.base import clock
from supervisor.holder.client.connection import Exited, SaidReady, SaidStatus
from supervisor.model.lifecycle.events import UP_STATES, Event
from supervisor.model.lifecycle.order import stop_order
from supervisor.model.spec.spec import ReconcileAction, ReconcileStep, ServiceSpec, reconcile
from supervisor.model.storage.record import remove_record
from supervisor.model.storage.spec_store import SeenSpec
from supervisor.model.template_rendering.release import build_service_plan
from supervisor.service import error_isolation
from supervisor.service.damaged_records import (
    UNREADABLE_SPEC_MESSAGE,
    build_placeholder_spec,
    explain_start_refusal,
    recover_lost_release,
)
from supervisor.service.driver import run_until_unloaded
from supervisor.service.host_interfaces import HostPort
from supervisor.service.instance import Service
from supervisor.service.relays import is_relay


@contextmanager
def isolate_errors(host: HostPort, name: str, operation: str) -> Iterator[None]:
    """Isolate an unexpected error in one service from the others."""
    try:
        yield
    except Exception as error:  # noqa: BLE001  Other services must keep running.
        error_isolation.report(host, name, operation, error)


def find_service(host: HostPort, name: str) -> Service | None:
    """Return the service or additional process that a name in the holder belongs to.

    The name of an old instance during an update resolves to its service (see
    zero_downtime/overlap.py).
    """
    service_name, _, process = name.partition(".")
    service = host.services.get(service_name)
    # The names of instances in an update have the suffix `._next` or `._former`.
    if service is None or not process or process.startswith("_"):
        return service
    return service.processes.get(process)


async def wait_until_idle(host: HostPort, timeout_s: float) -> None:
    """Wait until every service has handled its events."""
    await host.changed.wait_until(
        lambda: all(service.is_idle for service in host.services.values()), timeout_s
    )


def add_service(host: HostPort, name: str, spec: ServiceSpec | None) -> Service:
    """Create a service and start its event loop.

    If `spec` is None, no process is started and the service's record is left unchanged.
    """
    service = Service(host, spec or build_placeholder_spec(host, name))
    if spec is not None:
        apply_spec(service, spec)
    else:
        service.records.set_unknown_spec_reason(UNREADABLE_SPEC_MESSAGE)
    host.services[name] = service
    service.relays.on_loaded()

    async def run_service() -> None:
        await run_until_unloaded(service)
        if host.services.get(service.name) is service:
            del host.services[service.name]
            host.secrets.set_references(service.name, ())
            service.role.on_unloaded()
            # Flush now, so that a pending write cannot recreate the file after its removal.
            service.records.flush()
            try:
                remove_record(host.settings.records_dir, service.name)
            except SteadError as error:
                host.journal.write(
                    "service", service.name, f"cannot remove the service record: {error}"
                )
            await service.relays.on_unloaded()
        host.sync.notify_services_soon()

    host.tasks.create_task(run_service(), name=name)
    return service


def apply_spec(service: Service, spec: ServiceSpec) -> None:
    service.records.set_unknown_spec_reason("")  # Clear any error about an unreadable spec.
    service.apply_spec(spec)


def start_if_allowed(service: Service, reason: str) -> None:
    """Start a service that should be running, or report why it must not start."""
    old_reason = service.records.not_started_reason
    service.records.set_not_started_reason(explain_start_refusal(service))
    if not service.records.not_started_reason:
        service.request_start(reason)
    elif service.records.not_started_reason != old_reason:
        service.set_state_reason(
            f"cannot start the service: {service.records.not_started_reason}", level="warning"
        )


def reconcile_all(host: HostPort) -> SeenSpec | None:
    """Reconcile the services with the spec files.

    Return the specs that were read, or None if the host is shutting down.
    """
    if host.shutdown_reason:
        return None
    scan = host.specs.read_changes()
    spec_errors = dict(scan.errors)
    changed = False
    unreconciled_names = {
        name
        for name, service in host.services.items()
        if not _is_reconciled(service, scan.specs.get(name))
    }
    # Skip services with a process that awaits adoption (see takeover.py), and those whose spec
    # files cannot be used (`scan.ignored`).
    unadopted_names = {
        name for name in unreconciled_names if host.services[name].run.unadopted_process is not None
    }
    new_names = scan.specs.keys() - host.services.keys()
    for name in sorted((unreconciled_names | new_names) - scan.ignored - unadopted_names):
        try:
            changed |= reconcile_one(host, name, scan.specs.get(name))
        except Exception as error:  # noqa: BLE001  Other services must still be reconciled.
            spec_errors[name] = f"{type(error).__name__}: {error}"
            is_bug = not isinstance(error, (SteadError, OSError))
            if is_bug and spec_errors[name] != host.spec_errors.get(name):
                error_isolation.report(host, name, "spec reconciliation", error)
    for name, spec_error in spec_errors.items():
        if host.spec_errors.get(name) != spec_error:
            host.journal.write("spec", name, spec_error)
    if host.spec_errors != spec_errors:
        host.set_spec_errors(spec_errors)
    if changed:
        host.sync.notify_services_soon()  # Other services may be waiting for the new state.
    return scan


def _is_reconciled(service: Service, spec: ServiceSpec | None) -> bool:
    """Return whether the service needs no reconciliation, which is the usual case."""
    records = service.records
    # The reason that kept the service from starting may have changed or gone away.
    hold_changed = (
        records.not_started_reason != ""
        and records.not_started_reason != explain_start_refusal(service)
    )
    return (
        spec is service.spec
        and not service.is_unloading
        and not records.write_error
        and not hold_changed
    )


def reconcile_one(host: HostPort, name: str, spec: ServiceSpec | None) -> bool:
    """Reconcile one service with its spec and return whether any action was needed."""
    service = host.services.get(name)
    current_spec = None
    if service is not None and not service.is_unloading and not service.records.not_started_reason:
        current_spec = service.spec
    is_up = service is not None and service.machine.state in UP_STATES
    prepared = service.run.prepared if service is not None and is_up else None
    if service is None or prepared is None:
        step = reconcile(current_spec, spec)
    else:
        step = reconcile(current_spec, spec, prepared.declared_binds, service.release)
    if service is not None and spec is not None and step.action is ReconcileAction.ADOPT_SPEC:
        service.state_trial.record_unused_binds(spec)
    apply_step(host, service, spec, step)
    return step.action is not ReconcileAction.KEEP


def apply_step(
    host: HostPort, service: Service | None, spec: ServiceSpec | None, step: ReconcileStep
) -> None:
    """Execute a reconciliation step for one service."""
    if spec is None:
        if service is not None and not service.is_unloading:
            service.unload()
        return
    if service is None:
        service = add_service(host, spec.name, spec)
        recover_lost_release(service)
        if step.action is not ReconcileAction.START:
            return
    if service.is_unloading:  # The service was loaded again before it finished stopping.
        service.set_loaded(True)
    apply_spec(service, spec)
    if step.action is not ReconcileAction.START and service.records.not_started_reason:
        service.records.set_not_started_reason("")
        service.machine.set_reason(step.reason)
    match step.action:
        case ReconcileAction.KEEP:
            pass
        case ReconcileAction.START:
            start_if_allowed(service, step.reason)
        case ReconcileAction.STOP:
            service.send(Event.WANTED_DOWN, step.reason)
        case ReconcileAction.ADOPT_SPEC:  # The new spec takes effect without a restart.
            adopt_stop_settings(service, spec)
            # The instance counts of its additional processes may have changed.
            service.queue_rerender()
            host.journal.write("spec", spec.name, step.reason)
            host.changed.notify_all()
        case ReconcileAction.REPLACE:  # The new spec requires a restart.
            service.restart_for_new_spec(step.reason)


def adopt_stop_settings(service: Service, spec: ServiceSpec) -> None:
    """Give a running process the stop settings of a new spec, or else those of its package."""
    if (prepared := service.run.prepared) is None:
        return  # Its next start reads the spec.
    wanted = build_service_plan(
        spec,
        prepared.package.metadata.shutdown_timeout_s,
        prepared.templates.hooks,
        prepared.probes,
        prepared.drain,
        prepared.hook_timeouts,
    )
    service.machine.change_plan(
        replace(
            service.machine.plan,
            stop_timeout_s=wanted.stop_timeout_s,
            drain_s=wanted.drain_s,
            drain_timeout_s=wanted.drain_timeout_s,
        )
    )


async def on_exit(host: HostPort, event: Exited) -> None:
    """Pass the holder's exit notification to the hook or the service that owns the process."""
    if host.init_hooks.record_exit(event):
        return
    service = find_service(host, event.service)
    if service is not None and not is_relay(event.service):
        await service.on_exit(event)
        unadopted = service.run.pop_unadopted()
        if unadopted is not None and service.spec.should_run and not service.is_unloading:
            start_if_allowed(service, "the process that could not be adopted has exited")
        return
    try:
        await host.holder.forget(event.service, event.start_id)
    except SteadError as error:
        host.journal.write("service", event.service, error.cause)
    if service is not None:
        service.relays.repair_soon()


def on_notification(host: HostPort, event: SaidReady | SaidStatus) -> None:
    """Pass a process's readiness or status notification to its service."""
    service = find_service(host, event.service)
    if service is None:
        return
    if isinstance(event, SaidReady):
        service.on_ready(event.start_id)
    else:
        service.on_status(event.start_id, event.text)


async def stop_all(host: HostPort, reason: str, *, within_s: float = STOP_ALL_TIMEOUT_S) -> bool:
    """Stop all services, dependents first, and return whether they stopped in time.

    The specs are left unchanged.
    """
    await stop_for_shutdown(host, set(host.services), reason, within_s=within_s)
    for service in list(host.services.values()):
        await service.relays.stop()
    return are_down(host.services.values())


async def stop_for_shutdown(
    host: HostPort, names: Container[str], reason: str, *, within_s: float
) -> None:
    """Stop some services, dependents first. From then on, this supervisor starts no service."""
    host.stop_services(reason)
    deadline = clock.now() + within_s
    specs = {name: service.spec for name, service in host.services.items() if name in names}
    for wave in stop_order(specs, find_proxy_upstreams(host)):
        stopping = [host.services[name] for name in wave if name in host.services]
        # Leaders hand over first, because the stop of another service can restart their successors.
        leaders = [service for service in stopping if service.handover.is_leader]
        for service in leaders:
            service.send(Event.WANTED_DOWN, reason)
        await host.changed.wait_until(partial(_have_begun_to_stop, leaders), deadline - clock.now())
        for service in stopping:
            service.send(Event.WANTED_DOWN, reason)
        # The lambda is safe in this loop, because it is used up before the next wave begins.
        await host.changed.wait_until(lambda: are_down(stopping), deadline - clock.now())  # noqa: B023


def _have_begun_to_stop(services: Iterable[Service]) -> bool:
    return not any(service.machine.should_run for service in services)


def find_proxy_upstreams(host: HostPort) -> dict[str, list[str]]:
    """Map each reverse proxy of this host to the local services that receive its requests."""
    services = host.services.items()
    upstreams = [
        name
        for name, service in services
        if (member := service.published.last_member) is not None and member.web is not None
    ]
    return {
        name: upstreams
        for name, service in services
        if service.run.prepared is not None and service.run.prepared.receives_routes
    }


def are_down(services: Iterable[Service]) -> bool:
    return all(service.is_down for service in services)


def refuse_while_stopping(host: HostPort) -> None:
    if host.shutdown_reason:
        raise ConflictError("supervisor", f"is stopping all services: {host.shutdown_reason}")
