"""Tests for how a service's additional processes (workers and jobs) follow its lifecycle."""

from __future__ import annotations

import pytest

from steadlib.errors import FormatError
from supervisor.model.lifecycle.events import BACKOFF_STATES, UP_STATES, ServiceState
from supervisor.model.lifecycle.processes import (
    ProcessStep,
    decide_process_step,
    iter_instance_names,
    may_start,
    parse_processes,
    select_process_files,
)

SERVICE_TABLE = {
    "process": {"worker": {"instances": 2}, "nightly": {"cron": "0 3 * * *", "timeout_s": 60}}
}


def test_instance_counts_come_from_the_package_unless_overridden() -> None:
    processes = parse_processes(SERVICE_TABLE, new_privileges=None, subject="service.toml")
    assert list(iter_instance_names(processes, {})) == ["worker", "worker.2", "nightly"]
    # A scheduled job has a single instance, even if more are requested.
    assert list(iter_instance_names(processes, {"worker": 0, "nightly": 5})) == ["nightly"]
    assert processes["nightly"].run_timeout_s == 60


@pytest.mark.parametrize(
    "table",
    [
        {"a.b": {}},
        {"worker": 1},
        {"worker": {"instances": -1}},
        {"worker": {"cron": "often"}},
        {"worker": {"limits": {"x": 1}}},
    ],
)
def test_invalid_process_table_is_rejected(table: dict[str, object]) -> None:
    with pytest.raises(FormatError):
        parse_processes({"process": table}, new_privileges=None, subject="service.toml")


def test_a_process_depends_on_its_own_command_and_on_the_configuration_files() -> None:
    digests = {
        "run": "1",
        "hooks/run": "1",
        "hooks/process-worker": "2",
        "hooks/process-nightly": "3",
        "config/a": "4",
    }
    assert select_process_files("worker.2", digests) == {
        "hooks/process-worker": "2",
        "config/a": "4",
    }


@pytest.mark.parametrize("state", ServiceState)
def test_worker_follows_the_state_of_its_service(state: ServiceState) -> None:
    """A worker uses the service's current files, and keeps running if the main process exits."""
    current, outdated = (
        decide_process_step(state, should_run=True, is_job=False, is_current=is_current)
        for is_current in (True, False)
    )
    if state in UP_STATES:
        assert (current, outdated) == (ProcessStep.RUN, ProcessStep.REPLACE)
    elif state in (ServiceState.DRAINING, ServiceState.STOPPING):
        assert current is outdated is ProcessStep.STOP
    elif state in (ServiceState.INITIALIZING, ServiceState.SPAWNING):
        assert (current, outdated) == (ProcessStep.KEEP, ProcessStep.STOP)
    else:
        assert current is outdated is ProcessStep.KEEP


@pytest.mark.parametrize("state", ServiceState)
def test_running_job_finishes_on_its_original_release(state: ServiceState) -> None:
    """An update does not interrupt a run, but it delays the next one."""
    steps = {
        decide_process_step(state, should_run=True, is_job=True, is_current=is_current)
        for is_current in (True, False)
    }
    assert steps == {ProcessStep.RUN if state in UP_STATES else ProcessStep.KEEP}
    assert may_start(state) is (state in UP_STATES | BACKOFF_STATES)


@pytest.mark.parametrize("job", [True, False])
def test_all_processes_stop_with_their_service(job: bool) -> None:
    assert {
        decide_process_step(state, should_run=False, is_job=job, is_current=True)
        for state in ServiceState
    } == {ProcessStep.STOP}
