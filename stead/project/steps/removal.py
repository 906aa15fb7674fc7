"""Remove the hosts that are no longer listed in stead.toml.

Their secrets are deleted, but their data is kept.

The project record is the project's state as stored on the hosts, and lists its hosts. A former host
is in one of these states:

- Leaving: it is reachable.
- Lost: it is unreachable. If another project keeps it in the ring, it is marked as `departed`.
- Abandoned: it was lost, and is expelled or in an earlier ring (see abandoned_hosts.py).

A removed host that nothing else uses must be expelled, which replaces the ring key. The record
remembers that until the other hosts have confirmed the key, so that any deployment can complete it.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence
from typing import Final

from msgspec import structs

from stead.hosts import departure_rules, running_jobs, tunnels
from stead.hosts.departure_rules import LostHost
from stead.hosts.fleet_operations import Uninstall
from stead.hosts.login import Login
from stead.hosts.operations import StopSupervisor
from stead.project import data_rules, job_scopes, local_state
from stead.project.agent_protocol.operations import (
    DeleteSecrets,
    GetInventory,
    PurgeProject,
    ReadRecord,
    SaveRecord,
)
from stead.project.backups import lineage
from stead.project.hosts import Host, Hosts
from stead.project.steps import data, lost_secrets, packages, private_network, settings, tls_keys
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import warn
from steadlib.errors import (
    ConflictError,
    DeniedError,
    ErrorCode,
    LimitError,
    NotFoundError,
    StorageError,
    UnavailableError,
    with_next,
)
from steadlib.listing import summarize_names
from steadlib.polling import poll_until
from supervisor.features.expulsion.messages import ExpelMember
from supervisor.features.projects.services import list_project_groups, select_project_services
from supervisor.fleet.core.project_record import Member, Record, RemovedHost
from supervisor.model.backups.backup_location import DEFAULT_LOCATION
from supervisor.model.messages.config import ChangeSecretReaders
from supervisor.model.messages.ring import DepartRing, ListMembers
from supervisor.model.messages.service import UnloadService
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.reverse_proxy import PROXY_GROUP, WEB_SERVER
from supervisor.model.secrets import webhook

# The ring needs a few seconds to notice that a host is lost.
FAILURE_DETECTION_TIMEOUT_S: Final = 30.0


def start_agents_on_former_hosts(
    hosts: Hosts, previous: Sequence[Login], *, is_restore: bool
) -> None:
    """Connect to the hosts that are no longer listed in stead.toml, and read the newest record.

    A host that responds may have a newer record, which may name further hosts.
    """
    attempted = set(hosts.project.hosts)
    while True:
        logins = lineage.list_hosts_to_consult(
            hosts.project_record,
            connected_ids={host.id for host in hosts.connected},
            previous_logins=list(map(str, previous)),
            last=read_last_deployment(hosts),
            is_restore=is_restore,
        )
        pending = [login for login in map(Login.parse, logins) if login not in attempted]
        if not pending:
            break
        attempted.update(pending)
        hosts.start_agents(hosts.log_in(pending), leaving=True)
    # An address may belong to an abandoned host, or to a different host than it used to.
    hosts.leaving[:] = [host for host in hosts.leaving if host.id in hosts.project_record.hosts]


def list_unreachable_logins(hosts: Hosts) -> list[str]:
    """Return the hosts that did not respond, without those on which Stead is not installed."""
    return [
        str(login)
        for login, error in hosts.unreachable.items()
        if not isinstance(error, NotFoundError)
    ]


def read_last_deployment(hosts: Hosts) -> lineage.LastDeployment:
    return local_state.read_last_deployment(hosts.project_dir, hosts.project.service)


def save_last_hosts(hosts: Hosts) -> None:
    last = lineage.LastDeployment.from_record(hosts.project_record)
    local_state.save_last_deployment(hosts.project_dir, hosts.project.service, last)


def find_lost_hosts(hosts: Hosts) -> dict[str, Member]:
    """Return the former hosts that are unreachable over SSH."""
    return {
        host_id: member
        for host_id, member in hosts.project_record.hosts.items()
        if host_id not in {host.id for host in hosts.connected}
    }


def plan_removal(
    hosts: Hosts,
    *,
    may_abandon_data: bool,
    labels_to_purge: Collection[str] = (),
    forgotten_labels: Collection[str] = (),
) -> list[str]:
    """Describe the removal for the user to confirm.

    Raise ConflictError if data would be left behind and `may_abandon_data` is false.
    """
    project, record = hosts.project, hosts.project_record
    lines = describe_removals(hosts, labels_to_purge, forgotten_labels)
    dropped_files = {} if record.unfinished_restore else data.list_dropped_files(hosts)
    # Find the hosts that store data but are being removed.
    data_host_ids = {host.id for host in dropped_files}
    recorded_data_host_id = record.data_host
    if recorded_data_host_id and all(host.id != recorded_data_host_id for host in hosts.configured):
        data_host_ids.add(recorded_data_host_id)
    logins = {
        host_id: record.hosts[host_id].login if host_id in record.hosts else "a former host"
        for host_id in data_host_ids
    }
    if may_abandon_data or not data_host_ids:
        return [
            *(
                f"the data of {project.service} on {login} will no longer be used"
                for login in sorted(logins.values())
            ),
            *lines,
        ]
    if record.data_host in data_host_ids:
        cause = f"cannot be removed because it stores the data of {project.service}"
        if is_reinstalled(hosts, logins[record.data_host]):
            cause = f"was reinstalled and no longer has the data of {project.service}"
        raise ConflictError(logins[record.data_host], cause, next=advise_move(hosts))
    for host, files in dropped_files.items():
        data_rules.reject_data_loss(project, str(host.ssh.login), files)
    return lines


def describe_removals(
    hosts: Hosts, labels_to_purge: Collection[str], forgotten_labels: Collection[str]
) -> list[str]:
    """Describe what happens to each leaving or lost host."""
    service = hosts.project.service
    lines = [
        f"{host.label}: drain and stop {service}; remove the host from DNS first"
        for host in hosts.leaving
    ]
    for host in hosts.leaving:
        if host.label in labels_to_purge:
            files = data.list_files(hosts, host)
            examples = f" ({summarize_names(files)})" if files else ""
            lines.append(
                f"{host.label}: delete all files of {service}, including its data{examples}"
            )
    for lost in describe_lost_hosts(hosts, forgotten_labels).values():
        lines += lost.describe()
    return lines


def describe_lost_hosts(hosts: Hosts, forgotten_labels: Collection[str]) -> dict[str, LostHost]:
    """Return the lost hosts whose access must be revoked, by their IDs."""
    members = find_lost_hosts(hosts)
    shared_ids = list_members_of_other_projects(hosts) if members else set()
    lost = {}
    for host_id, member in members.items():
        is_shared = member.member_id in shared_ids
        is_replaced = is_reinstalled(hosts, member.login)
        is_forgotten = is_replaced or Login.parse(member.login).label in forgotten_labels
        if member.departed and is_shared and not is_forgotten:
            continue
        replaced, kept = lost_secrets.list_known_secrets(hosts, host_id)
        lost[host_id] = LostHost(
            name=member.login,
            is_reinstalled=is_replaced,
            is_shared=is_shared,
            replaced_secrets=replaced,
            kept_secrets=kept,
        )
    return lost


def is_outdated(hosts: Hosts, host: Host) -> bool:
    """Return whether the host has the project, although the current record does not list it."""
    return (
        host.id not in hosts.project_record.hosts
        and hosts.project.service in host.call(GetInventory()).projects
    )


def is_reinstalled(hosts: Hosts, login: str) -> bool:
    """Return whether a different host now responds at the address of a lost host."""
    is_lost = any(member.login == login for member in find_lost_hosts(hosts).values())
    return is_lost and Login.parse(login).label in {host.label for host in hosts.connected}


def advise_move(hosts: Hosts) -> str:
    project = hosts.project
    if hosts.project_record.unfinished_restore:
        # The field holds the command line of that restore.
        return f"complete the restore: {hosts.project_record.unfinished_restore}"
    host_options = "".join(f" --host {login}" for login in project.hosts)
    restore = project.format_command("restore") + host_options
    if hosts.project_record.data_host in find_lost_hosts(hosts):
        return (
            f"move the data: {restore}"
            if project.backup_location or hosts.project_record.copy_host
            else f"move the data: {restore} --from DIR"
        )
    for host in hosts.configured:
        if is_outdated(hosts, host):
            return (
                f"{host.label} has other data, from before the last restore. To use the restored "
                f"data, correct the hosts in {PROJECT_FILE}; to use the data on {host.label}, run "
                f"{project.format_command('backup')} and restore that backup by its ID"
            )
    return (
        f"move the data: with the host still in {PROJECT_FILE}, run "
        f"{project.format_command('down')} and {project.format_command('backup')}; then {restore}"
    )


def stop_returned_hosts(hosts: Hosts) -> None:
    """Unload the project on hosts that have come back after being declared lost.

    This must happen before they rejoin the ring with their stale data.
    """
    for host in hosts.leaving:
        if hosts.project_record.hosts[host.id].departed:
            for name in select_project_services(hosts.project.service, host.services):
                host.send(UnloadService(name=name))
            host.refresh_services()


def wait_until_ring_detects_loss(hosts: Hosts) -> None:
    """Raise UnavailableError if a host is unreachable over SSH but stays alive in the ring."""
    deadline = time.monotonic() + FAILURE_DETECTION_TIMEOUT_S
    for member in find_lost_hosts(hosts).values():
        for _ in poll_until(deadline, 0.5, refresh=hosts.snapshots.clear):
            if read_health_by_member(hosts).get(member.member_id) != "alive":
                break
        else:
            next_step = "restore SSH access to the host or shut it down, then run the command again"
            raise UnavailableError(
                member.login,
                "cannot be removed because it is still running but is unreachable over SSH",
                next=next_step,
            )


def read_health_by_member(hosts: Hosts) -> dict[str, str]:
    return {row.member: row.health for row in hosts.data_host.send(ListMembers()).rows}


def mark_lost_hosts_departed(hosts: Hosts) -> None:
    """Mark lost hosts as departed so that rollouts do not wait for them.

    A host that boots again before its expulsion rejoins the ring.
    """
    for member in find_lost_hosts(hosts).values():
        if read_health_by_member(hosts).get(member.member_id) in ("suspect", "dead"):
            hosts.data_host.send(DepartRing(member=member.member_id))


def revoke_lost_hosts(hosts: Hosts, forgotten_labels: Collection[str]) -> None:
    """Revoke the lost hosts' access to secrets, and have those expelled that nothing else uses.

    The record remembers a host so that it is stopped if it returns, unless it is one of
    `forgotten_labels` or another host has taken over its address.
    """
    lost_hosts = describe_lost_hosts(hosts, forgotten_labels)
    if not lost_hosts:
        return
    members = {host_id: hosts.project_record.hosts[host_id] for host_id in lost_hosts}
    for host_id, member in members.items():
        groups = list(list_project_groups(hosts.project.service))
        if not lost_hosts[host_id].is_shared:
            groups += [PROXY_GROUP, webhook.SECRETS_GROUP]
        revoke_secret_access(hosts, member.member_id, groups)
    # The record changes last, so that a repeated command finishes what is left.
    lost_secrets.replace_passwords(hosts)
    for host_id, member in members.items():
        lost = lost_hosts[host_id]
        is_forgotten = lost.is_reinstalled or Login.parse(member.login).label in forgotten_labels
        if is_forgotten or not lost.is_shared:
            removed = RemovedHost(login=member.login, is_lost=not lost.is_reinstalled)
            schedule_expulsion(hosts, member.member_id, removed)
        record = hosts.project_record
        other_members = {key: entry for key, entry in record.hosts.items() if key != host_id}
        if is_forgotten:
            hosts.update_record(hosts=other_members)
        elif lost.is_shared:  # It can rejoin the ring.
            departed = structs.replace(member, departed=True)
            hosts.update_record(hosts={**other_members, host_id: departed})
        else:
            abandoned = dict.fromkeys([*record.abandoned, member.login])
            hosts.update_record(hosts=other_members, abandoned=tuple(abandoned))


def schedule_expulsion(hosts: Hosts, member_id: str, removed: RemovedHost) -> None:
    hosts.update_record(hosts_to_expel={**hosts.project_record.hosts_to_expel, member_id: removed})


def expel_removed_hosts(hosts: Hosts) -> None:
    """Replace the ring key that removed hosts know. `require_expulsions` reports a failure."""
    scheduled = hosts.project_record.hosts_to_expel
    if not scheduled:
        return
    other_projects_ids, remaining = list_members_of_other_projects(hosts), {}
    for member_id, removed in scheduled.items():
        if member_id in hosts.list_member_ids():
            continue  # The host has been added again.
        if member_id in other_projects_ids:
            if removed.is_lost:  # Otherwise, it has been cleaned, and has joined that project.
                remaining[member_id] = removed
        elif not expel(hosts, member_id, removed.login):
            remaining[member_id] = removed
    hosts.update_record(hosts_to_expel=remaining)


def list_members_of_other_projects(hosts: Hosts) -> set[str]:
    """Return the member IDs of all hosts of the projects that share a host with this one."""
    member_ids: set[str] = set()
    for host in hosts.configured:
        for service in set(host.call(GetInventory()).projects) - {hosts.project.service}:
            members = Record.from_wire(host.call(ReadRecord(service))).hosts.values()
            member_ids.update(member.member_id for member in members if not member.departed)
    return member_ids


def expel(hosts: Hosts, member_id: str, login: str) -> bool:
    """Replace the ring key, and return whether the reachable hosts have confirmed the new one."""
    try:
        reply = hosts.configured[0].send(ExpelMember(member=member_id, keeps_tokens=True))
    except (ConflictError, DeniedError, LimitError, NotFoundError, UnavailableError) as error:
        warn(f"{login} may still know the ring key: {with_next(error)}")
        return False
    if reply.waiting_for:
        warn(f"{summarize_names(reply.waiting_for)} did not confirm the new ring key")
    return not reply.waiting_for


def require_expulsions(hosts: Hosts) -> None:
    """Raise UnavailableError if a removed host may still know the ring key."""
    scheduled = hosts.project_record.hosts_to_expel
    if logins := sorted(removed.login for removed in scheduled.values()):
        shared_ids = list_members_of_other_projects(hosts).intersection(scheduled)
        shared_logins = [scheduled[member_id].login for member_id in shared_ids]
        # The last project that has such a host expels it, so only this command fails.
        others = {key: removed for key, removed in scheduled.items() if key not in shared_ids}
        hosts.update_record(hosts_to_expel=others)
        departure_rules.require_expelled(shared_logins)
        raise UnavailableError(
            summarize_names(logins),
            "may still read the ring, because its key is not replaced on all hosts; "
            "the project is deployed",
            next="correct the cause in the warning above, then run the command again",
            error_code=ErrorCode.CHANGE_UNCONFIRMED,
        )


def list_removable_logins(record: Record, *, is_purge: bool) -> list[str]:
    """Return the logins that `stead host remove` accepts. It cannot purge a host that has left."""
    logins = [*(member.login for member in record.hosts.values()), *record.abandoned]
    removed = record.hosts_to_expel.values()
    return logins + [host.login for host in removed if host.is_purged or not is_purge]


def revoke_secret_access(hosts: Hosts, member_id: str, groups: Sequence[str]) -> None:
    """Remove a member from the readers of the secrets of these groups and of the TLS keys."""
    for group in groups:
        secrets = hosts.configured[0].list_secrets(group).values()
        if any(secret.is_readable_by(member_id) for secret in secrets):
            # Only a host that can decrypt the secrets can change their readers.
            readers = [host for host in hosts.configured if settings.can_read_secrets(host, group)]
            if readers:
                readers[0].send(ChangeSecretReaders(group=group, remove=[member_id]))
    tls_keys.revoke(hosts, member_id)


def remove_leaving_hosts(hosts: Hosts, labels_to_purge: Collection[str]) -> None:
    while hosts.leaving:
        host = hosts.leaving[0]
        running_jobs.finish(job_scopes.select_project(hosts, [host]))
        host.say(f"draining and stopping {hosts.project.service}")
        is_unused = remove(hosts, host, is_purge=host.label in labels_to_purge)
        if host.label in labels_to_purge:
            purge(hosts, host, is_unused=is_unused)
            if removed := hosts.project_record.hosts_to_expel.get(host.member_id):
                schedule_expulsion(hosts, host.member_id, structs.replace(removed, is_purged=True))
        else:
            stopped_note = ", and Stead is stopped" if is_unused else ""
            host.say(
                f"removed the host and deleted its secrets; data is kept in /hab/svc{stopped_note}"
            )


def runs_only_project(hosts: Hosts, host: Host) -> bool:
    own_services = select_project_services(hosts.project.service, host.services)
    tunnel = [NETWORK_SERVICE] if tunnels.runs_tunnel(host) else []
    return host.services.keys() <= {*own_services, WEB_SERVER, *tunnel}


def remove(hosts: Hosts, host: Host, *, is_purge: bool = False) -> bool:
    """Remove a leaving host from the project.

    Return True if nothing else uses the host, in which case it has also left the ring.
    """
    service = hosts.project.service
    project_services = select_project_services(service, host.services)
    other_projects = set(host.call(GetInventory()).projects) - {service}
    is_unused = runs_only_project(hosts, host) and not other_projects
    services_to_unload = list(project_services)
    groups = list(list_project_groups(service))
    if is_unused:
        services_to_unload += [
            name for name in (WEB_SERVER, NETWORK_SERVICE) if name in host.services
        ]
        groups += [PROXY_GROUP, webhook.SECRETS_GROUP]
    for name in services_to_unload:
        host.send(UnloadService(name=name))
    host.refresh_services()
    private_network.disconnect(hosts, hosts.connected[0], [host.member_id])
    if hosts.configured:
        revoke_secret_access(hosts, host.member_id, groups)
    if remaining := host.call(DeleteSecrets(service=service, with_proxy=is_unused)):
        cause = f"could not delete {summarize_names(remaining)}, which may contain secrets"
        raise StorageError(
            host.label, cause, next="unmount or delete these paths, then run the command again"
        )
    if is_purge:  # If this fails, the host is still in the record, so the command can be repeated.
        delete_files(hosts, host)
    if is_unused:
        if hosts.configured and host.id in hosts.project_record.hosts:
            removed = RemovedHost(login=hosts.get_recorded_login(host))
            schedule_expulsion(hosts, host.member_id, removed)
        host.send(DepartRing())
        host.call(StopSupervisor())
    hosts.leaving.remove(host)
    hosts.update_record(
        hosts={
            host_id: member
            for host_id, member in hosts.project_record.hosts.items()
            if host_id != host.id
        }
    )
    host.call(SaveRecord(service=service, value=None))  # Delete the host's copy of the record.
    return is_unused


def revert_additions(hosts: Hosts, added: Sequence[Host], old_record: Record) -> None:
    """Remove the hosts that a failed command added, and restore the previous record."""
    hosts.configured[:] = [host for host in hosts.connected if host not in added]
    hosts.leaving[:] = added
    for host in added:
        host.refresh_services()
        remove(hosts, host)
    fields = structs.asdict(old_record)
    del fields["revision"], fields["rolled_back_restore"], fields["hosts_to_expel"]
    hosts.update_record(**fields)
    expel_removed_hosts(hosts)
    packages.prune(hosts)


def delete_files(hosts: Hosts, host: Host) -> None:
    request = PurgeProject(service=hosts.project.service, origin=hosts.project.name)
    departure_rules.require_purged(host.label, host.call(request))


def purge(hosts: Hosts, host: Host, *, is_unused: bool) -> None:
    project = hosts.project
    delete_files(hosts, host)  # The removal has written the record again.
    if not is_unused:
        host.say(
            f"deleted all files of {project.service}; Stead stays installed for the other services "
            "on this host"
        )
    elif blocking_paths := host.call(Uninstall()):
        host.say(
            f"deleted all files of {project.service}; Stead is stopped but stays installed because "
            f"of {summarize_names(blocking_paths)}"
        )
    else:
        host.say(
            f"deleted Stead and all files of {project.service}, except for any backups in "
            f"{DEFAULT_LOCATION}"
        )
