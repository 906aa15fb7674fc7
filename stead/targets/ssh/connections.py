"""Send supervisor requests to a fleet's hosts over SSH, which needs no operator token.

An *agent*, which the command starts as root on each host, forwards the requests to the host's
control socket. The *contact* is the host that receives those for the whole ring. A *former* host
has left the file, but may still be needed, for example to pass on a secret.

The hosts are those that the file lists as USER@HOST, or else the instances in `cloud`.

A command that changes hosts takes two mutexes on each host that it uses, always in this order:

1. The *fleet's mutex* keeps out other commands of the same owner, a fleet file or a project.
   It is taken before the command reads
   what it acts on, and is held until the command ends, also across an upgrade or a purge.
2. The host's own mutex also keeps out other owners and `stead sup uninstall`. It ends with the
   agent. In a ring with projects, an apply releases it while it builds or waits for its change.
"""

from __future__ import annotations

import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from itertools import pairwise
from typing import Any

from msgspec.structs import replace

from stead.clones import get_deployer_name
from stead.files.fleet_file import FleetFile
from stead.hosts.connection import Agent
from stead.hosts.host import HostConnection, is_set_up, map_concurrently
from stead.hosts.login import Login
from stead.hosts.operations import Forward, Lock, Unlock
from stead.hosts.protocol import LOCK_PATH, get_fleet_lock_path
from stead.hosts.signing import sign_forwarded
from stead.hosts.ssh import Ssh, is_interactive
from stead.plan.ring_state import RingState
from stead.targets.cloud import CloudHosts
from stead.targets.ssh.setup_rules import SURVEY_SCRIPT, HostSurvey
from steadlib.cli.console import say, warn
from steadlib.errors import ConflictError, FormatError, NotFoundError, SteadError, UnavailableError
from steadlib.listing import summarize_names
from steadlib.messages import to_plain
from steadlib.wire import decode_map, encode
from supervisor.base.control.client import (
    PartCallback,
    ProgressCallback,
    check_request_size,
    ignore,
)
from supervisor.fleet.core.declaration import DeclaredHost
from supervisor.fleet.core.declaration_validation import MEMBER_ID
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.messages import FleetState, GetFleet, build_format_error
from supervisor.fleet.planning_messages import InspectRing
from supervisor.model.messages.ring import ListMembers


