"""Describe a project's hosts for `stead host reboot`, which stead/cli/host_reboot.py declares."""

from __future__ import annotations

from functools import partial

from stead.hosts.host import HostConnection
from stead.hosts.reboot import RebootedHosts
from stead.project import job_scopes
from stead.project.hosts import Hosts
from stead.project.steps import private_network
from stead.project_location import PROJECT_FILE


def describe_for_reboot(hosts: Hosts) -> RebootedHosts:
    hosts.require_all_connected("no host is rebooted while one is missing")
    project = hosts.project
    members: list[HostConnection] = [*hosts.configured]
    return RebootedHosts(
        members=members,
        cleanup=hosts,
        file=PROJECT_FILE,
        service=project.service,
        last_label=hosts.data_host.label,
        status_command=project.format_command("status"),
        reboot_command=project.format_command("host reboot"),
        lock=partial(hosts.lock, "host reboot"),
        select_jobs=partial(job_scopes.select_host, project.service, members),
        are_links_up=partial(private_network.are_links_up, hosts),
    )
