"""Inspect the hosts that leave a project, and clean them once the deployment has unloaded it.

A host *leaves* if the ring's declaration has it and stead.toml does not. It is *lost* if it cannot
be reached, and *shared* if anything else uses it. An *entry* names a host, as in `root@web1`.

A host whose disk was reverted to a snapshot joins the ring as a new member, its *successor*. The
declared member is then lost, and the successor is stopped and expelled together with it.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from stead.cli.project.data_checks import list_sole_data, read_member_id, refuse_data_loss
from stead.cli.project.host_reset import list_own_services
from stead.cli.project.unstopped_hosts import describe_return
from stead.files.project_file import Project
from stead.hosts.departure_rules import (
    BACKUP_KEYS,
    TLS_KEYS,
    WEBHOOK,
    LostHost,
    require_expelled,
    require_purged,
)
from stead.hosts.fleet_operations import Uninstall
from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.login import Login
from stead.hosts.operations import Prune
from stead.plan.host_backups import describe_lost_backups, list_lost_backups
from stead.plan.leaving_hosts import list_services, list_used_by_others
from stead.plan.ring_state import RingState
from stead.plan.secrets import lost_readers
from stead.targets.ssh import teardown
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.host_removal import HostRemoval, survey_removal
from steadlib.errors import (
    ConflictError,
    NotFoundError,
    StorageError,
    UnavailableError,
    joined,
)
from steadlib.limits import JOB_WAIT_S
from steadlib.listing import summarize_names
from steadlib.polling import poll_until
from steadlib.spelling import did_you_mean
from supervisor.fleet.core.backup_rules import is_key_group
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.secrets.webhook import SECRETS_GROUP
from supervisor.ring.lock.core.trust import PERMIT_SECRET

FAILURE_DETECTION_TIMEOUT_S: Final = 30.0  # The ring needs some seconds to notice a lost host.


class HostOptions(Struct, frozen=True, kw_only=True):
    """What the command line says about hosts. `host add` and `host remove` name theirs."""

    keeps_releases: bool = False  # Whether the command only changes hosts, and builds nothing.
    added: tuple[Login, ...] = ()
    removed: tuple[Login, ...] = ()
    listed_labels: tuple[str, ...] = ()  # The hosts of stead.toml before that command.
    forgets: bool = False
    purges: bool = False
    may_leave_data: bool = False
    is_restore: bool = False  # A restore takes the backups along from each reachable host.
    names_data: bool = False  # Whether the restore has an ID, a moment or a local copy.
    job_wait_s: float = JOB_WAIT_S

    def names(self, entry: str) -> bool:
        return Login.parse(entry).label in {login.label for login in self.removed}


NO_HOST_OPTIONS: Final = HostOptions()


class Departure(Struct, frozen=True, kw_only=True):
    """The hosts that leave a project.

    Attributes:
        entries: The hosts that the file has dropped.
        reachable: The hosts that can be stopped.
        member_ids: The IDs under which the project has known the hosts, by entry.
        declared_services: The project's services. `removal` also has those of earlier times.
        returned: Those of these that run with outdated data, after an expulsion or as successors.
        lost: The members that cannot, by member ID. These include former identities.
        lost_data: The services that must start without the data that a lost host has.
        successor_ids: The members as which reverted hosts have joined again.
    """

    project: Project
    options: HostOptions
    entries: tuple[str, ...]
    reachable: tuple[str, ...]
    member_ids: dict[str, str]
    declared_services: frozenset[str]
    returned: tuple[str, ...]
    lost: dict[str, LostHost]
    removal: HostRemoval
    plan: tuple[str, ...] = ()
    lost_data: tuple[str, ...] = ()
    successor_ids: frozenset[str] = frozenset()

    def list_unstopped(self) -> list[str]:
        """Return the entries of the lost hosts that are expelled."""
        names = {host.name for host in self.lost.values() if not host.is_shared}
        unreachable = (entry for entry in self.entries if entry not in self.reachable)
        return [entry for entry in unreachable if str(Login.parse(entry)) in names]

    def finish_after_failure(self, connections: Connections) -> None:
        """Remove the hosts that the ring has given up, although the deployment has failed."""
        state = connections.read_state(connections.contact)
        if not self.is_given_up(state, self.lost):
            return
        if self.is_given_up(state, self.member_ids.values()) and self.is_unloaded(state):
            self.finish(connections)
        elif self.lost:
            self._expel_lost(connections, state)

    def is_given_up(self, state: RingState, member_ids: Collection[str]) -> bool:
        """Return whether these members are no longer declared, and have no sole current data."""
        if not state.fleet.declaration.list_member_ids().isdisjoint(member_ids):
            return False
        return not any(list_sole_data(state, member_id, member_ids) for member_id in member_ids)

    def is_unloaded(self, state: RingState) -> bool:
        """Return whether the project serves without the leaving hosts, and changes no further."""
        staying_ids = state.fleet.declaration.list_member_ids()
        is_served = not staying_ids.isdisjoint(state.get_group(self.project.group).serving)
        hosts = (state.members[key] for key in self.member_ids.values() if state.is_reachable(key))
        is_loaded = any(list_services(host, state) & self.declared_services for host in hosts)
        return is_served and not (is_loaded or state.fleet.open_changes)

    def _expel_lost(self, connections: Connections, state: RingState) -> None:
        member_ids = self.lost.keys() | self.successor_ids
        member_ids.intersection_update(self.removal.expelled_ids)
        member_ids.difference_update(state.facts.expelled)
        reverted = {host.name for host in self.lost.values() if host.is_reverted}
        surveys = {
            entry: survey
            for entry, survey in self.removal.surveys.items()
            if str(Login.parse(entry)) in reverted
        }
        removal = replace(
            self.removal, surveys=surveys, shared=(), expelled_ids=tuple(sorted(member_ids))
        )
        removal.finish(connections, store_ring_key=None, purge=False)

    def finish(self, connections: Connections) -> None:
        """Clean, stop and expel the hosts, from which the deployment has unloaded the project."""
        purged = [key for key in self.reachable if self.options.purges and self.options.names(key)]
        connections.acquire_both_mutexes(self.reachable, "host remove")
        # If this fails, the host is still in the ring, where a repeated command finds it.
        members = (connections.open_member(entry) for entry in purged if entry not in self.returned)
        map_concurrently(members, self._delete_files)
        self.removal.finish(connections, store_ring_key=None, purge=False)
        cleaned = [entry for entry in self.reachable if entry not in connections.failures]
        connections.try_each(lambda entry: self._conclude(connections, entry), cleaned)
        if failed := [entry for entry in self.reachable if entry in connections.failures]:
            raise joined([connections.failures[entry] for entry in failed])
        if self.options.forgets:
            require_expelled([host.name for host in self.lost.values() if host.is_shared])

    def _delete_files(self, host: HostConnection) -> None:
        host.refresh_services()
        if loaded := host.services.keys() & self.declared_services:
            cause = f"still runs {summarize_names(sorted(loaded))}, so it is not purged"
            raise UnavailableError(host.shown_name, cause, next="repeat the command")
        unloaded = sorted(set(self.removal.services) - host.services.keys())
        require_purged(host.shown_name, teardown.delete_service_data(host, unloaded))

    def _conclude(self, connections: Connections, entry: str) -> None:
        host, service = connections.open_agent(entry), self.project.service
        if not (self.options.purges and self.options.names(entry)):
            host.say("removed the host and deleted its secrets; data is kept in /hab/svc")
            return
        outcome = f"deleted all files of {service} except for backups"
        if entry in self.removal.shared:
            others = connections.read_fleet(connections.contact).other_declarations
            releases = sorted({build.release for item in others for build in item.builds})
            host.call(Prune(origin=self.project.name, holds=True, kept=releases))
            host.say(f"{outcome}; Stead stays installed for the other services on this host")
            return
        names = [*self.removal.services, *teardown.BUNDLED_SERVICES]
        if remaining := teardown.delete_service_data(host, names):
            cause = f"has left the project, but still has {summarize_names(remaining)}"
            advice = "unmount what is left there, and run on that host: stead sup uninstall --purge"
            raise StorageError(host.shown_name, cause, next=advice)
        if kept := teardown.list_service_backups(host) or host.call(Uninstall()):
            host.say(f"{outcome}; Stead stays installed because of {summarize_names(kept)}")
        else:
            host.ssh.run(teardown.DELETE_BUILDS_SCRIPT, as_root=False)
            host.say(f"deleted Stead and all files of {service}")


def plan_departure(
    project: Project,
    connections: Connections,
    state: RingState,
    options: HostOptions,
    returned: dict[str, str],
) -> Departure | None:
    """Inspect the leaving hosts, if there are any, and refuse a removal that would lose data.

    `returned` has the member IDs of the expelled hosts that run again, by entry.
    """
    leaving = _find_leaving(project, connections, state, options)
    member_ids = leaving | returned
    stranded = _find_stranded(connections, state, member_ids.values())
    if not member_ids and not stranded:
        return None
    connections.add_former_hosts(member_ids)
    successors = _find_successors(connections, state, member_ids)
    reachable = tuple(entry for entry in member_ids if entry not in connections.failures)
    reverted = [entry for entry in reachable if entry in successors]
    unreachable = {
        entry: member_id
        for entry, member_id in member_ids.items()
        if entry in reverted or entry not in reachable
    }
    _await_loss(connections, unreachable)
    _await_loss(connections, {key: successors[key] for key in successors.keys() - reverted})
    successor_ids = frozenset(successors.values())
    shared_ids = list_used_by_others(state, {*member_ids.values(), *successor_ids})
    shared_ids.update(successors[key] for key in successors if member_ids[key] in shared_ids)
    lost = stranded | {
        member_id: LostHost(
            name=str(Login.parse(entry)),
            is_shared=member_id in shared_ids,
            is_reverted=entry in reverted,
        )
        for entry, member_id in unreachable.items()
    }
    removal = survey_removal(connections, reachable, state.fleet, shared_ids)
    removal = replace(removal, services=list_possible_services(project, state))
    expelled = (lost.keys() | successor_ids) - shared_ids - set(state.facts.expelled)
    departure = Departure(
        project=project,
        options=options,
        entries=tuple(leaving),
        reachable=reachable,
        member_ids=member_ids,
        declared_services=frozenset(state.fleet.declaration.services),
        returned=(*returned, *reverted),
        lost={key: _add_secrets(host, key, project, state) for key, host in lost.items()},
        removal=replace(removal, expelled_ids=tuple(sorted(expelled.union(removal.expelled_ids)))),
        successor_ids=successor_ids,
    )
    losses = refuse_data_loss(
        project, connections, state, leaving, unreachable, may_leave_data=options.may_leave_data
    )
    left_behind = unreachable if options.is_restore else leaving
    lost_backups = list_lost_backups(state, left_behind.values())
    notes = filter(None, (describe_lost_backups(item, is_purge=False) for item in lost_backups))
    lost_data = {
        name
        for key in unreachable.values()
        for name in list_sole_data(state, key, leaving.values())
    }
    plan = (*losses, *_describe(departure), *notes)
    return replace(departure, plan=plan, lost_data=tuple(sorted(lost_data)))


def list_possible_services(project: Project, state: RingState) -> tuple[str, ...]:
    """Return the services whose files a host may have from the project, such as a former server."""
    names = list_own_services(project).difference(teardown.BUNDLED_SERVICES)
    names.difference_update(*(other.services for other in state.fleet.other_declarations))
    return tuple(sorted(names.union(state.fleet.declaration.services)))


def _find_successors(
    connections: Connections, state: RingState, member_ids: Mapping[str, str]
) -> dict[str, str]:
    """Log in to the leaving hosts, and return the IDs of their successors by entry.

    `connections` records the failure of a host that does not respond, or is in another ring.
    """
    staying_ids = {read_member_id(connections, entry) for entry in connections.entries}
    listed_ids = state.fleet.declaration.list_member_ids() | state.list_foreign_hosts()
    unlisted_ids = state.members.keys() - listed_ids - staying_ids
    successors: dict[str, str] = {}

    def identify(entry: str) -> None:
        present_id = connections.open_member(entry).member_id
        if present_id == member_ids[entry]:
            return
        if present_id not in unlisted_ids:
            raise ConflictError(entry, "is another host than the one that the project has used")
        successors[entry] = present_id

    connections.try_each(identify, member_ids, is_quiet=True)
    for entry in member_ids.keys() & connections.failures.keys():
        if (former := state.members.get(member_ids[entry])) is None:
            continue
        for member_id in sorted(unlisted_ids - {former.member_id}):
            other = state.members[member_id]
            if (other.name, other.address) == (former.name, former.address):
                successors[entry] = member_id
    return successors


def _find_stranded(
    connections: Connections, state: RingState, leaving_ids: Collection[str]
) -> dict[str, LostHost]:
    """Return the other hosts that are unreachable and unused, but still have the ring key.

    Either their host has been reinstalled, or the command that removed them was interrupted.
    """
    declaration = state.fleet.declaration
    stranded = {
        member_id: LostHost(name=state.name_members([member_id])[0])
        for member_id in set(declaration.former_hosts).difference(state.facts.expelled)
    }
    for entry, host in declaration.hosts.items():
        if entry in connections.entries and host.member_id:
            present_id = read_member_id(connections, entry)
            if present_id and present_id != host.member_id:
                name = str(Login.parse(entry))
                stranded[host.member_id] = LostHost(name=name, is_reinstalled=True)
    others = {*leaving_ids, *state.list_reachable(), *list_used_by_others(state, stranded)}
    return {key: host for key, host in stranded.items() if key not in others}


def _add_secrets(host: LostHost, member_id: str, project: Project, state: RingState) -> LostHost:
    declaration = state.fleet.declaration
    rotations = lost_readers.choose_rotations(state, [member_id], declaration.services)
    replaced = set[str]().union(*(lost_readers.list_keys(declaration, name) for name in rotations))
    groups = {*declaration.list_groups(), PROXY_GROUP, SECRETS_GROUP}
    groups.update(key.partition(":")[0] for key in declaration.secret_names)
    kept = lost_readers.list_known_keys(state, member_id, groups) - replaced
    client_keys = (key for key in replaced if key.startswith(f"{project.group}:"))
    return replace(
        host,
        replaced_secrets={_name_secret(project, key) for key in client_keys},
        kept_secrets={
            _name_secret(project, key) for key in kept if not key.endswith(PERMIT_SECRET)
        },
    )


def _name_secret(project: Project, location: str) -> str:
    """Return the name by which the user knows the secret at GROUP:KEY."""
    group, _, key = location.partition(":")
    if group == project.group:
        return key.removeprefix("env.")
    if is_key_group(group):
        return BACKUP_KEYS
    return {PROXY_GROUP: TLS_KEYS, SECRETS_GROUP: WEBHOOK}.get(group, location)


def _find_leaving(
    project: Project, connections: Connections, state: RingState, options: HostOptions
) -> dict[str, str]:
    """Return the member IDs of the leaving hosts. One that only has another login stays."""
    declared = state.fleet.declaration.hosts
    staying = {login.label for login in project.hosts}
    staying_ids = {read_member_id(connections, entry) for entry in connections.entries}
    leaving = {
        entry: host.member_id
        for entry, host in declared.items()
        if Login.parse(entry).label not in staying and host.member_id not in staying_ids
    }
    unstopped = state.fleet.declaration.unstopped_hosts
    known = {Login.parse(entry).label for entry in (*declared, *unstopped)}
    for login in options.removed:
        if login.label in known:
            continue
        if member_id := _find_former_member(connections, state, login):
            leaving[login.to_entry()] = member_id
        elif login.label not in options.listed_labels:
            cause = f"is not a host of {project.service}{did_you_mean(login.label, known)}"
            raise NotFoundError(f"host {login.label}", cause)
    return leaving


def _find_former_member(connections: Connections, state: RingState, login: Login) -> str:
    """Return the ID of a host that an earlier command has removed, but has left in the ring."""
    connections.add_former_hosts([login.to_entry()])
    former = state.members.keys() & state.fleet.declaration.former_hosts
    if member_id := read_member_id(connections, login.to_entry()):
        return member_id if member_id in former else ""
    names = {login.host, login.host.partition(".")[0]}
    matches = [
        key for key in former if names & {state.members[key].name, state.members[key].address}
    ]
    return matches[0] if len(matches) == 1 else ""


def _await_loss(connections: Connections, member_ids: dict[str, str]) -> None:
    """Refuse a host that runs without SSH access, because its data cannot be inspected."""
    deadline = time.monotonic() + FAILURE_DETECTION_TIMEOUT_S
    for entry, member_id in member_ids.items():
        for _ in poll_until(deadline, 0.5):
            if not connections.read_state(connections.contact).is_reachable(member_id):
                break
        else:
            raise UnavailableError(
                str(Login.parse(entry)),
                "cannot be removed because it is still running but is unreachable over SSH",
                next="restore SSH access to the host or shut it down, then run the command again",
            )


def _describe(departure: Departure) -> list[str]:
    service, options, lines = departure.project.service, departure.options, []
    for entry in departure.reachable:
        label = Login.parse(entry).label
        if entry in departure.returned:
            lines.append(describe_return(departure.project, entry))
        else:
            lines.append(f"{label}: drain and stop {service}; remove the host from DNS first")
        if options.purges and options.names(entry):
            lines.append(f"{label}: delete all files of {service}, including its data")
    for host in departure.lost.values():
        lines += host.describe()
    return lines
