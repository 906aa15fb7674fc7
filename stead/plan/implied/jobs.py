"""Keep a scheduled job that runs on several hosts from moving to one host unasked.

Without the key `jobs`, a job runs once for the whole service. A service that is declared to run it
on each host would change silently, so its file must state the choice. A `MissingLine` refuses the
file until the user adds that line, or takes its alternative.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator

from stead.files.fleet_file import FleetFile
from stead.files.scheduled_jobs import build_job_line, runs_jobs_on_each_host
from stead.missing_lines import MissingLine
from stead.plan.ring_state import RingState
from supervisor.fleet.core.group_comparison import Standing
from supervisor.model.spec.spec import JobMode


def find_job_lines(fleet: FleetFile, state: RingState) -> Iterator[MissingLine]:
    """Yield a line for each service with a job that would stop running on some of its hosts."""
    for name, group in _list_changing_services(fleet, state):
        if state.get_group(group).has_job_on_several_hosts:
            yield build_job_line(fleet.name_table(f"service.{name}"), name)


def keep_repeated_jobs[Fleet: FleetFile](fleet: Fleet, state: RingState) -> Fleet:
    """Return the file with `jobs` unchanged for each service that may have such a job.

    No service changes while a failed change is held, because any edit would try that again.
    """
    groups = state.facts.groups.values()
    has_failed_change = any(facts.standing is Standing.UNDONE for facts in groups)
    return fleet.with_specs(
        {
            name: dataclasses.replace(fleet.services[name].spec, jobs=JobMode.EACH_HOST)
            for name, group in _list_changing_services(fleet, state)
            # None means that the hosts cannot tell, which counts as having such a job.
            if has_failed_change or state.get_group(group).has_job_on_several_hosts is not False
        }
    )


def _list_changing_services(fleet: FleetFile, state: RingState) -> Iterator[tuple[str, str]]:
    """Yield the name and the group of each service whose `jobs` the default would change."""
    for name, declared in state.fleet.declaration.services.items():
        service, spec = fleet.services.get(name), declared.parse()
        if runs_jobs_on_each_host(spec) and service is not None and not service.states_jobs:
            yield name, str(spec.service_group)
