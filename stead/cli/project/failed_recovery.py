"""Undo a restore onto hosts that did not have the project, unless its application works there.

The former hosts are lost, so the ring has no earlier state to return to. The command therefore
stops the project again, and puts `stead.toml` back. A former host that returns then continues
as if nothing had happened. The restored data stays on the new hosts.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from stead.cli.project.host_reset import list_own_services, reset_host
from stead.clones import get_deployer_name
from stead.files.project_directory import ProjectDirectory
from stead.files.project_file import Project
from stead.hosts.host import map_concurrently
from stead.targets.ssh import earlier_hosts
from stead.targets.ssh.connections import Connections
from steadlib.errors import ServiceError, SteadError
from steadlib.limits import FLEET_WAIT_S
from steadlib.listing import summarize_names
from supervisor.fleet.core.project_history import list_states
from supervisor.fleet.messages import AwaitFleet, FleetState
from supervisor.fleet.project_messages import GetProjectHistory, RecordRestore, StopProject


def is_recovery_on_trial(connections: Connections, contact: str) -> bool:
    """Return whether an interrupted recovery has begun the project, which has never worked."""
    if not _has_begun_project(connections.read_fleet(contact)):
        return False
    history = connections.open_member(contact).send(
        GetProjectHistory(owner=connections.fleet.owner)
    )
    states = list_states(history.entries)
    return not states or (len(states) == 1 and history.is_changing)


def _has_begun_project(state: FleetState) -> bool:
    """Return whether an unfinished recovery has made the project's first revision."""
    record = state.unfinished_restore
    return record is not None and record.is_recovery and not record.revision


@contextmanager
def undoing_failure(
    checkout: ProjectDirectory, connections: Connections, *, is_resumed: bool = False
) -> Iterator[None]:
    """Undo what the block does to the hosts if it fails.

    None of them has the project yet, unless the block resumes an interrupted recovery.
    """
    surveys = map_concurrently(connections.entries, connections.survey)
    has_project = any(checkout.project.service in survey.system.services for survey in surveys)
    if has_project and not is_resumed:
        yield  # The setup is going to start or convert the project.
        return
    were_unused = not any(survey.known_ring_keys or survey.is_standalone for survey in surveys)
    recorded_hosts = earlier_hosts.list_recorded_hosts(connections.fleet)
    try:
        yield
    except SteadError as error:
        if not connections.contact:  # The setup has not formed a ring.
            raise
        try:
            if _stop(checkout, connections, error, were_unused=were_unused):
                checkout.revert()
                earlier_hosts.record_hosts(connections.fleet, recorded_hosts)
                error.cause += _describe_undo(checkout.project)
                error.next = "fix the cause and repeat the command, or choose another backup"
        except SteadError as failure:
            error.cause += f"\nthe new hosts could not be stopped again: {failure}"
        raise


def _stop(
    checkout: ProjectDirectory, connections: Connections, error: SteadError, *, were_unused: bool
) -> bool:
    """Stop what the restore has started, and return whether that includes the project."""
    project, state = checkout.project, connections.read_fleet(connections.contact)
    is_published = bool(state.revision)
    if is_published and not _has_failed(project, connections, state, error):
        return False  # Repeating the command completes the restore.
    if (is_published or were_unused) and _has_own_ring(project, connections, state):
        map_concurrently(connections.entries, lambda key: reset_host(project, connections, key))
    elif is_published:
        contact, owner = connections.open_contact(), connections.fleet.owner
        author = get_deployer_name(checkout.path)
        request = StopProject(owner=owner, expected_revision=state.revision, author=author)
        revision = contact.send(request).revision
        contact.send(AwaitFleet(owner=owner, revision=revision, wait_s=FLEET_WAIT_S))
        contact.send(RecordRestore(owner=owner, restore=None))
    return is_published


def _has_failed(
    project: Project, connections: Connections, state: FleetState, error: SteadError
) -> bool:
    """Return whether a recovery has made the first revision, and its application does not work."""
    if not (_has_begun_project(state) and isinstance(error, ServiceError)):
        return False
    return not _is_working(project, connections)


def _is_working(project: Project, connections: Connections) -> bool:
    """Return whether the application serves on any host, where it may have taken writes."""
    serving = connections.read_state(connections.contact).get_group(project.group).serving
    for host in map(connections.open_member, connections.usable):
        host.refresh_services()
        row = host.services.get(project.service)
        if row is not None and not row.failures and host.member_id in serving:
            return True
    return False


def _has_own_ring(project: Project, connections: Connections, state: FleetState) -> bool:
    """Return whether the ring has no other hosts, owners or services than the project's."""
    member_ids = {connections.open_member(entry).member_id for entry in connections.entries}
    if state.other_declarations or any(host.member_id not in member_ids for host in state.hosts):
        return False
    surveys = map_concurrently(connections.entries, connections.survey)
    return all(list_own_services(project).issuperset(item.system.services) for item in surveys)


def _describe_undo(project: Project) -> str:
    hosts = summarize_names([login.label for login in project.hosts])
    return (
        f"\nthe restore was rolled back: {project.service} is stopped on {hosts}, where the "
        f"restored data is kept in /hab/svc/{project.service}/data"
    )
