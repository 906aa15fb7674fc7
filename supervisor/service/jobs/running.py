"""Find the running jobs that a stop would interrupt.

A job's name is that of its service, or `SERVICE.PROCESS` for an additional process.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING

from supervisor.model.groups.census import REACHABLE
from supervisor.model.groups.jobs import all_jobs

if TYPE_CHECKING:
    from supervisor.service.instance import Service


class JobHold(Enum):
    """A reason why a service starts no scheduled runs. They would keep a stop waiting."""

    LEAVING = auto()  # The service is about to be unloaded, so other hosts take its jobs over.
    PAUSED = auto()


def list_running_jobs(service: Service) -> list[str]:
    processes = (service, *service.processes.values())
    return [item.name for item in processes if item.job is not None and item.is_running_or_starting]


def find_client_job(service: Service) -> tuple[str, str] | None:
    """Return the name and the member ID of a running job of a group that binds a service."""
    host = service.host
    groups = {client.group for client in host.census.list_clients(str(service.spec.service_group))}
    if not service.serving or not groups:
        return None
    for member, job in all_jobs(host.records, host.ring.members):
        if job.is_running and job.group in groups and member.health in REACHABLE:
            name = f"{job.group.service}.{job.process}" if job.process else job.group.service
            return name, member.id.hex()
    return None


def format_stop_command(job: str, target: str) -> str:
    """Return the command that interrupts a job on the host `target`."""
    service, _, process = job.partition(".")
    command = f"stead --on {target} svc stop-job {service}"
    return f"{command} --process {process}" if process else command
