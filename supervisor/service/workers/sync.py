"""Synchronize a service's additional processes with its state after each event.

An additional process is a worker or a job that a package defines besides its main process. Its
instances are named `worker`, `worker.2` and so on.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any

from steadlib.errors import SteadError
from supervisor.model.lifecycle.events import UP_STATES, ServiceState
from supervisor.model.lifecycle.processes import (
    ProcessSettings,
    decide_process_step,
    iter_instance_names,
    select_local_processes,
)
from supervisor.model.storage.record import remove_record
from supervisor.service.instance import Service
from supervisor.service.workers.process import ExtraProcess, derive_process_spec

# A function that handles the events of a process until it is unloaded.
RunProcess = Callable[[Service], Coroutine[Any, Any, None]]


def sync_processes(service: Service, run_process: RunProcess) -> None:
    """Create, start, stop and remove processes to match the service's release and state."""
    prepared = service.run.prepared
    should_run = (
        service.spec.should_run
        and not service.is_unloading
        and (service.machine.should_run or not service.host.shutdown_reason)
    )
    # Wait until the main process has been adopted, or until a release defines the processes.
    if service.run.unadopted_process is not None or (prepared is None and should_run):
        return
    definitions = prepared.processes if prepared is not None and not service.is_unloading else {}
    own_names = (service.host.sys.hostname, service.host.sys.member_id)
    definitions = select_local_processes(definitions, service.spec.placement, own_names)
    names = list(iter_instance_names(definitions, service.spec.instances))
    if service.machine.state in UP_STATES:
        for name in names:
            if name not in service.processes:
                add_process(service, name, definitions[name.partition(".")[0]], run_process)
    for process in list(service.processes.values()):
        assert isinstance(process, ExtraProcess)
        if process.is_unloading or process.run.unadopted_process is not None:
            continue
        if process.process not in names or not process.is_defined_in_release:
            # A running job is allowed to finish on its old release.
            if process.job is None or process.machine.state is ServiceState.DOWN or not should_run:
                process.unload()
            continue
        spec = derive_process_spec(
            service.spec, definitions[process.process.partition(".")[0]], should_run=should_run
        )
        if spec != process.spec:
            process.apply_spec(spec)
        is_paused = service.are_workers_paused and not spec.is_job
        step = decide_process_step(
            service.machine.state,
            should_run=should_run and not (is_paused or service.preparation.is_changing_files),
            is_job=spec.is_job,
            is_current=process.is_current(),
        )
        reason = f"{service.name} is {service.machine.state}"
        process.apply_step(step, "a service that it binds is restarting" if is_paused else reason)


def add_process(
    service: Service, name: str, settings: ProcessSettings | None, run_process: RunProcess
) -> ExtraProcess:
    """Add a process to the service without starting it.

    `settings` is None for a process that is already running, whose settings are read from its
    release.
    """
    host = service.host
    process = ExtraProcess(service, name)
    if settings is not None:
        process.apply_spec(
            derive_process_spec(service.spec, settings, should_run=service.spec.should_run)
        )
    service.processes[name] = process

    async def until_unloaded() -> None:
        await run_process(process)
        del service.processes[name]
        host.secrets.set_references(process.name, ())
        process.records.flush()
        try:
            remove_record(process.records_dir, process.name)
        except SteadError as error:
            host.journal.write(
                "service", process.name, f"cannot remove the process record: {error}"
            )
        # The service may now be ready to unload, or may need to recreate the process.
        service.queue_rerender()

    host.tasks.create_task(until_unloaded(), name=process.name)
    return process
