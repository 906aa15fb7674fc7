"""Adopt the processes that a previous supervisor started, without disturbing them.

The processes are children of the holder, which outlives the supervisor. It names them `SERVICE`,
`SERVICE.PROCESS` for an additional process such as a worker, and `SERVICE._next` or
`SERVICE._former` for the second instance in an update. relays.py names the relays. A service's
spec holds its settings, and its record holds its saved state.
Running processes are adopted before anything new is started. A process whose package is unreadable
is left alone until the package becomes readable or the service must stop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Mapping, Sequence

from hart.ident import Ident
from steadlib.errors import NotFoundError, SteadError
from steadlib.limits import SHUTDOWN_TIMEOUT_S
from supervisor.base import clock
from supervisor.holder.client.connection import build_exit_event
from supervisor.holder.protocol import HeldProcess
from supervisor.model.lifecycle.events import Event, ServiceEvent, ServicePlan
from supervisor.model.spec.spec import STOPPED_REASON, UNLOADED_REASON, ServiceSpec
from supervisor.model.storage.record import RunRecord, recorded_services
from supervisor.model.storage.spec_store import SeenSpec
from supervisor.service.damaged_records import (
    explain_start_refusal,
    read_recorded_spec,
    rebuild_process_record,
    recover_lost_release,
)
from supervisor.service.driver import run_until_unloaded
from supervisor.service.host_interfaces import HostPort
from supervisor.service.instance import Service
from supervisor.service.jobs import job
from supervisor.service.manager import add_service, apply_spec, isolate_errors, start_if_allowed
from supervisor.service.relays import is_relay, remove_relay
from supervisor.service.run import sockets
from supervisor.service.run.process import KILL, age_s
from supervisor.service.workers.sync import add_process
from supervisor.service.zero_downtime.overlap import FORMER_SUFFIX, NEXT_SUFFIX


async def take_over(host: HostPort, held_processes: Sequence[HeldProcess]) -> None:
    """Adopt all the processes in the holder.

    A process that should no longer run is stopped normally, and an unknown process is killed.

    If a spec file is unreadable, the last recorded spec is used. If there is none, a running
    process is left alone and nothing is started.
    """
    recorded_names = recorded_services(host.settings.records_dir)
    recorded_specs = {
        name: spec
        for name in recorded_names
        if (spec := read_recorded_spec(host, name)) is not None
    }
    # A spec file may contain values that this version does not know. Accept those already in use.
    for name, spec in recorded_specs.items():
        host.specs.accept_unknown_values(name, spec)
    host.specs.convert_durations()  # Rewrite durations in a format that Habitat can read.
    await close_orphaned_sockets(host, recorded_names, {child.service for child in held_processes})
    scan = host.specs.read_changes()
    # Handle each service before its additional processes.
    for running_process in sorted(
        held_processes, key=lambda held_process: "." in held_process.service
    ):
        await _take_over_process(host, running_process, scan, recorded_names, recorded_specs)
    # `scan.ignored` names the services whose spec files cannot be used.
    for name in sorted(scan.ignored & (set(recorded_names) - host.services.keys())):
        with isolate_errors(host, name, "restoring the previous desired state"):
            service = add_service(host, name, recorded_specs.get(name))
            recover_lost_release(service)
            if service.spec.should_run:
                start_if_allowed(
                    service, "the spec file cannot be read, and the service was up before"
                )
    await retry_adoption(host)


async def _take_over_process(
    host: HostPort,
    held_process: HeldProcess,
    scan: SeenSpec,
    recorded_names: Collection[str],
    recorded_specs: Mapping[str, ServiceSpec],
) -> None:
    """Register one process from the holder for adoption, or stop it if it is not needed."""
    if host.init_hooks.register_if_hook(held_process):
        return
    holder_name = held_process.service
    name, _, suffix = holder_name.partition(".")
    if is_relay(holder_name):  # A loaded service finds its relays itself.
        if name not in {*host.services, *scan.specs, *scan.errors}:
            with isolate_errors(host, holder_name, "removing a relay"):
                await remove_relay(host, holder_name)
        return
    if await is_job_leftover(host, held_process):
        return
    spec = scan.specs.get(name) or recorded_specs.get(name)
    if suffix.startswith("_"):  # The suffix is `_next` or `_former`.
        with isolate_errors(host, holder_name, "stopping a leftover instance"):
            await stop_extra_instance(host, name, held_process, spec)
    elif suffix:  # The suffix names an additional process.
        with isolate_errors(host, holder_name, "process adoption"):
            await register_unadopted_process(host, name, suffix, held_process, spec)
    elif name in scan.specs or name in scan.errors or name in recorded_names:
        with isolate_errors(host, name, "process adoption"):
            service = add_service(host, name, spec)
            recover_lost_release(service, runs=held_process.running)
            service.run.track_unadopted(held_process)
    else:
        await kill_stray(host, held_process, "it does not belong to any known service")


async def close_orphaned_sockets(
    host: HostPort, services: Iterable[str], holder_names: set[str]
) -> None:
    """Close the orphaned sockets of second instances, for services with no process to adopt."""
    names = {
        service + suffix
        for service in services
        if service not in holder_names
        for suffix in (NEXT_SUFFIX, FORMER_SUFFIX)
    }
    for name in names - holder_names:
        await asyncio.to_thread(sockets.close, host.settings.holder_socket, name)


async def retry_adoption(host: HostPort) -> None:
    """Retry adopting the processes whose packages were unreadable.

    If a package is still unreadable, its process is left alone unless a stop has been requested.
    """
    unadopted = [
        (service.name, service, held_process)
        for service in host.services.values()
        if (held_process := service.run.unadopted_process) is not None
    ]
    if not unadopted:
        await adopt_extra_processes(host)
        return
    scan = host.specs.read_changes()
    for name, service, held_process in unadopted:
        if name in scan.specs:
            apply_spec(service, scan.specs[name])
        service.set_loaded(name in scan.specs or name in scan.errors)
        if service.is_unloading:
            stop_reason = UNLOADED_REASON
        elif not service.spec.should_run:
            stop_reason = STOPPED_REASON
        else:
            stop_reason = ""
        error_message = explain_start_refusal(service) or await try_adopt(service, held_process)
        if error_message:
            reason = (
                f"process {held_process.pid} is left running unsupervised because it cannot be "
                f"adopted: {error_message}"
            )
            if not stop_reason:
                service.set_state_reason(reason)
                continue
            adopt_without_package(service, held_process, reason)
        service.run.pop_unadopted()
        if stop_reason:
            service.send(Event.WANTED_DOWN, stop_reason)
        elif has_outdated_isolation(service):
            service.send(Event.RESTART, "its isolation or its AWS role has changed")
    await adopt_extra_processes(host)


def has_outdated_isolation(service: Service) -> bool:
    """Return whether an adopted process was started before its isolation or its role changed."""
    prepared = service.run.prepared
    if prepared is None or service.spec.is_job:  # The change applies to a job's next run.
        return False
    run = service.records.current.run
    return (run.isolated, run.aws_role) != (
        prepared.private_view is not None,
        service.spec.aws_role,
    )


async def register_unadopted_process(
    host: HostPort, name: str, process: str, held_process: HeldProcess, spec: ServiceSpec | None
) -> None:
    """Register an additional process for adoption, even if the main process has exited."""
    service = host.services.get(name)
    if service is None and spec is None:
        await kill_stray(host, held_process, "its service is unknown")
        return
    if service is None:
        service = add_service(host, name, spec)
        recover_lost_release(service)
        if service.spec.should_run:
            start_if_allowed(service, "the main process had exited")
    extra_process = add_process(service, process, settings=None, run_process=run_until_unloaded)
    extra_process.run.track_unadopted(held_process)


async def stop_extra_instance(
    host: HostPort, name: str, held_process: HeldProcess, spec: ServiceSpec | None
) -> None:
    """Stop the non-serving one of two instances that the previous supervisor left."""
    service = host.services.get(name)
    if service is None:
        service = add_service(host, name, spec)
        recover_lost_release(service)
        if service.spec.should_run:
            start_if_allowed(service, "the process had exited")
    await service.overlap.stop_leftover_instance(held_process)


async def adopt_extra_processes(host: HostPort) -> None:
    """Adopt the additional processes of services whose main process has been handled.

    A process with an unreadable package is left alone unless it must stop.
    """
    for service in [candidate for candidate in host.services.values() if candidate.processes]:
        for process in list(service.processes.values()):
            held_process = process.run.unadopted_process
            if held_process is None or service.run.unadopted_process is not None:
                continue
            if error_message := await try_adopt(process, held_process):
                reason = (
                    f"process {held_process.pid} is left running unsupervised because it cannot be "
                    f"adopted: {error_message}"
                )
                if service.spec.should_run and not service.is_unloading:
                    process.set_state_reason(reason)
                    continue
                adopt_without_package(process, held_process, reason)
                process.send(Event.WANTED_DOWN, "its service is stopped or unloaded")
            process.run.pop_unadopted()
            service.queue_rerender()  # From now on, the process follows the state of its service.


async def try_adopt(service: Service, held_process: HeldProcess) -> str:
    """Try to adopt a process and return the error message, or "" on success."""
    try:
        rebuild_process_record(service)
        await adopt(service, held_process)
    except (SteadError, OSError) as error:
        return str(error)
    except Exception as error:  # noqa: BLE001  Other processes must still be adopted.
        # Adoption is retried, so avoid reporting the error again.
        if service.error_boundary.recent_error:
            return service.error_boundary.recent_error
        return service.error_boundary.report("process adoption", error)
    return ""


async def adopt(service: Service, held_process: HeldProcess) -> None:
    """Start supervising a process. Raise SteadError if its package is unreadable."""
    host, run, records = service.host, service.run, service.records
    records.adopt_process(held_process.start_id)
    release = records.current.run.release
    if release is None:
        raise NotFoundError(
            f"service {service.name}", "is running, but there is no record of its release"
        )
    prepared = service.prepare_package(host.installed_packages.get(release))
    run.mark_adopted(prepared, second=records.current.run.second)
    # The previous supervisor was killed after starting the process but before recording it.
    if held_process.start_id != records.current.run.start_id:
        records.save(start_id=held_process.start_id, was_ready=False, ready_at=0.0, serving=False)
    run.process.adopt(held_process)
    await service.overlap.close_leftover_sockets()
    if service.job is not None:
        service.job.on_adopted(held_process.start_id)
    service.configuration.load_adopted(prepared)
    record = records.current
    service.post(_build_attached_event(held_process, record.run, release, prepared.plan))
    service.queue_rerender()
    host.tasks.create_task(
        service.data_notices.after_takeover(prepared.package), name=f"{service.name} data"
    )
    # The previous supervisor had chosen another release but had not started it yet.
    if record.choice is not None and record.choice.release != release:
        service.send(Event.RESTART, f"switching to {record.choice.release}")
    if not held_process.running:
        await service.on_exit(build_exit_event(held_process))


def _build_attached_event(
    held_process: HeldProcess, run_record: RunRecord, release: Ident, plan: ServicePlan
) -> ServiceEvent:
    """Build the event that restores the state machine of an adopted process."""
    up_s = age_s(held_process)
    ready_s = clock.wall() - run_record.ready_at if run_record.ready_at else up_s
    return ServiceEvent(
        event=Event.ATTACHED,
        reason=f"adopted running process {held_process.pid} of {release}",
        plan=plan,
        was_ready=run_record.was_ready or held_process.ready,
        was_healthy=run_record.was_healthy or run_record.serving,
        is_post_run_pending=run_record.post_run == held_process.start_id,
        uptime_s=up_s,
        time_in_state_s=min(up_s, max(0.0, ready_s)),
    )


def adopt_without_package(service: Service, held_process: HeldProcess, reason: str) -> None:
    """Adopt a process with an unreadable package so that it can be stopped.

    It is stopped with SIGTERM and SIGKILL, and no hooks are run.
    """
    service.run.process.adopt(held_process)
    plan = ServicePlan(stop_timeout_s=service.spec.shutdown_timeout_s or SHUTDOWN_TIMEOUT_S)
    service.post(ServiceEvent(event=Event.ATTACHED, reason=reason, plan=plan))


async def is_job_leftover(host: HostPort, held_process: HeldProcess) -> bool:
    """Return whether only the background processes of a finished job run remain."""
    if held_process.running:
        return False
    history, read_error = job.read_or_recover(host.settings.jobs_dir, held_process.service)
    if read_error:
        host.journal.write("job", held_process.service, read_error, level="warning")
    if not history.has_ended(held_process.start_id):
        return False
    # Signal 0 only checks whether any processes are left.
    return await host.holder.signal(held_process.service, held_process.start_id, 0)


async def kill_stray(host: HostPort, held_process: HeldProcess, reason: str) -> None:
    """Kill a process that cannot be supervised. `on_exit` then removes it from the holder."""
    host.journal.write(
        "service", held_process.service, f"killing process {held_process.pid}: {reason}"
    )
    if held_process.running:
        await host.holder.signal(held_process.service, held_process.start_id, KILL)
    else:
        await host.holder.forget(held_process.service, held_process.start_id)
