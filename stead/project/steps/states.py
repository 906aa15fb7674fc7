"""Record a project's changes in its history, and protect them from outdated clones.

history.py makes the decisions. The functions that write require the hosts to be locked.
"""

from __future__ import annotations

from stead.project import commit, history
from stead.project.configuration.project_file import PROJECT_FILE
from stead.project.hosts import Host, Hosts, map_concurrently
from stead.project.steps import settings
from steadlib.errors import ConflictError
from supervisor.base import clock
from supervisor.model.messages.deploy import GetRollout
from supervisor.model.projects.record import Deployment, State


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
        hosts=tuple(sorted(entry.login for entry in record.hosts.values() if not entry.departed)),
    )
    if (states := history.append_state(record.states, state)) != record.states:
        hosts.update_record(states=states)


def reject_outdated_settings(hosts: Hosts, checkout: Deployment, command: str) -> None:
    """Raise ConflictError if the project file would undo a newer change of the settings."""
    if not hosts.project_record.states:
        return
    project, head = hosts.project, hosts.project_record.states[-1]
    changed = history.list_changed_settings(head.settings, project.describe_settings())
    source = head.settings_source
    if not changed:
        return
    relation = commit.compare_commits(hosts.project_dir, source.commit, checkout.commit)
    if history.is_outdated_clone(checkout, source, relation):
        raise ConflictError(
            PROJECT_FILE,
            f"would revert {', '.join(changed)}, because your checkout does not include the "
            f"settings that {source.by} deployed from {source.source}",
            next=f"git pull; or, to apply your file anyway, add --force to stead {command}",
        )
