"""Ask where a scheduled job should run, for fleet files and host files alike.

A service without `jobs` runs each job once. If a job runs on each of several hosts now, only the
file's author knows whether that is intended, as for a cleanup, or a fault, as for invoices.
"""

from __future__ import annotations

from collections.abc import Mapping

from stead.missing_lines import MissingLine, refuse_missing_lines
from supervisor.client.sending import send
from supervisor.model.host_file.host_plan import CurrentHost, get_subtables
from supervisor.model.spec.spec import JobMode, ServiceSpec, Topology


def runs_jobs_on_each_host(spec: ServiceSpec) -> bool:
    return spec.jobs is JobMode.EACH_HOST and spec.topology is not Topology.LEADER


def build_job_line(table: str, service: str) -> MissingLine:
    return MissingLine(
        table=table,
        line=f'jobs = "{JobMode.ONCE}"',
        reason=f"the scheduled jobs of {service} run on each of its hosts",
        alternative=f'jobs = "{JobMode.EACH_HOST}" to keep that',
    )


def check_host_jobs(
    document: Mapping[str, object], source: str, root: str | None, host: CurrentHost
) -> None:
    """Refuse a host file that would stop a job on some of its hosts without saying so."""
    changing = [
        spec
        for name, table in get_subtables(document, "service", source).items()
        if "jobs" not in table and (spec := host.services.get(name))
        if runs_jobs_on_each_host(spec)
    ]
    if not changing:
        return
    # Import lazily, because most host files need none of the fleet's messages.
    from supervisor.fleet.planning_messages import GroupFacts, InspectRing

    groups = send(root, InspectRing()).groups
    lines = [
        build_job_line(f"service.{spec.name}", spec.name)
        for spec in changing
        if groups.get(str(spec.service_group), GroupFacts()).has_job_on_several_hosts
    ]
    refuse_missing_lines(source, lines)
