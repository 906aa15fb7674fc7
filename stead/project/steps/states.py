"""Record a project's changes in its history, and protect them from outdated clones.

history.py makes the decisions. The functions that write require the hosts to be locked.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NoReturn

from stead import clones
from stead.files.project_directory import ProjectDirectory, read_hosts
from stead.hosts.host import map_concurrently
from stead.hosts.login import Login
from stead.project import history
from stead.project.hosts import Host, Hosts
from stead.project.steps import removal, settings
from stead.project_location import PROJECT_FILE
from steadlib.errors import ConflictError, NotFoundError
from supervisor.base import clock
from supervisor.fleet.core.project_record import Deployment, FailedDeployment, Member, State
from supervisor.model.messages.deploy import GetRollout


def record_state(hosts: Hosts, command: str, checkout: Deployment | None = None) -> None:
    """Append the state in which the application now runs, if it has changed.

    Pass the `checkout` if the command has applied the project file. Pass an empty `command` before
    a change, to record anything that an interrupted command has left on the hosts.
    """
    map_concurrently(hosts.running, Host.refresh_services)
    project, record = hosts.project, hosts.project_record
    rows = {host: host.services[project.service] for host in hosts.running}
    # A first deployment that has never worked is not a state to return to.
    candidates = [host for host, row in rows.items() if row.release and row.has_served is not False]
    if candidates:
        host = max(candidates, key=lambda host: bool(rows[host].ready))
        release = rows[host].release or ""
        deployment = record.find_deployment(release) or Deployment(release=release)
        try:
            rollout_id = host.send(GetRollout(group=project.group)).rollout_id
        except NotFoundError:  # The application is stopped, and has never had a rollout.
            rollout_id = ""
    elif command and not rows and record.states:  # The variables change while the project is down.
        host = hosts.configured[0]
        deployment, rollout_id = record.states[-1].deployment, record.states[-1].rollout_id
    else:
        return
    head = record.states[-1] if record.states else State(deployment=deployment)
    logins = tuple(sorted(entry.login for entry in record.hosts.values() if not entry.departed))
    state = State(
        command=command,
        by=hosts.user_name if command else "",
        at=clock.wall(),
        generation=record.generation,
        deployment=deployment,
        config=settings.read_applied_config(host, project.group),
        rollout_id=rollout_id,
        settings=project.describe_settings() if checkout else head.settings,
        settings_source=checkout or head.settings_source,
        # New hosts are attributed to the command that completes their setup.
        hosts=logins if checkout else head.hosts or logins,
    )
    if (states := history.append_state(record.states, state)) != record.states:
        hosts.update_record(states=states)


def record_failure(hosts: Hosts, command: str, deployment: Deployment) -> None:
    record = hosts.project_record
    failure = FailedDeployment(
        after=record.states[-1].number if record.states else 0,
        command=command,
        by=hosts.user_name,
        at=clock.wall(),
        deployment=deployment,
    )
    hosts.update_record(failures=(*record.failures, failure)[-history.STATES_KEPT :])


def reject_outdated_hosts(
    hosts: Hosts,
    directory: ProjectDirectory,
    named_labels: Collection[str] = (),
) -> None:
    """Raise ConflictError if the project file would undo a newer addition or removal of a host.

    `stead host add` and `remove` run before their change is committed, so even a later commit can
    lack it. The file's own history must show the change, unless the command names the host.
    """
    record = hosts.project_record
    configured_ids = {host.id for host in hosts.configured}
    if record.unfinished_restore or record.data_host not in ("", *configured_ids):
        return  # The user has asked to move the data or to abandon it, which replaces the hosts.

    def refuse(effect: str, host_command: str) -> NoReturn:
        raise ConflictError(
            PROJECT_FILE,
            f"may be outdated: it would {effect}",
            next=f"git pull; or, if you intend that: {hosts.project.format_command(host_command)}",
        )

    labels = {login.label for login in hosts.project.hosts}
    labels_on_disk = {login.label for login in directory.previous_hosts}
    removals = history.find_removals(record.states)
    for host_id, member in record.hosts.items():
        if member.departed:
            continue
        label = Login.parse(member.login).label
        removals.pop(label, None)
        is_named = label in (*labels, *labels_on_disk, *named_labels) or host_id in configured_ids
        # An interrupted restore leaves its new hosts behind without saving the project file.
        is_leftover = record.rolled_back_restore and not any(
            member.login in state.hosts for state in record.states
        )
        if not is_named and not is_leftover and not _has_listed(hosts, member):
            author = member.source.by if member.source else "another checkout"
            refuse(f"remove {label}, which {author} has added", f"host remove {label}")
    for login in hosts.project.hosts:
        state = removals.get(login.label)
        if state is None or login.label in named_labels or login.label not in labels_on_disk:
            continue
        if all(login.label in listed for listed in _read_host_lists(hosts, state.at)):
            author = state.by or "another checkout"
            refuse(f"add {login.label} again, which {author} has removed", f"host add {login}")


def _read_host_lists(hosts: Hosts, since: float) -> list[set[str]]:
    """Return the host labels in each committed version of the project file since a Unix time."""
    return [
        {login.label for login in read_hosts(text, hosts.project.environment)}
        for text in clones.read_versions(hosts.project_dir, PROJECT_FILE, since)
    ]


def _has_listed(hosts: Hosts, member: Member) -> bool:
    """Return whether this checkout is known to have listed a host since that host was added."""
    host_lists = _read_host_lists(hosts, member.source.committed_at if member.source else 0.0)
    if any(Login.parse(member.login).label in listed for listed in host_lists):
        return True
    # No commit lists a host whose setup has failed, or any host if the file is not in Git.
    was_set_up = any(member.login in state.hosts for state in hosts.project_record.states)
    was_listed_here = member.login in removal.read_last_deployment(hosts).logins
    return was_listed_here and not (host_lists and was_set_up)


def reject_outdated_settings(hosts: Hosts, checkout: Deployment, command: str) -> None:
    """Raise ConflictError if the project file would undo a newer change of the settings."""
    if not hosts.project_record.states:
        return
    project, head = hosts.project, hosts.project_record.states[-1]
    changed = history.list_changed_settings(head.settings, project.describe_settings())
    source = head.settings_source
    if not changed:
        return
    if clones.would_undo(hosts.project_dir, checkout, source):
        raise ConflictError(
            PROJECT_FILE,
            f"would revert {', '.join(changed)}, because your checkout does not include the "
            f"settings that {source.by} deployed from {source.source}",
            next="git pull; or, to apply your file anyway, add --force to "
            f"{project.format_command(command)}",
        )
