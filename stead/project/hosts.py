"""Manage the connections, locks and shared record of a project's hosts during a command.

The command starts an agent on each host over SSH, and sends it operations. The record is the
project's state and deployment history, of which every host stores a copy.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from copy import deepcopy
from functools import partial
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from stead.clones import get_deployer_name
from stead.files.project_file import Project
from stead.hosts.connection import Sink
from stead.hosts.host import HostConnection, is_set_up, map_concurrently, wrap_request
from stead.hosts.login import Login
from stead.hosts.operations import Lock, ReadSnapshot
from stead.hosts.protocol import Operation
from stead.hosts.ssh import Ssh, is_interactive
from stead.project.agent_protocol.operations import IN_FLEET_KEY, ReadRecord, SaveRecord
from stead.project.desired_state import choose_isolation
from stead.project.history import is_fork
from stead.project.signing import sign_for_agent
from stead.project.snapshot import Snapshots
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import warn
from steadlib.errors import ConflictError, ErrorCode, NotFoundError, SteadError, UnavailableError
from steadlib.limits import JOB_WAIT_S
from steadlib.messages import to_plain
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback, ignore
from supervisor.base.control.messages import Request
from supervisor.fleet.core.project_record import Record, pick_newest_record
from supervisor.model.messages.config import ChangeSecretReaders, StoredSecret
from supervisor.model.messages.host_file import GetHostState
from supervisor.model.spec.format import read_spec
from supervisor.model.spec.spec import ServiceSpec

Query = Operation[Any] | Request[Any]
# These commands change neither the services nor the configuration that a fleet file owns.
COMMANDS_BESIDE_FLEET: Final = (
    "database import",
    "host reboot",
    "maintenance",
    "notify",
    "password",
)


class Host(HostConnection):
    """One of the project's hosts. Its replies may come from a snapshot."""

    has_started_application = False  # Whether this command has started it outside a rollout.

    def __init__(self, ssh: Ssh, snapshots: Snapshots | None = None) -> None:
        super().__init__(ssh)
        self.snapshots = snapshots or Snapshots()
        # The host's address in the private network, and whether the project is to use that address.
        self.tunnel_ip = ""
        self.uses_tunnel = False

    def forget_replies(self) -> None:
        self.snapshots.clear()

    def call[Reply](
        self,
        operation: Operation[Reply],
        *,
        told: ProgressCallback = ignore,
        sink: Sink = ignore,
        source: Iterable[bytes] | None = None,
    ) -> Reply:
        """Return the reply from the host's snapshot, or else run the operation."""
        if (reply := self.snapshots.find(self.id, operation, time.monotonic())) is not None:
            if reply.chunk:
                sink(reply.chunk)
            return operation.read_reply(deepcopy(reply))
        try:
            return super().call(operation, told=told, sink=sink, source=source)
        finally:
            self.snapshots.discard_outdated(self.id, operation)

    def read_snapshot(self, queries: Iterable[Query]) -> None:
        """Read the replies that the snapshot lacks, in one round trip."""
        wanted = [wrap_request(item) if isinstance(item, Request) else item for item in queries]
        now_s = time.monotonic()
        if missing := [item for item in wanted if not self.snapshots.find(self.id, item, now_s)]:
            replies = self.call(ReadSnapshot([query.to_call() for query in missing]))
            self.snapshots.store(self.id, zip(missing, replies, strict=True), time.monotonic())

    def list_secrets(self, group: str) -> dict[str, StoredSecret]:
        request = ChangeSecretReaders(group=group, with_restricted=True)
        return {secret.key: secret for secret in self.send(request).rows}

    def read_specs(self) -> dict[str, ServiceSpec]:
        texts = self.send(GetHostState()).services
        return {name: read_spec(text, subject=f"spec of {name}") for name, text in texts.items()}


