"""Stop a project: declare all of its services as stopped, whatever `stead.toml` says meanwhile.

The next `stead up` declares them as running again. Other owners' services, the reverse proxy and
the supervisors keep running.
"""

from __future__ import annotations

from stead.cli.project.connecting import open_project
from stead.cli.project.running import connect_reachable
from stead.clones import get_deployer_name
from stead.files.project_directory import ProjectDirectory
from stead.hosts import running_jobs
from stead.hosts.confirmation import confirm_plan
from stead.hosts.killed_processes import KillReport
from stead.targets.ssh.teardown import end_jobs
from steadlib.errors import UnavailableError
from steadlib.limits import FLEET_WAIT_S
from steadlib.listing import summarize_names
from supervisor.fleet.messages import AwaitFleet, GetFleet
from supervisor.fleet.project_messages import StopProject


def stop_project(
    checkout: ProjectDirectory, wait_s: float, *, yes: bool
) -> tuple[list[str], list[str]]:
    """Return the hosts on which the application has run, and the processes that were killed."""
    project = checkout.project
    with open_project(checkout) as opened:
        connections, names = opened.connections, opened.state.fleet.declaration.services
        hosts = connect_reachable(connections).values()
        services = {host: [name for name in host.services if name in names] for host in hosts}
        jobs = running_jobs.Scope(services, wait_s)
        stop = f"stop {project.service} on {', '.join(login.label for login in project.hosts)}"
        confirm_plan([*running_jobs.plan(jobs), stop], yes=yes)
        connections.command_title = f"`stead down` of {project.service}"
        connections.acquire_fleet_mutex([connections.contact], "down")
        end_jobs(jobs)
        rows = {host: host.services.get(project.service) for host in hosts}
        stopped = [host.label for host, row in rows.items() if row and row.desired != "down"]
        kills = KillReport()
        request = StopProject(
            expected_revision=opened.ring.send(GetFleet()).revision,
            author=get_deployer_name(checkout.path),
        )
        revision = opened.ring.send(request).revision
        if lost := [entry.removeprefix("@") for entry in connections.failures]:
            cause = f"cannot be reached, so {project.service} may still be running there"
            advice = "start the host, which then stops it by itself"
            raise UnavailableError(summarize_names(lost), cause, next=advice)
        opened.ring.send(AwaitFleet(revision=revision, wait_s=FLEET_WAIT_S))
        for host in hosts:
            kills.add_host(host)
        return stopped, kills.lines
