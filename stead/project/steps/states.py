"""Record a project's changes in its history, and protect them from outdated clones.

history.py makes the decisions. The functions that write require the hosts to be locked.
"""

from __future__ import annotations

from collections.abc import Collection

from stead.project import commit, history
from stead.project.configuration.project_directory import ProjectDirectory, read_hosts
from stead.project.configuration.project_file import PROJECT_FILE, Login
from stead.project.hosts import Host, Hosts, map_concurrently
from stead.project.steps import removal, settings
from steadlib.errors import ConflictError
from supervisor.base import clock
from supervisor.model.messages.deploy import GetRollout
from supervisor.model.projects.record import Deployment, FailedDeployment, Member, State


def record_state(hosts: Hosts, command: str, checkout: Deployment | None = None) -> None:
    """Append the state in which the application now runs, if it has changed.

    Pass the `checkout` if the command has applied the project file. Pass an empty `command` before
    a change, to record anything that an interrupted or older command has left on the hosts.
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
        rollout_id = host.send(GetRollout(group=project.group)).rollout_id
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
    checkout: Deployment,
    command: str,
    labels_to_remove: Collection[str] = (),
) -> None:
    """Raise ConflictError if the project file would undo a newer addition or removal of a host."""
    record = hosts.project_record
    configured_ids = {host.id for host in hosts.configured}
    if record.unfinished_restore or record.data_host not in ("", *configured_ids):
        return  # The user has asked to move the data or to abandon it, which replaces the hosts.
    advice = f"git pull; or, to apply your file anyway, add --force to stead {command}"
    labels = {login.label for login in hosts.project.hosts}
    labels_on_disk = {login.label for login in directory.previous_hosts}
    for host_id, member in record.hosts.items():
        label = Login.parse(member.login).label
        is_named = label in (*labels, *labels_on_disk, *labels_to_remove)
        is_omitted = not (is_named or member.departed or host_id in configured_ids)
        if is_omitted and _predates_host(hosts, checkout, member):
            author = member.source.by if member.source else "another checkout"
            cause = f"is outdated: it would remove {label}, which {author} has added"
            raise ConflictError(PROJECT_FILE, cause, next=advice)
    returning = history.list_removed_hosts(record.states) & labels & labels_on_disk
    if returning and _is_outdated(hosts, checkout, record.states[-1].settings_source):
        cause = f"is outdated: it would add {min(returning)} again, which has been removed"
        raise ConflictError(PROJECT_FILE, cause, next=advice)


def _is_outdated(hosts: Hosts, checkout: Deployment, source: Deployment) -> bool:
    relation = commit.compare_commits(hosts.project_dir, source.commit, checkout.commit)
    return history.is_outdated_clone(checkout, source, relation)


def _predates_host(hosts: Hosts, checkout: Deployment, member: Member) -> bool:
    """Return whether a checkout omits a host because it has never listed that host.

    `stead host add` runs before its change is committed, so a later commit can still lack it.
    """
    source, environment = member.source, hosts.project.environment
    since = source.committed_at if source else 0.0
    versions = commit.read_versions(hosts.project_dir, PROJECT_FILE, since)
    listed = {login.label for text in versions for login in read_hosts(text, environment)}
    if Login.parse(member.login).label in listed:
        return False
    if source and _is_outdated(hosts, checkout, source):
        return True
    is_own_addition = source is None or source.by == checkout.by
    if is_own_addition and member.login in removal.read_last_deployment(hosts).logins:
        return False  # This directory has listed the host, even if no commit does.
    return bool(versions)


def reject_outdated_settings(hosts: Hosts, checkout: Deployment, command: str) -> None:
    """Raise ConflictError if the project file would undo a newer change of the settings."""
    if not hosts.project_record.states:
        return
    project, head = hosts.project, hosts.project_record.states[-1]
    changed = history.list_changed_settings(head.settings, project.describe_settings())
    source = head.settings_source
    if changed and _is_outdated(hosts, checkout, source):
        raise ConflictError(
            PROJECT_FILE,
            f"would revert {', '.join(changed)}, because your checkout does not include the "
            f"settings that {source.by} deployed from {source.source}",
            next=f"git pull; or, to apply your file anyway, add --force to stead {command}",
        )
