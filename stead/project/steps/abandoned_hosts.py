"""Handle hosts that were offline while they were expelled, or the project moved to a new ring.

Such a host is abandoned. When it boots, it starts the application with data of an older generation
(see `stead.project.backups.lineage`), because its own ring has not heard of the restore. The next
command stops it and gives it the current project record, so that it never claims the data again.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress

from msgspec.structs import replace

from stead.hosts import running_jobs
from stead.hosts.confirmation import confirm_plan
from stead.hosts.login import Login
from stead.hosts.operations import StopSupervisor
from stead.project import job_scopes
from stead.project.agent_protocol.operations import GetInventory, ReadRecord
from stead.project.hosts import Host, Hosts
from stead.project.steps import removal, ring
from steadlib.cli.console import say
from steadlib.errors import NotFoundError, SteadError, UnavailableError
from supervisor.features.projects.services import select_project_services
from supervisor.fleet.core.project_record import Record
from supervisor.model.messages.ring import DepartRing
from supervisor.model.messages.service import UnloadService
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.reverse_proxy import WEB_SERVER


def list_after_restore(hosts: Hosts) -> tuple[str, ...]:
    """Return the logins of the abandoned hosts, including those that this restore abandons."""
    record = hosts.project_record
    members = {member.login for member in record.hosts.values()}
    logins = dict.fromkeys([*record.abandoned, *removal.list_unreachable_logins(hosts)])
    return tuple(login for login in logins if login not in members)


@contextmanager
def connect_separately(hosts: Hosts, login: Login) -> Iterator[Host]:
    """Connect to a host without reading its record into the project's."""
    with Hosts(replace(hosts.project, hosts=(login,)), hosts.project_dir) as other_hosts:
        other_hosts.connect()
        yield other_hosts.configured[0]


def list_outdated_services(hosts: Hosts, host: Host) -> list[str]:
    if host.id in hosts.project_record.hosts:
        return []
    return select_project_services(hosts.project.service, host.services)


def list_running(hosts: Hosts) -> list[Login]:
    """Return the abandoned hosts that are reachable and run the project."""
    running = []
    for login in map(Login.parse, hosts.project_record.abandoned):
        with suppress(SteadError), connect_separately(hosts, login) as host:
            if list_outdated_services(hosts, host):
                running.append(login)
    return running


def stop_returned(hosts: Hosts, forgotten_labels: Collection[str]) -> None:
    """Stop the project on the abandoned hosts that are reachable, and forget those hosts."""
    project = hosts.project
    for login in map(Login.parse, hosts.project_record.abandoned):
        needs_stop = login.label not in forgotten_labels and login not in project.hosts
        if needs_stop and not try_to_stop(hosts, login):
            forget = f"{project.format_command('host remove')} --forget {login}"
            say(
                f"{login.label} is unreachable. If it comes back online, run "
                f"{project.format_command('up')} to stop it; if it is permanently lost: {forget}"
            )
        else:
            remaining = [other for other in hosts.project_record.abandoned if other != str(login)]
            hosts.update_record(abandoned=tuple(remaining))


def try_to_stop(hosts: Hosts, login: Login) -> bool:
    """Unload the project on an abandoned host. Return False if the host is unreachable."""
    if str(login) in removal.list_unreachable_logins(hosts):
        return False
    try:
        with connect_separately(hosts, login) as host:
            if removal.is_outdated(hosts, host):
                stop(hosts, host)
                hosts.save_record(host)
    except UnavailableError:
        return False
    except NotFoundError:
        pass  # Stead is no longer installed on the host.
    return True


def stop(hosts: Hosts, host: Host) -> None:
    service = hosts.project.service
    if names := list_outdated_services(hosts, host):
        change = f"{describe_return(host)}: stop {service} on that host"
        confirm_plan([change, *plan_interruptions(hosts, host)], yes=hosts.assume_yes)
        for name in names:
            host.send(UnloadService(name=name))
        host.say(
            f"{service} is stopped. Its data and secrets are kept; "
            'to delete them, see "Remove" in docs/reference/installation.md'
        )


def plan_interruptions(hosts: Hosts, host: Host) -> list[str]:
    """Name a returned host's running jobs. They use outdated data, so nothing waits for them."""
    return running_jobs.plan(job_scopes.select_outdated(hosts, [host]))


def describe_return(host: Host) -> str:
    return f"{host.label} is back online with outdated data"


def is_in_use(hosts: Hosts, host: Host) -> bool:
    """Return whether a host has other services, or belongs to another project."""
    other_projects = set(host.call(GetInventory()).projects) - {hosts.project.service}
    return not removal.runs_only_project(hosts, host) or any(
        host.id in Record.from_wire(host.call(ReadRecord(service))).hosts
        for service in other_projects
    )


def reset_listed(hosts: Hosts) -> None:
    """Take the abandoned hosts in stead.toml out of their old ring, so that they can join again.

    The old ring's settings are deleted, because they could override the current ones. The data and
    the backups are kept. A host that also runs other services stays in its ring.
    """
    members = [host for host in hosts.connected if host.id in hosts.project_record.hosts]
    current_keys = {key for host in members for key in ring.list_ring_keys(host)}
    for host in hosts.configured:
        if not current_keys or not removal.is_outdated(hosts, host):
            continue
        own_keys = ring.list_ring_keys(host)
        if not own_keys or own_keys & current_keys or is_in_use(hosts, host):
            continue
        change = f"{describe_return(host)}: stop its services and delete its outdated settings"
        confirm_plan([change, *plan_interruptions(hosts, host)], yes=hosts.assume_yes)
        shared_services = [name for name in (WEB_SERVER, NETWORK_SERVICE) if name in host.services]
        for name in (*list_outdated_services(hosts, host), *shared_services):
            host.send(UnloadService(name=name))
        with suppress(UnavailableError):  # The supervisor may be stopped.
            host.send(DepartRing())
        host.call(StopSupervisor())
        host.services = {}
        hosts.save_record(host)
