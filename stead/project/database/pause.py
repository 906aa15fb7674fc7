"""Stop and start the application while its database is replaced."""

from __future__ import annotations

from collections.abc import Sequence

from stead.hosts.host import map_concurrently
from stead.project.hosts import Host, Hosts
from stead.project.steps.application import START_TIMEOUT_S
from steadlib.cli.console import say
from supervisor.model.messages.service import StartService, StopService


def list_active_hosts(hosts: Hosts) -> list[Host]:
    return [host for host in hosts.running if host.services[hosts.project.service].desired == "up"]


def stop_application(hosts: Hosts, active: Sequence[Host]) -> None:
    project = hosts.project
    say(f"stopping {project.service}; if this is interrupted, run {project.format_command('up')}")
    map_concurrently(active, lambda host: host.send(StopService(name=project.service)))


def start_application(hosts: Hosts, active: Sequence[Host]) -> None:
    say(f"starting {hosts.project.service}")
    request = StartService(name=hosts.project.service, wait_s=START_TIMEOUT_S)
    map_concurrently(active, lambda host: host.send(request))
