"""Inspect the hosts that leave a project, and clean them once the deployment has unloaded it.

A host *leaves* if the ring's declaration has it and stead.toml does not. It is *lost* if it cannot
be reached, and *shared* if anything else uses it. An *entry* names a host, as in `root@web1`.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from stead.cli.project.data_checks import refuse_data_loss
from stead.files import variables
from stead.files.project_file import Project
from stead.hosts.fleet_operations import Uninstall
from stead.hosts.login import Login
from stead.plan.configuration import read_config
from stead.plan.host_backups import describe_lost_backups, list_lost_backups
from stead.plan.leaving_hosts import list_services
from stead.plan.ring_state import RingState
from stead.targets.ssh import teardown
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.host_removal import HostRemoval, survey_removal
from steadlib.cli.console import warn
from steadlib.errors import ConflictError, NotFoundError, SteadError, UnavailableError, joined
from steadlib.limits import JOB_WAIT_S
from steadlib.listing import summarize_names
from steadlib.polling import poll_until
from steadlib.spelling import did_you_mean
from supervisor.model.reverse_proxy import WEB_SERVER

FAILURE_DETECTION_TIMEOUT_S: Final = 30.0  # The ring needs some seconds to notice a lost host.


class HostOptions(Struct, frozen=True, kw_only=True):
    """What the command line says about hosts. `removed` has those that `host remove` names."""

    keeps_releases: bool = False  # Whether the command only changes hosts, and builds nothing.
    removed: tuple[Login, ...] = ()
    listed_labels: tuple[str, ...] = ()  # The hosts of stead.toml before that command.
    forgets: bool = False
    purges: bool = False
    may_leave_data: bool = False
    job_wait_s: float = JOB_WAIT_S

    def names(self, entry: str) -> bool:
        return Login.parse(entry).label in {login.label for login in self.removed}


NO_HOST_OPTIONS: Final = HostOptions()


class Departure(Struct, frozen=True, kw_only=True):
    """The hosts that leave a project. `member_ids` has all of them, by entry."""

    project: Project
    options: HostOptions
    member_ids: dict[str, str]
    lost: tuple[str, ...]
    removal: HostRemoval
    plan: tuple[str, ...] = ()
    secret_names: tuple[str, ...] = ()

    @property
    def reachable(self) -> list[str]:
        return [entry for entry in self.member_ids if entry not in self.lost]

    def finish(self, connections: Connections) -> None:
        """Clean, stop and expel the hosts, from which the deployment has unloaded the project."""
        self.removal.finish(connections, store_ring_key=None, purge=False)
        for entry in self.member_ids:
            self._warn_about(entry)
        cleaned = [entry for entry in self.reachable if entry not in connections.failures]
        connections.try_each(lambda entry: self._conclude(connections, entry), cleaned)
        if failed := [entry for entry in self.reachable if entry in connections.failures]:
            raise joined([connections.failures[entry] for entry in failed])

    def _warn_about(self, entry: str) -> None:
        login, member_id = Login.parse(entry), self.member_ids[entry]
        if self.secret_names:
            warn(
                f"{login.label} may have had access to these secrets; rotate them if you no longer "
                f"trust the host: {summarize_names(self.secret_names, limit=20)}"
            )
        if entry not in self.lost or member_id in self.removal.expelled_ids:
            return
        advice = f"{self.project.format_command('host remove')} --forget {login}"
        if self.options.forgets:  # Another owner lists it.
            advice = "remove it from the other projects and the fleet file too"
        warn(f"{login} could not be stopped, and keeps the ring key; if it is lost: {advice}")

    def _conclude(self, connections: Connections, entry: str) -> None:
        host, service = connections.open_agent(entry), self.project.service
        if not (self.options.purges and self.options.names(entry)):
            host.say("removed the host and deleted its secrets; data is kept in /hab/svc")
            return
        is_shared = entry in self.removal.shared
        if is_shared and (loaded := host.services.keys() & self.removal.services):
            cause = f"still runs {summarize_names(sorted(loaded))}, so it is not purged"
            raise UnavailableError(host.shown_name, cause, next="repeat the command")
        names = [*self.removal.services, *(() if is_shared else teardown.BUNDLED_SERVICES)]
        remaining = teardown.delete_service_data(host, names)
        outcome = f"deleted all files of {service} except for backups"
        if remaining:
            warn(
                f"{host.shown_name}: could not delete {summarize_names(remaining)}; "
                "file systems that are mounted there are skipped"
            )
        elif is_shared:
            host.say(f"{outcome}; Stead stays installed for the other services on this host")
        elif kept := teardown.list_service_backups(host) or host.call(Uninstall()):
            host.say(f"{outcome}; Stead stays installed because of {summarize_names(kept)}")
        else:
            host.ssh.run(teardown.DELETE_BUILDS_SCRIPT, as_root=False)
            host.say(f"deleted Stead and all files of {service}")


def plan_departure(
    project: Project, connections: Connections, state: RingState, options: HostOptions
) -> Departure | None:
    """Inspect the leaving hosts, if there are any, and refuse a removal that would lose data."""
    member_ids = _find_leaving(project, connections, state, options)
    if not member_ids:
        return None
    connections.add_former_hosts(member_ids)

    def identify(entry: str) -> None:
        if connections.open_member(entry).member_id != member_ids[entry]:
            raise ConflictError(entry, "is another host than the one that the project has used")

    connections.try_each(identify, member_ids, is_quiet=True)
    lost = tuple(entry for entry in member_ids if entry in connections.failures)
    _await_loss(connections, {entry: member_ids[entry] for entry in lost})
    shared_ids = _list_shared(state, member_ids.values())
    reachable = [entry for entry in member_ids if entry not in lost]
    removal = survey_removal(connections, reachable, state.fleet, shared_ids)
    forgotten = [member_ids[entry] for entry in lost if options.forgets and options.names(entry)]
    forgotten = [key for key in forgotten if key in state.members and key not in shared_ids]
    secrets = variables.map_keys_to_secret_names(read_config(state.get_group(project.group)))
    departure = Departure(
        project=project,
        options=options,
        member_ids=member_ids,
        lost=lost,
        removal=replace(removal, expelled_ids=(*removal.expelled_ids, *forgotten)),
        secret_names=tuple(sorted(key.removeprefix("env.") for key in secrets)),
    )
    losses = refuse_data_loss(
        project, connections, state, member_ids, may_leave_data=options.may_leave_data
    )
    return replace(departure, plan=(*losses, *_describe(departure, state)))


def _find_leaving(
    project: Project, connections: Connections, state: RingState, options: HostOptions
) -> dict[str, str]:
    """Return the member IDs of the leaving hosts. One that only has another login stays."""
    declared = state.fleet.declaration.hosts
    staying = {login.label for login in project.hosts}
    staying_ids = {_read_member_id(connections, entry) for entry in connections.entries}
    leaving = {
        entry: host.member_id
        for entry, host in declared.items()
        if Login.parse(entry).label not in staying and host.member_id not in staying_ids
    }
    known = {Login.parse(entry).label for entry in declared}
    for login in options.removed:
        if login.label in known:
            continue
        if member_id := _find_former_member(connections, state, login):
            leaving[login.to_entry()] = member_id
        elif login.label not in options.listed_labels:
            cause = f"is not a host of {project.service}{did_you_mean(login.label, known)}"
            raise NotFoundError(f"host {login.label}", cause)
    return leaving


def _read_member_id(connections: Connections, entry: str) -> str:
    try:
        return connections.open_member(entry).member_id
    except SteadError:
        return ""


def _find_former_member(connections: Connections, state: RingState, login: Login) -> str:
    """Return the ID of a host that an earlier command has removed, but has left in the ring."""
    connections.add_former_hosts([login.to_entry()])
    former = state.members.keys() & state.fleet.declaration.former_hosts
    if member_id := _read_member_id(connections, login.to_entry()):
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


def _list_shared(state: RingState, member_ids: Iterable[str]) -> set[str]:
    """Return the hosts that another owner lists, or that run a service of somebody else."""
    own = {*state.fleet.declaration.services, WEB_SERVER}
    hosts = [state.members[key] for key in member_ids if key in state.members]
    busy = {
        host.member_id for host in hosts if host.claimed_roles or list_services(host, state) - own
    }
    return busy | state.list_foreign_hosts()


def _describe(departure: Departure, state: RingState) -> list[str]:
    service, options, lines = departure.project.service, departure.options, []
    for entry in departure.reachable:
        label = Login.parse(entry).label
        lines.append(f"{label}: drain and stop {service}; remove the host from DNS first")
        if options.purges and options.names(entry):
            lines.append(f"{label}: delete all files of {service}, including its data")
    for entry in departure.lost:
        login = Login.parse(entry)
        lines.append(f"{login} is unreachable: continue without it; remove the host from DNS")
    lost_backups = list_lost_backups(state, departure.member_ids.values())
    return [
        *lines,
        *filter(None, (describe_lost_backups(item, is_purge=False) for item in lost_backups)),
    ]