class Hosts(ExitStack):
    """The hosts of a project, as a context manager that closes their connections.

    Each host is in one of three collections. `configured` holds the reachable hosts that are listed
    in stead.toml, and `leaving` the reachable hosts that are no longer listed. `unreachable` maps
    each unreachable host to its error.
    """

    def __init__(self, project: Project, directory: Path, *, assume_yes: bool = False) -> None:
        super().__init__()
        self.assume_yes = assume_yes
        self.job_wait_s = JOB_WAIT_S  # The command's `--wait`.
        self.project = project
        self.project_dir = directory
        self.user_name = get_deployer_name(directory)  # The user who runs the command.
        self.configured: list[Host] = []
        self.leaving: list[Host] = []
        self.unreachable: dict[Login, SteadError] = {}
        self.without_supervisor: set[Login] = set()  # The unreachable hosts that accept a login.
        self.project_record = Record()
        self._stored_records: dict[Host, Record] = {}
        self.snapshots = Snapshots()
        self.forked_hosts: list[str] = []
        self.is_locked = False
        self.is_in_fleet = False  # Whether a fleet file has taken the application over.
        self.server_releases: dict[str, str] = {}  # The exact releases to start, by server kind.
        self.has_broken_tunnel = False
        self.is_isolated_by_default = True  # A restore takes this from the backup.
        # Commands that set up hosts replace this with `Programs.install`.
        self.install_programs: Callable[[Sequence[str]], None] = lambda _: None
        self.failed_upgrades: Sequence[SteadError] = ()  # It grows during that installation.

    @property
    def connected(self) -> list[Host]:
        return [*self.configured, *self.leaving]

    @property
    def running(self) -> list[Host]:
        """The hosts on which the application is loaded."""
        return [host for host in self.connected if self.project.service in host.services]

    @property
    def chosen_isolation(self) -> bool | None:
        """The isolation that the setting or an earlier deployment has chosen, if any."""
        rows = [host.services[self.project.service] for host in self.running]
        return choose_isolation(self.project, self.project_record, rows)

    @property
    def is_isolated(self) -> bool:
        if (choice := self.chosen_isolation) is not None:
            return choice
        return self.is_isolated_by_default

    @property
    def uses_private_network(self) -> bool:
        setting = self.project.private_network
        return self.is_isolated if setting is None else setting

    @property
    def data_host(self) -> Host:
        """The host that stores the files and databases and runs the backup job."""
        return next(
            (host for host in self.configured if host.id == self.project_record.data_host),
            self.configured[0],
        )

    def get_recorded_login(self, host: Host) -> str:
        """Return the login by which the hosts know a host. This user may log in differently."""
        member = self.project_record.hosts.get(host.id)
        return member.login if member else str(host.ssh.login)

    def log_in(self, logins: Sequence[Login]) -> list[Ssh]:
        """Log in to hosts over SSH and return the connections that succeeded.

        On a terminal, log in sequentially because ssh and sudo may prompt for input.
        """
        opened: list[Ssh] = []
        self.callback(map_concurrently, opened, Ssh.close)

        def try_log_in(login: Login) -> Ssh | None:
            ssh = Ssh(login)
            opened.append(ssh)
            try:
                ssh.become_root()
            except SteadError as error:
                self.unreachable[login] = error
                return None
            return ssh

        if is_interactive():
            connections = [try_log_in(login) for login in logins]
        else:
            connections = map_concurrently(logins, try_log_in)
        return [ssh for ssh in connections if ssh is not None]

    def start_agents(self, connections: Sequence[Ssh], *, leaving: bool = False) -> None:
        """Start an agent over each connection, then read the project record."""
        if not connections:
            return
        started: list[Host] = []
        self.callback(map_concurrently, started, Host.close)

        def try_start_agent(ssh: Ssh) -> Host | None:
            try:
                host = Host(ssh, self.snapshots)
                host.offer_signing(partial(sign_for_agent, self.project.service))
            except SteadError as error:
                # A plain SteadError means that the login worked, but the agent command failed.
                is_new = type(error) is SteadError and not is_set_up(ssh)
                not_set_up = NotFoundError(
                    ssh.login.label,
                    "is not set up",
                    next=self.project.format_command("up"),
                )
                self.unreachable[ssh.login] = not_set_up if is_new else error
                return None
            started.append(host)
            return host

        for host in filter(None, map_concurrently(connections, try_start_agent)):
            duplicate = next((other for other in self.connected if other.id == host.id), None)
            if duplicate is None:
                destination = self.leaving if leaving else self.configured
                destination.append(host)
            elif not leaving:
                next_step = (
                    "remove one of them from stead.toml; if they are clones of the same disk, "
                    "reinstall one"
                )
                raise ConflictError(
                    f"{duplicate.label} and {host.label}", "are the same host", next=next_step
                )
        self.read_record()

    def connect(self, *, is_quiet: bool = False) -> None:
        """Connect to the reachable hosts and, unless `is_quiet` is set, warn about the rest.

        Commands other than `up` use this method.
        """
        self.start_agents(self.log_in(self.project.hosts))
        map_concurrently(self.configured, self._read_or_drop)
        errors = [
            self.unreachable[login] for login in self.project.hosts if login in self.unreachable
        ]
        if not self.configured:
            raise errors[0]
        for error in [] if is_quiet else errors:
            warn(str(error))

    def _read_or_drop(self, host: Host) -> None:
        try:
            host.refresh_services()
        except UnavailableError as error:
            self.unreachable[host.ssh.login] = error
            self.without_supervisor.add(host.ssh.login)
            self.configured.remove(host)

    def read_snapshots(self, list_queries: Callable[[Host], Iterable[Query]]) -> None:
        """Complete the snapshots of the hosts that belong to the project."""
        members = [host for host in self.configured if host.id in self.project_record.hosts]
        map_concurrently(
            members,
            lambda host: host.read_snapshot(list_queries(host)),
        )

    def read_record(self) -> None:
        """Read the record from every host, and keep the newest copy."""
        request = ReadRecord(self.project.service)
        replies = map_concurrently(self.connected, lambda host: host.call(request))
        records = list(map(Record.from_wire, replies))
        self.is_in_fleet = any(IN_FLEET_KEY in reply for reply in replies)
        self._stored_records = dict(zip(self.connected, records, strict=True))
        self.project_record = newest = pick_newest_record(records)
        self.forked_hosts = [
            host.label
            for host, record in zip(self.connected, records, strict=True)
            if record.generation == newest.generation and is_fork(newest.states, record.states)
        ]

    def describe_fork(self) -> str:
        """Describe the hosts whose history has diverged, or return "" if there are none."""
        if not self.forked_hosts:
            return ""
        return (
            f"{', '.join(self.forked_hosts)} recorded changes while the other hosts were "
            "unreachable, and the other hosts' history replaces them; next: check "
            f"{self.project.format_command('releases')}, and repeat any missing change"
        )

    def lock(
        self, command_name: str, list_queries: Callable[[Host], Iterable[Query]] | None = None
    ) -> None:
        """Lock all hosts, waiting for other commands to finish, and then read their snapshots.

        Every command acquires the locks in the same order to avoid deadlocks.
        """
        lock_description = (
            f"`{self.project.format_command(command_name)}` of {self.project.name} by "
            f"{self.user_name}, since {clock.format_timestamp(clock.wall())}"
        )
        known_ids = {*self.project_record.hosts, *(host.id for host in self.connected)}
        for host in sorted(self.connected, key=lambda host: host.id):
            if command_name == "restore":
                host.offer_signing(partial(sign_for_agent, self.project.service, is_restore=True))
            host.call(Lock(lock_description), told=host.say)
        self.is_locked = True
        if list_queries is not None:
            self.read_snapshots(list_queries)
        self.read_record()
        if command_name not in COMMANDS_BESIDE_FLEET:
            self.refuse_if_in_fleet()
        if fork := self.describe_fork():
            warn(fork)
        for host_id in self.project_record.hosts.keys() - known_ids:
            raise ConflictError(
                self.project_record.hosts[host_id].login,
                "was added to the project in the meantime",
                next="run git pull, then run the command again",
            )

    def refuse_if_in_fleet(self, advice: str = "edit fleet.toml, and run stead apply") -> None:
        if self.is_in_fleet:
            raise ConflictError(
                self.project.service,
                "belongs to a fleet now, so only its fleet file can change it",
                next=advice,
                error_code=ErrorCode.IN_FLEET,
                service=self.project.service,
            )

    def require_all_connected(self, consequence: str) -> None:
        """Raise an error unless every host of the project is connected."""
        for login, error in self.unreachable.items():
            error.cause += f"; {consequence}"
            if login not in self.project.hosts:
                forget = f"{self.project.format_command('host remove')} --forget {login}"
                error.next = f"if this former host is permanently lost: {forget}; or {error.next}"
            raise error
        for host_id, member in self.project_record.hosts.items():
            if not member.departed and host_id not in {host.id for host in self.connected}:
                next_step = (
                    "git pull; or, to remove the host: "
                    f"{self.project.format_command('host remove')} {member.login}"
                )
                raise ConflictError(
                    member.login,
                    f"belongs to the project but is not listed in {PROJECT_FILE}; {consequence}",
                    next=next_step,
                )

    def update_record(self, **changes: Any) -> None:
        """Update the project record, and write it to the project's hosts unless all have it."""
        self.project_record = record = replace(self.project_record, **changes)
        members = [host for host in self.connected if host.id in record.hosts or not record.hosts]
        if all(self._stored_records.get(host) == record for host in members):
            return
        self.project_record = replace(record, revision=max(record.revision + 1, int(clock.wall())))
        map_concurrently(members, self.save_record)

    def save_record(self, host: Host) -> None:
        self._stored_records.pop(host, None)
        host.call(SaveRecord(service=self.project.service, value=to_plain(self.project_record)))
        self._stored_records[host] = self.project_record

    def choose_running_host(self) -> Host:
        """Return a host that has the application loaded, preferring the data host.

        Raise NotFoundError if there is none.
        """
        if not self.running and self.project_record.unfinished_restore:
            raise NotFoundError(
                self.project.service,
                "has an unfinished restore",
                next=self.project_record.unfinished_restore,
            )
        if not self.running:
            has_been_deployed = bool(self.project_record.options)
            raise NotFoundError(
                self.project.service,
                "is down" if has_been_deployed else "is not deployed",
                next=self.project.format_command("up"),
            )
        return self.data_host if self.data_host in self.running else self.running[0]

    def list_member_ids(self) -> list[str]:
        """Return the ring member IDs of all connected hosts."""
        return [host.member_id for host in self.connected]
