"""Install Stead and its programs on a fleet's hosts, join them into one ring, and start the depot.

Every step can be repeated, and nothing is stored on the operator's machine. A host on which a step
fails is left out of the later steps.

A *survey* is what a script has found on a host, which is named by its *entry* in [hosts]. A host is
*usable* until a step fails on it. The *contact* receives the requests for the whole ring.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from stead.files.fleet_file import FleetFile
from stead.hosts import install, operations, ring, running_jobs
from stead.hosts.bundles import upload
from stead.hosts.bundles.sources import Sources
from stead.hosts.confirmation import confirm_plan
from stead.hosts.fleet_operations import DepotAddress, StartDepot
from stead.hosts.host import HostConnection
from stead.hosts.preflight import check_host_requirements
from stead.hosts.ring import wait_for_replication
from stead.hosts.ring_addresses import AddressSettings, assign_addresses, get_ip
from stead.hosts.ring_settings import list_operator_changes
from stead.plan.lines import PlanLine
from stead.targets.ssh import earlier_hosts, setup_rules
from stead.targets.ssh.bundled_programs import HostPrograms
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.depot_host import choose_depot_host, is_depot_alive, list_anonymous_hosts
from stead.targets.ssh.setup_rules import PROBED_RELEASE, HostSurvey
from stead.targets.ssh.teardown import ERASE_RING_KEYS_SCRIPT, select_jobs
from steadlib.errors import ConflictError, DeniedError, SteadError, UnavailableError
from steadlib.limits import JOB_WAIT_S
from steadlib.listing import summarize_names
from steadlib.polling import poll_until
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.depot_access import find_declared_depot_host
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.messages import FleetState, GetFleet
from supervisor.fleet.planning_messages import CheckDepot
from supervisor.model.messages.lock import GetLock, PinOperators
from supervisor.model.messages.ring import JoinRing


class Setup:
    """The SSH hosts during one `stead apply`. Only `run` changes them."""

    def __init__(self, connections: Connections, *, assume_yes: bool) -> None:
        self.connections = connections
        self.depot_host = ""
        self.depot: DepotAddress | None = None
        self.surveys: dict[str, HostSurvey] = {}
        self._assume_yes = assume_yes
        self.sources = Sources(connections)
        self.programs = HostPrograms(connections, self.surveys, self.sources)

    @property
    def fleet(self) -> FleetFile:
        return self.connections.fleet

    @property
    def is_new_ring(self) -> bool:
        """Whether no host has the ring key, which every member of a ring has."""
        return not any(survey.ring_keys for survey in self.surveys.values())

    def survey_host(self, entry: str) -> None:
        self.surveys[entry] = self.connections.survey(entry)

    def survey(self) -> None:
        """Inspect the hosts, and raise an error if the file must not be applied to them."""
        self.connections.try_each(self.survey_host)
        is_project = self.fleet.owner != FLEET_FILE
        # A fleet file can give the proxy other ports, or replace the service that has them.
        needs_web_ports = is_project and bool(self.fleet.domains)
        for entry, survey in self.surveys.items():
            login = self.connections.logins[entry]
            check_host_requirements(login, survey.system, runs_services=True, web=needs_web_ports)
        setup_rules.check_versions(self.surveys)
        setup_rules.check_membership(self.fleet.name, self.surveys, admits_standalone=is_project)
        setup_rules.check_removed_hosts(self.fleet.name, self.surveys)
        setup_rules.check_replaced_keys(self.surveys)
        if not self._list_key_holders():
            self._refuse_second_ring(list(self.fleet.hosts))

    def plan_replacement(self) -> list[PlanLine]:
        """Return the step that confirms a new ring, if the fleet has had another one."""
        earlier, surveys = earlier_hosts.list_earlier_hosts(self.fleet), {}
        if self.fleet.owner != FLEET_FILE:  # Its command line can replace the hosts of the file.
            earlier = list(dict.fromkeys([*earlier, *self.connections.former_logins]))
        unlisted = [entry for entry in earlier if entry not in self.fleet.hosts]
        unused: set[str] = set()
        with Connections(self.fleet, former_entries=unlisted) as connections:

            def survey_host(entry: str) -> None:
                def read_fleet() -> FleetState:
                    return connections.read_fleet(entry)

                surveys[entry] = connections.survey(entry)
                if earlier_hosts.is_unused(self.fleet.name, surveys[entry], read_fleet):
                    unused.add(entry)

            connections.try_each(survey_host, unlisted, is_quiet=True)
        return earlier_hosts.plan_replacement(self.fleet, earlier, surveys, unused)

    def place_depot(self, fleet_state: FleetState | None) -> None:
        """Choose the depot's host. Until the depot is started, it has its declared address."""
        declaration = fleet_state.declaration if fleet_state else Declaration()
        usable = self.connections.usable
        # An interrupted first apply may have started a depot that no revision records.
        started = [entry for entry in usable if self.surveys[entry].has_own_depot]
        is_new = self.is_new_ring or (bool(started) and not declaration.hosts)
        candidates = list(dict.fromkeys([*started, *usable]))
        previous = find_declared_depot_host(declaration)
        if previous in self.fleet.hosts and is_depot_alive(fleet_state):
            candidates.append(previous)  # One failed login must not move the depot.
        self.depot_host = choose_depot_host(self.fleet, declaration, candidates, is_new=is_new)
        self.depot = None
        if self.depot_host in usable:
            setup_rules.check_depot_host(self.depot_host, self.surveys[self.depot_host])
        if self.depot_host and self.depot_host == find_declared_depot_host(declaration):
            self.depot = DepotAddress(declaration.depot_url, declaration.depot_authority)
        # A host that is leaving the file may have the only copy of a package.
        self.connections.add_former_hosts(
            key for key in declaration.hosts if "@" in key and key not in self.fleet.hosts
        )

    def describe(self) -> dict[str, list[str]]:
        """Return what must be done on each surveyed host that needs anything."""
        sources, work = self.sources, {}
        for entry in filter(self.surveys.__contains__, self.connections.usable):
            survey = self.surveys[entry]
            release, _ = install.choose_release(survey.system, sources, survey.system.stead_release)
            work[entry] = setup_rules.describe_setup(
                self.fleet.name, survey, release, is_depot=entry == self.depot_host
            )
            work[entry] += self.programs.describe(entry, release)
        return {entry: parts for entry, parts in work.items() if parts}

    def list_members(self) -> list[str]:
        """Return the usable hosts whose supervisors already ran at the last survey."""
        return [
            entry
            for entry in self._list_key_holders()
            if self.surveys[entry].runs_supervisor and self.surveys[entry].system.stead_release
        ]

    def run(self) -> None:
        """Install Stead, start and join the supervisors, and start the depot."""
        connections = self.connections
        restarts = [
            f"{connections.introduce(entry)}: restart {', '.join(services)} to join the ring"
            for entry in self._list_standalone()
            if (services := self.surveys[entry].system.services)
        ]
        confirm_plan(restarts, yes=self._assume_yes)
        self._install()
        self.programs.install()  # Waiting for the compiler must not keep projects out.
        connections.acquire_both_mutexes(connections.usable, "apply")
        self.survey()  # Another operator may have created the ring meanwhile.
        self._prepare_restarts()
        self._share_ring_key()
        connections.try_each(lambda entry: ring.start_supervisor(connections.open_agent(entry)))
        self._pin_operators()
        self.choose_contact(connections.usable)
        members = list(map(connections.open_member, self._require_usable()))
        with assign_addresses(members, self._read_address_settings()):
            connections.try_each(lambda entry: self._join(entry, members))
        if self.depot_host in connections.usable:
            self._refuse_older_hosts()
            connections.try_each(self._start_depot, [self.depot_host])
        # Whether the fleet is isolated by default is stored in the ring. If all supervisors were
        # stopped, that is known only now, and the hosts may need further programs.
        self.programs.choose(connections.read_state(connections.contact))
        if self.programs.install():
            connections.try_each(self.survey_host)
        self.programs.upgrade_services()

    def choose_contact(self, entries: list[str]) -> None:
        """Choose the member with the newest declaration, or else the one with the most peers."""
        ranks: dict[str, tuple[int, int]] = {}

        def rank(entry: str) -> None:
            state = self.connections.open_member(entry).send(GetFleet(owner=self.fleet.owner))
            ranks[entry] = state.revision, sum(host.is_reachable for host in state.hosts)

        self.connections.try_each(rank, entries)
        if not any(revision for revision, _ in ranks.values()):
            self._refuse_second_ring(self.fleet.ssh_hosts)
        ranked = [entry for entry in entries if entry in ranks]
        self.connections.contact = max(ranked, key=ranks.__getitem__, default="")

    def _read_address_settings(self) -> AddressSettings:
        fleet, connections = self.fleet, self.connections
        settings = AddressSettings(
            file=fleet.source, assume_yes=self._assume_yes, stated=fleet.addresses
        )
        if fleet.owner == FLEET_FILE:
            return settings
        declaration = connections.open_contact().send(GetFleet(owner=fleet.owner)).declaration
        keeps_tunnel = declaration.protection.private_network and fleet.private_network is not False
        return replace(settings, deployed=declaration.stated_addresses, is_encrypted=keeps_tunnel)

    def _require_usable(self) -> list[str]:
        if not self.connections.usable:
            raise self.connections.failures[self.fleet.ssh_hosts[0]]
        return self.connections.usable

    def _list_key_holders(self) -> list[str]:
        """Return the usable hosts that have the ring key, and so belong to the ring."""
        outdated = setup_rules.list_hosts_with_replaced_keys(self.surveys)
        usable = [entry for entry in self.connections.usable if entry not in outdated]
        return [entry for entry in usable if self.surveys[entry].ring_keys]

    def _refuse_second_ring(self, entries: list[str]) -> None:
        """Raise an error if one of these hosts cannot be asked, and may have the ring's state.

        The caller has found no state on the others, and would begin a second ring without it.
        """
        known_new = {entry for entry, survey in self.surveys.items() if not survey.ring_keys}
        unknown = set(entries) - known_new - set(self._require_usable())
        setup_rules.refuse_second_ring(self.fleet.name, sorted(unknown))

    def _install(self) -> None:
        log_in = self.connections.log_in
        surveys = {log_in(entry): self.surveys[entry].system for entry in self.connections.usable}
        programs = self.programs.prepare()
        archives = install.plan_installs(surveys, self.sources, programs, yes=self._assume_yes)
        for archive in set(archives.values()):
            archive.verify()

        def prepare(entry: str) -> None:
            if archive := archives.get(log_in(entry)):
                upload.send(log_in(entry), archive)
            self.connections.open_agent(entry)

        self.connections.try_each(prepare)

    def _list_standalone(self) -> list[str]:
        return [entry for entry in self.connections.usable if self.surveys[entry].is_standalone]

    def _prepare_restarts(self) -> None:
        """Have the standalone supervisors restarted, because they read a key only at startup."""
        entries = self._list_standalone()
        running_jobs.finish(select_jobs(self.connections, entries, JOB_WAIT_S))
        for entry in entries:
            self.connections.open_agent(entry).call(operations.MarkRestart())

    def _share_ring_key(self) -> None:
        """Copy the ring key to the hosts that lack it. The first host of a new ring creates it."""
        open_agent, holders = self.connections.open_agent, self._list_key_holders()
        new_hosts = [entry for entry in self.connections.usable if entry not in holders]
        if not new_hosts:
            return
        if holders:
            # Key names end with their revision, so this host has the newest key.
            source = max(holders, key=lambda entry: max(self.surveys[entry].ring_keys))
        else:
            source = new_hosts.pop(0)
            open_agent(source).call(operations.GenerateRingKey(self.fleet.name))
        key = open_agent(source).call(operations.ExportRingKey(self.fleet.name))

        def import_key(entry: str) -> None:
            if self.surveys[entry].ring_keys:  # The ring has replaced them.
                self.connections.log_in(entry).run(ERASE_RING_KEYS_SCRIPT)
            open_agent(entry).call(operations.ImportKey(key))

        self.connections.try_each(import_key, new_hosts)

    def _pin_operators(self) -> None:
        """Lock a project's new hosts before they join, so that no member can choose their lock."""
        wanted, holders = self.fleet.operators, self._list_key_holders()
        new_hosts = [entry for entry in self.connections.usable if entry not in holders]
        if self.fleet.owner == FLEET_FILE or wanted is None or not (holders and new_hosts):
            return
        open_member = self.connections.open_member
        status = open_member(holders[0]).send(GetLock())
        if not status.locked or list_operator_changes(status, wanted):
            return
        pin = replace(wanted, generation=max(0, status.generation - 1))  # This excludes old lists.
        self.connections.try_each(lambda key: open_member(key).send(PinOperators(pin)), new_hosts)

    def _join(self, entry: str, members: Sequence[HostConnection]) -> None:
        host = self.connections.open_member(entry)
        contact = self.connections.open_contact()
        if host is contact or not ring.find_unseen_hosts(contact, [contact, host]):
            return
        host.say("joining the ring")
        peers = [other.ring_address for other in members if other is not host]
        with suppress(UnavailableError):  # The error below is more helpful.
            host.send(JoinRing(addresses=peers))
        for _ in poll_until(time.monotonic() + ring.JOIN_TIMEOUT_S, 0.2):
            host.refresh_ring_status()
            if not ring.find_unseen_hosts(contact, [contact, host]):
                wait_for_replication(contact, [host])
                return
        raise UnavailableError(
            host.shown_name,
            f"cannot reach {contact.shown_name} at {contact.ring_address}",
            next=f"allow TCP and UDP port {ring.RING_PORT} between the hosts, and apply again",
        )

    def _start_depot(self, entry: str) -> None:
        host = self.connections.open_member(entry)
        request = StartDepot(get_ip(host), self.fleet.origin_keys)
        self.depot = depot = host.call(request, told=host.say)
        self.connections.try_each(partial(self._await_depot_token, depot))

    def _refuse_older_hosts(self) -> None:
        """Raise an error if the depot cannot become private, because of a host's version."""
        connections, depot_survey = self.connections, self.surveys[self.depot_host]
        depot_host = connections.open_member(self.depot_host)
        older_hosts = []
        if not depot_survey.supports_private_depot:
            older_hosts = [depot_host.shown_name]
        elif not depot_survey.has_private_depot:
            upgraded_ids = {
                connections.open_member(entry).member_id
                for entry in connections.usable
                if self.surveys[entry].supports_private_depot
            }
            state = depot_host.send(GetFleet())
            older_hosts = list_anonymous_hosts(self.fleet, state, upgraded_ids)
        if older_hosts:
            raise ConflictError(
                summarize_names(older_hosts),
                "must have Stead 0.6 or later, because the depot admits only hosts with a token; "
                "nothing was published",
                next="upgrade Stead there, or remove the host's line, and apply the file again",
            )

    def _await_depot_token(self, depot: DepotAddress, entry: str) -> None:
        """Wait until the depot admits a host. Any other problem shows when it needs a package."""
        if not self.surveys[entry].supports_private_depot:
            return
        host = self.connections.open_member(entry)
        request = CheckDepot(url=depot.url, authority=depot.authority, releases=[PROBED_RELEASE])
        for _ in poll_until(time.monotonic() + ring.GOSSIP_TIMEOUT_S, 0.2):
            try:
                host.send(request)
            except DeniedError:
                continue
            except SteadError:
                pass
            return
