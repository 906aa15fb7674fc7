"""Decide when a service's additional processes (workers, schedulers and jobs) run.

They are declared as `[process.NAME]` in service.toml (see hart/runtime/processes.py).

- They use the release, configuration and files of the main process, and start after it.
- They stop with the service, but keep running if the main process exits on its own. They are
  replaced when the release or the files change.
- A job that is running during an update finishes on the old release. Its next run uses the new one.
- A process that fails is restarted individually. The service counts as unhealthy in the meantime.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from enum import StrEnum
from typing import Final

from msgspec import Struct

from hart.image.settings import RUN_IMAGE_HOOK
from hart.runtime.processes import INSTANCES_MAX, PROCESS_NAME, get_hook_name
from hart.runtime.resource_limits import Containment, build_containment
from steadlib.errors import FormatError
from steadlib.fields import Fields
from steadlib.schedules import schedule
from steadlib.schedules.schedule import Schedule
from supervisor.model.lifecycle.events import BACKOFF_STATES, UP_STATES, ServiceState
from supervisor.model.lifecycle.probes import Probes, parse_probes

STOPPING_STATES: Final = frozenset({ServiceState.DRAINING, ServiceState.STOPPING})
# In these states, the next release's files are already in place.
NEXT_RELEASE_STATES: Final = frozenset({ServiceState.INITIALIZING, ServiceState.SPAWNING})


class ProcessSettings(Struct, frozen=True, kw_only=True):
    """A process as declared by its package. A process with a `schedule` is a job."""

    instances: int
    schedule: Schedule | None
    run_timeout_s: float | None
    probes: Probes
    containment: Containment
    stop_signal: str = ""
    stop_timeout_s: float | None = None


def parse_processes(
    tables: Mapping[str, object], *, new_privileges: bool | None, subject: str
) -> dict[str, ProcessSettings]:
    """Parse the processes in service.toml. Raise FormatError if one is invalid."""
    processes = {}
    for name, table in Fields(tables, subject).subtable("process").table.items():
        if not PROCESS_NAME.fullmatch(str(name)):
            raise FormatError(subject, f"{name!r} is not a valid process name")
        location = f"{subject} [process.{name}]"
        fields = Fields(table, location)
        job_schedule = schedule.read(
            {key: value for key, value in fields.table.items() if key in schedule.KEYS}, location
        )
        # A process has its own limits and shares the service's other containment settings.
        with_limits = {**tables, "limits": fields.table.get("limits", {})}
        if job_schedule is not None:
            instances = 1
            run_timeout_s = fields.seconds("timeout_s", None)
        else:
            instances = fields.integer("instances", 1, maximum=INSTANCES_MAX)
            run_timeout_s = None
        processes[str(name)] = ProcessSettings(
            instances=instances,
            schedule=job_schedule,
            run_timeout_s=run_timeout_s,
            stop_signal=fields.text("stop_signal", ""),
            stop_timeout_s=fields.seconds("stop_timeout_s", None),
            probes=parse_probes(fields.table, hooks=frozenset(), interval_s=None, subject=location),
            containment=build_containment(
                with_limits, {}, new_privileges=new_privileges, subject=location
            ),
        )
    return processes


def iter_instance_names(
    processes: Mapping[str, ProcessSettings], overrides: Mapping[str, int]
) -> Iterator[str]:
    """Yield the instance names, such as `worker` and `worker.2`.

    `overrides` holds the instance counts that the operator has set for this host.
    """
    for name, settings in processes.items():
        count = settings.instances
        if settings.schedule is None:  # The count of a job cannot be overridden.
            count = overrides.get(name, count)
        yield from (name if index == 1 else f"{name}.{index}" for index in range(1, count + 1))


def select_local_processes(
    processes: Mapping[str, ProcessSettings],
    placement: Mapping[str, Collection[str]],
    own_names: Collection[str],
) -> dict[str, ProcessSettings]:
    """Return the processes that run on the host with the given name and member ID."""
    return {
        name: settings
        for name, settings in processes.items()
        if name not in placement or any(host in own_names for host in placement[name])
    }


def make_token_key(hook: str) -> str:
    """Return the key under which the leader's token is tracked among the file digests.

    The token identifies the current lease of the group's leader. The entry changes with the token
    if the process's hook refers to the token.
    """
    return f"leader's token in {hook}"


def select_process_files(process: str, digests: Mapping[str, str]) -> dict[str, str]:
    """Return the digests of the rendered files that a process uses.

    An additional process has no hook that could notify it when they change.
    """
    hook = f"hooks/{get_hook_name(process)}"
    return {
        path: digest
        for path, digest in digests.items()
        if path in (hook, make_token_key(hook), RUN_IMAGE_HOOK) or path.startswith("config/")
    }


class ProcessStep(StrEnum):
    KEEP = "keep"
    RUN = "run"
    STOP = "stop"
    REPLACE = "replace"


def decide_process_step(
    service_state: ServiceState, *, should_run: bool, is_job: bool, is_current: bool
) -> ProcessStep:
    """Decide what to do with a process, given the state of its service.

    `should_run` is true if the service should be running. `is_current` is true if the process was
    started with the current files.
    """
    if not should_run:
        return ProcessStep.STOP
    if is_job:
        return ProcessStep.RUN if service_state in UP_STATES else ProcessStep.KEEP
    if service_state in STOPPING_STATES or (
        service_state in NEXT_RELEASE_STATES and not is_current
    ):
        return ProcessStep.STOP
    if service_state in UP_STATES:
        return ProcessStep.RUN if is_current else ProcessStep.REPLACE
    return ProcessStep.KEEP


def may_start(service_state: ServiceState) -> bool:
    """Return whether a process can start while its service is in this state.

    It cannot start during a release change, but it does not need a working main process.
    """
    return service_state in UP_STATES or service_state in BACKOFF_STATES