class Connections(ExitStack):
    """The SSH connections of one command, which are opened on first use.

    A host is identified by its *entry* in [hosts], such as `root@web1`, or by its instance ID.
    `failures` holds the hosts that are given up.
    """

    def __init__(
        self, fleet: FleetFile, former_entries: Iterable[str] = (), cloud: CloudHosts | None = None
    ) -> None:
        super().__init__()
        if not fleet.name and fleet.owner == FLEET_FILE:  # A project joins its hosts' ring.
            raise FormatError(
                f"{fleet.source} [fleet]",
                "has no name, which hosts that are listed as USER@HOST need",
                next='name the ring, as in name = "shop"',
            )
        self.fleet = fleet  # A project replaces it, once its ring is known.
        self.ring_name = fleet.name
        self.command_title = ""  # What a project's command is called while others wait for it.
        self.logins = {entry: Login.parse(entry) for entry in fleet.ssh_hosts}
        self.failures: dict[str, SteadError] = {}
        self.contact = ""  # The host that receives the requests for the whole ring.
        self.skips_removed_hosts = False  # Whether `--on all` leaves them out.
        self._sessions: dict[str, Ssh] = {}
        self._agents: dict[str, HostConnection] = {}
        self._locks: dict[str, threading.RLock] = defaultdict(threading.RLock)
        self._names: dict[str, str] = {}
        self._names_lock = threading.Lock()
        # Only one login at a time may prompt on the terminal.
        self._prompt_lock = threading.Lock()
        self.former_logins: dict[str, Login] = {}  # The hosts that are no longer in the file.
        self.former_members: dict[str, str] = {}  # The entries of some of them, by member ID.
        self.add_former_hosts(former_entries)
        self.cloud = cloud
        if cloud is not None:
            self._use_instances(cloud)
        self.callback(map_concurrently, self._sessions.values(), Ssh.close)
        self.holds_fleet_mutex = False  # A caller that holds the fleet's mutex itself may set this.
        self._lock_holders: list[Agent] = []
        self._locked_entries: list[str] = []  # The hosts whose own mutexes the command has taken.
        self._are_hosts_released = False
        self.has_projects = fleet.owner != FLEET_FILE  # Only the ring knows it for a fleet file.
        self.callback(self.release_fleet_mutex)
        self.callback(map_concurrently, self._agents.values(), HostConnection.close)

    def _use_instances(self, cloud: CloudHosts) -> None:
        self.logins = {key: Login(item.user, key, "") for key, item in cloud.instances.items()}
        if not self.logins:
            self.close()
            raise UnavailableError(
                f"the fleet {self.fleet.name}",
                f"has no running instance in {cloud.place}",
                next="check the region; to start the fleet: stead apply fleet.toml",
            )

    def refresh_instances(self) -> None:
        assert self.cloud is not None
        self.cloud.refresh()
        self._use_instances(self.cloud)

    @property
    def entries(self) -> list[str]:
        return list(self.logins)

    def list_entries(self, roles: Collection[str]) -> list[str]:
        """Return the hosts that have any of the roles, without asking the ring."""
        if self.cloud is not None:
            return [key for key, item in self.cloud.instances.items() if item.role in roles]
        return [entry for entry in self.fleet.list_hosts(roles) if entry in self.logins]

    def identify_hosts(self, state: FleetState) -> Mapping[str, DeclaredHost]:
        """Return the roles and the member ID of each host, by its entry."""
        if self.cloud is None:
            return state.declaration.hosts
        roles = {host.member_id: tuple(host.roles) for host in state.hosts}
        rows = self.open_contact().send(ListMembers()).rows
        # A new instance can have the address of a former one, so living members come last.
        rows.sort(key=lambda row: row.health == "alive")
        member_ids = {row.address.rpartition(":")[0]: row.member for row in rows}
        return {
            key: DeclaredHost(roles.get(member_ids[item.address], ()), member_ids[item.address])
            for key, item in self.cloud.instances.items()
            if item.address in member_ids
        }

    @property
    def usable(self) -> list[str]:
        return [entry for entry in self.logins if entry not in self.failures]

    def add_former_hosts(self, entries: Iterable[str]) -> None:
        for entry in entries:
            self.former_logins[entry] = Login.parse(entry)

    def try_each(
        self,
        work: Callable[[str], object],
        entries: Iterable[str] | None = None,
        *,
        is_quiet: bool = False,
    ) -> None:
        """Work on all usable hosts at once, and give up each host on which the work fails."""

        def attempt(entry: str) -> None:
            try:
                work(entry)
            except SteadError as error:
                self.failures[entry] = error
                if not is_quiet:
                    warn(str(error))

        map_concurrently(self.usable if entries is None else entries, attempt)

    def log_in(self, entry: str) -> Ssh:
        with self._locks[entry]:
            if entry in self.failures:
                raise self.failures[entry]
            if entry not in self._sessions and self.cloud is not None:
                self._sessions[entry] = self.cloud.log_in(entry)
            elif entry not in self._sessions:
                self._sessions[entry] = Ssh(self.logins.get(entry) or self.former_logins[entry])
                with self._prompt_lock if is_interactive() else ExitStack():
                    self._sessions[entry].become_root()
            return self._sessions[entry]

    def open_agent(self, entry: str) -> HostConnection:
        with self._locks[entry]:
            ssh = self.log_in(entry)
            if entry not in self._agents:
                try:
                    self._agents[entry] = HostConnection(ssh)
                except SteadError:
                    if self.cloud is not None or is_set_up(ssh):
                        raise
                    raise NotFoundError(
                        entry, "is not set up", next="stead apply fleet.toml"
                    ) from None
                self._agents[entry].offer_signing(sign_forwarded)
            return self._agents[entry]

    def close_agent(self, entry: str) -> None:
        if agent := self._agents.pop(entry, None):
            agent.close()

    def open_member(self, entry: str) -> HostConnection:
        """Return a host's agent, after checking that its supervisor is in the fleet's ring."""
        host = self.open_agent(entry)
        if host.member_id:  # An earlier call has identified the host.
            return host
        try:
            status = host.refresh_ring_status()
        except UnavailableError as error:
            error.next = "to start the host's supervisor: stead apply fleet.toml"
            raise
        self.ring_name = self.fleet.name or self.ring_name or status.ring or ""
        if status.ring != self.ring_name:
            host.member_id = ""
            raise ConflictError(
                entry, f"is not in the ring {self.ring_name}", next=f"correct {self.fleet.source}"
            )
        self._record_name(entry, status.name)
        return host

    def open_contact(self) -> HostConnection:
        return self.open_member(self.contact)

    def survey(self, entry: str) -> HostSurvey:
        """Inspect a host, which need not have Stead."""
        survey = HostSurvey.parse(self.log_in(entry).run(SURVEY_SCRIPT))
        if entry not in self._names:
            self._record_name(entry, survey.hostname)
        return survey

    def _record_name(self, entry: str, name: str) -> None:
        """Show the hosts under their names in the ring, or under their logins if those collide."""
        with self._names_lock:
            self._names[entry] = name
            counts = Counter(self._names.values())
            for other, other_name in self._names.items():
                ssh, is_unique = self._sessions[other], other_name and counts[other_name] == 1
                ssh.shown_name = other_name if is_unique else ssh.login.label

    def introduce(self, entry: str) -> str:
        """Return a host's name with its entry, for a plan in which the user must recognize both."""
        name = self._sessions[entry].shown_name
        return name if name == entry.rpartition("@")[2] else f"{name} ({entry})"

    def read_state(self, entry: str) -> RingState:
        """Return the state of the ring, as one host sees it."""
        host = self.open_member(entry)
        roles = tuple(self.fleet.aws_roles) if self.cloud else ()
        facts = host.send(InspectRing(owner=self.fleet.owner, roles=roles))
        return RingState.build(facts, self.read_fleet(entry))

    def read_fleet(self, entry: str) -> FleetState:
        """Return the declaration of the file's owner with the reports, as one host has them."""
        state = self.open_member(entry).send(GetFleet(owner=self.fleet.owner))
        if state.declaration.owner != self.fleet.owner:  # That host knows only the fleet file.
            raise build_format_error(self.open_member(entry).shown_name)
        return state

    def acquire_fleet_mutex(self, entries: Collection[str], command: str) -> None:
        """Take the fleet's mutex on those of the hosts that can run an agent, unless it is held.

        A separate agent holds it on each host, because the ordinary one is closed for an upgrade.
        """
        if self.holds_fleet_mutex:
            return

        def start_holder(entry: str) -> None:
            with suppress(SteadError):  # The work that needs this host reports its problem.
                self._lock_holders.append(Agent(self.log_in(entry)))

        self.try_each(self.log_in, entries, is_quiet=True)
        map_concurrently(entries, start_holder)
        # Two entries can name the same host, whose mutex must not wait for itself.
        holders = {holder.id: holder for holder in self._lock_holders}
        request = Lock(self._describe_holder(command), get_fleet_lock_path(self.fleet.owner))
        for _, holder in sorted(holders.items()):
            holder.call(request, told=holder.say)
        self.holds_fleet_mutex = bool(holders)

    def release_fleet_mutex(self) -> None:
        """Release the fleet's mutex, if these connections have taken it."""
        if self._lock_holders:
            map_concurrently(self._lock_holders, Agent.close)
            self._lock_holders, self.holds_fleet_mutex = [], False

    def _describe_holder(self, command: str) -> str:
        title = self.command_title or f"`stead {command}`"
        return f"{title} by {get_deployer_name(self.fleet.directory)}"

    def acquire_both_mutexes(self, entries: Collection[str], command: str) -> None:
        """Take the fleet's mutex and then the hosts' own."""
        self.acquire_fleet_mutex(entries, command)
        self._lock_hosts(entries, command)

    def lock_hosts_later(self, entries: Collection[str]) -> None:
        """Leave these hosts' own mutexes to `lock_hosts_again`, which follows any build."""
        self._locked_entries, self._are_hosts_released = list(entries), True

    def release_hosts(self) -> None:
        """Let other owners change the hosts meanwhile. The fleet's mutex stays.

        A ring without projects keeps its hosts locked, because only that stops a 0.5.0 command.
        """

        def release(entry: str) -> None:
            with suppress(SteadError):  # A lost agent holds nothing, and an older one keeps it.
                host = self.open_agent(entry)
                host.call(Unlock())
                host.locked_paths.discard(LOCK_PATH)

        if self.has_projects and not self._are_hosts_released:
            map_concurrently(self._locked_entries, release)
            self._are_hosts_released = True

    def lock_hosts_again(self) -> bool:
        """Undo `release_hosts`, and return whether another owner may have changed the ring.

        A host that has been lost meanwhile is given up, as in any other step.
        """
        if not self._are_hosts_released:
            return False
        self._are_hosts_released = False
        entries = [entry for entry in self._locked_entries if entry not in self.failures]
        self.try_each(self.open_agent, entries)
        reachable = (entry for entry in entries if entry not in self.failures)
        for entry in sorted(reachable, key=lambda entry: self.open_agent(entry).id):
            self.try_each(lambda key: self._lock_host(self.open_agent(key), "apply"), [entry])
        return True

    def _lock_hosts(self, entries: Collection[str], command: str) -> None:
        self._locked_entries, self._are_hosts_released = list(entries), False
        hosts = sorted(map_concurrently(entries, self.open_agent), key=lambda host: host.id)
        for first, second in pairwise(hosts):
            if first.id == second.id:
                raise ConflictError(
                    f"{first.ssh.login} and {second.ssh.login}",
                    "are the same host",
                    next="list it once; if they are clones of the same disk, reinstall one",
                )
        for host in hosts:
            self._lock_host(host, command)

    def _lock_host(self, host: HostConnection, command: str) -> None:
        if LOCK_PATH not in host.locked_paths:
            host.call(Lock(self._describe_holder(command)), told=host.say)
            host.locked_paths.add(LOCK_PATH)

    def choose_contact(self, entries: Iterable[str], *, is_quiet: bool = False) -> None:
        """Make the first host that responds the contact, or raise the last host's error."""
        *others, last = entries
        for entry in others:
            self.try_each(self.open_member, [entry], is_quiet=is_quiet)
            if entry not in self.failures:
                self.contact = entry
                return
        self.open_member(last)
        self.contact = last

    def find_entry(self, target: str) -> str:
        """Return the entry of the host with this login, hostname, member name or member ID.

        An empty target, or the name of the fleet file, stands for any host and yields the contact.
        """
        for entry, login in self.logins.items():
            agent = self._agents.get(entry)
            if target and target in (entry, login.label, agent and agent.member_id):
                return entry
        if target in self.former_members:
            return self.former_members[target]
        if not self.contact:
            self.choose_contact(self.usable or self.logins)
        if target in ("", self.fleet.source):
            return self.contact
        # Only the ring knows the names and IDs of the members to which no agent is connected.
        state = self.read_fleet(self.contact)
        named = (host for host in state.hosts if target in (host.name, host.target))
        member_ids = {target, *(host.member_id for host in named)}
        entries = [
            entry
            for entry, host in self.identify_hosts(state).items()
            if entry in self.logins and host.member_id in member_ids
        ]
        if unlisted := [host for host in state.hosts if host.member_id == target and not entries]:
            raise NotFoundError(
                f"host {unlisted[0].name}",
                f"is in the ring, but {self.fleet.source} has no SSH login for it",
                next=f"list it, or remove it from the ring: stead ring depart {unlisted[0].target}",
            )
        if len(entries) != 1:
            raise NotFoundError(
                f"host {target}",
                f"does not name one of the hosts of {self.fleet.source}",
                next=f"choose one of {', '.join(login.label for login in self.logins.values())}",
            )
        return entries[0]

    def list_removed_hosts(self, contact: HostConnection) -> set[str]:
        """Return the IDs of the members that are not listed and have no role, and print them."""
        removed = {}
        with suppress(SteadError):  # The steps that need the host report its failure.
            state = contact.send(GetFleet(owner=self.fleet.owner))
            listed = {host.member_id for host in state.declaration.hosts.values()}
            listed |= {agent.member_id for agent in self._agents.values()}
            removed = {
                host.member_id: host.name
                for host in state.hosts
                if state.revision and not host.roles and host.member_id not in listed
            }
        if names := summarize_names(sorted(removed.values())):
            say(f"skipping the ring members that are not in {self.fleet.source}: {names}")
        return set(removed)

    def relay(
        self,
        target: str,
        request: Mapping[str, object],
        say: ProgressCallback,
        on_part: PartCallback,
    ) -> Any:
        """Send a request to the control socket of the host `target`, and return the reply.

        `say` receives the progress messages, and `on_part` the parts of a streamed reply.
        """
        fields = dict(request)
        check_request_size(encode(fields))
        operation = Forward(str(fields.pop("command")), fields, with_parts=on_part is not ignore)
        decode = partial(decode_map, subject="reply")
        host = self.open_member(self.find_entry(target))
        # A reinstalled host has the same login, but is a new member.
        if MEMBER_ID.fullmatch(target) and target != host.member_id:
            cause = f"is no longer the member {target}"
            raise ConflictError(
                host.shown_name, cause, next="wait a minute, and apply the file again"
            )
        is_for_ring = target in ("", self.fleet.source)
        lists_members = is_for_ring and request["command"] == ListMembers.command_name()
        try:
            # `--on all` finds its hosts with this request, so the removed ones are filtered here.
            if lists_members and self.skips_removed_hosts:
                removed, listing = self.list_removed_hosts(host), host.send(ListMembers())
                rows = [row for row in listing.rows if row.member not in removed]
                return to_plain(replace(listing, rows=rows))
            return host.call(operation, told=say, sink=lambda chunk: on_part(decode(chunk)["part"]))
        except SteadError as error:
            if is_for_ring:  # The error concerns the ring, not the contact.
                error.thing = error.thing.removeprefix(f"{host.shown_name}: ")
            # The suggested command is relayed too, so it needs no `ssh HOST sudo` before it.
            error.next = error.next.removeprefix(host.ssh.login.sudo_prefix)
            raise
