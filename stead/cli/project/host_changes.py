"""Accompany a project's deployment with what its new and leaving hosts need.

The hosts are checked before the setup, so that a refusal leaves a new host untouched. If the ring
cannot be asked yet, or has changed since, they are checked after it.

An *entry* names a host, as in `root@web1`. The *earlier* hosts are those that stead.toml has had.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from msgspec.structs import replace

from stead.apply.line_format import split_table
from stead.apply.options import ApplyOptions
from stead.apply.outdated_checkout import Clone
from stead.apply.ring import Ring
from stead.cli.project import host_reset, last_deployment
from stead.cli.project.checkout_checks import refuse_removed_hosts
from stead.cli.project.connecting import find_ring_name
from stead.cli.project.data_checks import refuse_reverted_data, refuse_split_data
from stead.cli.project.failed_recovery import is_recovery_on_trial, undoing_failure
from stead.cli.project.hints import advise_for_project
from stead.cli.project.host_departure import Departure, HostOptions, plan_departure
from stead.cli.project.unstopped_hosts import describe_return, look_for_hosts, stop_unconverted
from stead.cli.project.webhook import share_webhook
from stead.files.fleet_file import FleetFile
from stead.files.project_directory import ProjectDirectory
from stead.files.project_translation import Circumstances, translate
from stead.hosts import running_jobs
from stead.hosts.confirmation import confirm_plan
from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.login import Login
from stead.plan.fleet_plan import FleetPlan
from stead.plan.plan_steps import ChangeOperators
from stead.plan.ring_state import RingState
from stead.plan.secrets import lost_readers
from stead.project_location import PROJECT_FILE
from stead.targets.ssh import teardown
from stead.targets.ssh.apply import open_target
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.earlier_hosts import list_earlier_hosts, list_known_hosts
from stead.targets.ssh.setup import Setup
from steadlib.cli.console import say
from steadlib.errors import ConflictError, NotFoundError, SteadError, UnavailableError
from steadlib.listing import summarize_names
from supervisor.fleet.core.declaration import Declaration, DeclaredHost
from supervisor.fleet.data.messages import AcceptData
from supervisor.model.backups.source_paths import is_on_hosts
lazy from stead.cli.fleet.backup import choose_host


class HostChange:
    """The hosts of one deployment. `departure` is None unless any of them leaves."""

    def __init__(
        self,
        checkout: ProjectDirectory,
        connections: Connections,
        options: HostOptions,
        *,
        yes: bool,
        force: bool,
    ) -> None:
        self._checkout, self._project = checkout, checkout.project
        self._connections, self._options = connections, options
        self._yes, self._force = yes, force
        self._reviewed_hosts: dict[str, DeclaredHost] | None = None
        self._silent_entries: list[str] = []  # The hosts that were lost earlier, and still are.
        self._abandoned_entries: list[str] = []  # The lost hosts that a new ring replaces.
        self._last = last_deployment.read(checkout)
        self.departure: Departure | None = None

    @property
    def lost_data(self) -> tuple[str, ...]:
        """The services whose only data is on a lost host."""
        return self.departure.lost_data if self.departure else ()

    def prepare(self, options: ApplyOptions) -> None:
        """Find the project's ring, and check a change of its hosts. Call this before the setup."""
        connections = self._connections
        connections.try_each(connections.log_in, is_quiet=True)
        self._reset_returning_hosts()
        ring_name = find_ring_name(connections)
        contact, declaration = self._find_declaration(connections.usable)
        self._refuse_unreachable(declaration)
        if not contact:
            earlier = self._list_earlier_hosts()
            contact, declaration = self._find_declaration(earlier)
            if not contact and self._options.is_restore:
                self._abandoned_entries = self._list_abandoned(earlier)
                connections.enter_context(undoing_failure(self._checkout, connections))
        elif self._options.is_restore and is_recovery_on_trial(connections, contact):
            connections.enter_context(undoing_failure(self._checkout, connections, is_resumed=True))
        # An interrupted command may have left a host in the ring that only the saved file names.
        previous = {login.to_entry() for login in self._checkout.previous_hosts}
        connections.add_former_hosts(sorted(previous.difference(connections.entries)))
        advise_for_project(self._project, [*declaration.hosts, *connections.former_logins])
        connections.fleet = replace(connections.fleet, name=connections.ring_name or ring_name)
        if not contact:
            if self._options.keeps_releases and not self._has_stopped_member():
                self._require_running(declaration)
            return
        if not self._force:
            is_named = self._options.is_restore or "hosts" in self._checkout.changed_keys
            named = self._project.hosts if is_named and not self._options.keeps_releases else ()
            refuse_removed_hosts(self._checkout, declaration, (*named, *self._options.added))
        if declaration.hosts.keys() != set(connections.entries) or self._options.removed:
            connections.contact = contact
            self.review(connections.read_state(contact))
            connections.contact = ""
        if contact not in connections.entries:
            self._join_ring_of(contact, options)

    def review(self, state: RingState) -> None:
        """Refuse what would split or lose data, and have a removal confirmed."""
        project, connections = self._project, self._connections
        if self._options.keeps_releases:
            self._require_running(state.fleet.declaration)
        if self._reviewed_hosts == state.fleet.declaration.hosts:
            return
        self._reviewed_hosts = state.fleet.declaration.hosts
        if not self._options.may_leave_data:
            refuse_reverted_data(project, connections, state)
        unstopped = set(state.fleet.declaration.unstopped_hosts)
        if self._last.is_missed_by(state.fleet):
            self._confirm_outdated_hosts(state)
            unstopped.update(set(self._last.hosts) - state.fleet.declaration.hosts.keys())
        sighting = look_for_hosts(connections, state, self._select_unstopped(unstopped))
        self._silent_entries = sighting.silent
        if sighting.unconverted:
            lines = [describe_return(project, entry) for entry in sighting.unconverted]
            confirm_plan(lines, yes=self._yes)
            stop_unconverted(project, connections, sighting.unconverted)
        self.departure = plan_departure(
            project, connections, state, self._options, sighting.returned
        )
        refuse_split_data(project, connections, state)
        if self.departure is None:
            return
        self._refuse_outdated_file(self.departure)
        jobs = self._select_jobs(self._list_draining(), state)
        confirm_plan(self.departure.plan, yes=self._yes, notes=running_jobs.plan(jobs))

    def accept_outdated_data(self, ring: Ring, state: RingState) -> None:
        """Make the hosts' data the newest, if --leave-data has given up that of other hosts."""
        if self._options.is_restore:
            return
        for name, number in self._last.list_missed_generations(state.fleet).items():
            request = AcceptData(service=name, newer_generation=number)
            say(f"the data of {name} has {ring.send_to(choose_host(state, name), request)}")

    def end_jobs(self, plan: FleetPlan) -> None:
        """Wait for the jobs that would lose their host or a server, or interrupt them."""
        declaration = plan.state.fleet.declaration
        entries = self._list_draining()
        servers = declaration.services.keys() - {self._project.service}
        if any(line.subject.partition(".")[0] in servers for line in plan.list_lines()):
            entries += self._connections.usable
        teardown.end_jobs(self._select_jobs(entries, plan.state))

    def add_unstopped_hosts(self, fleet: FleetFile) -> FleetFile:
        """Return the file with the lost hosts that later commands must try to stop."""
        lost = self.departure.list_unstopped() if self.departure else []
        entries = self._select_unstopped({*self._silent_entries, *self._abandoned_entries, *lost})
        for login in map(Login.parse, entries):
            say(
                f"{login.label} is unreachable. If it comes back online, run "
                f"{self._project.format_command('up')} to stop it; if it is permanently lost: "
                f"{self._project.format_command('host remove')} --forget {login}"
            )
        return replace(fleet, unstopped_hosts=tuple(sorted(entries)))

    def _select_unstopped(self, entries: Iterable[str]) -> list[str]:
        """Leave out the hosts that the file lists again, or that are named with --forget."""
        listed, options = {login.label for login in self._project.hosts}, self._options
        return [
            entry
            for entry in entries
            if Login.parse(entry).label not in listed
            and not (options.forgets and options.names(entry))
        ]

    def _list_draining(self) -> list[str]:
        """Return the leaving hosts whose jobs count. Those of a returned one use outdated data."""
        if self.departure is None:
            return []
        return [key for key in self.departure.reachable if key not in self.departure.returned]

    def choose_rotations(self, state: RingState, fleet: FleetFile) -> tuple[str, ...]:
        """Return the generated secrets that the deployment replaces, because a host is lost."""
        lost_ids = self.departure.lost if self.departure else ()
        return lost_readers.choose_rotations(state, lost_ids, fleet.services)

    def finish(self, earlier: RingState) -> None:
        """Complete the change after the deployment, which has begun with the `earlier` state."""
        try:
            share_webhook(self._connections, earlier)
        finally:
            if self.departure is not None:
                self._connections.release_hosts()  # Hosts are locked together, in their order.
                self.departure.finish(self._connections)

    def finish_after_failure(self, error: SteadError) -> None:
        """Remove the hosts that a failed deployment has given up, or add to its `error`."""
        if self.departure is None:
            return
        try:
            self._connections.release_hosts()
            self.departure.finish_after_failure(self._connections)
        except SteadError as failure:
            error.cause += f"\nthe leaving hosts may still have the ring key: {failure}"

    def _confirm_outdated_hosts(self, state: RingState) -> None:
        """Refuse hosts that have missed a restore, unless the user chooses them on purpose."""
        project, options = self._project, self._options
        hosts = summarize_names([Login.parse(key).label for key in state.fleet.declaration.hosts])
        if options.names_data if options.is_restore else options.may_leave_data:
            line = f"continue on {hosts}, and give up the newer data of {project.service} elsewhere"
            confirm_plan([line], yes=self._yes)
            return
        choice = f"to continue with that data: {project.format_command('up')} --leave-data"
        if options.is_restore:
            choice = "to restore there, pass the ID of a backup or --from DIR"
        raise ConflictError(
            project.service,
            f"has been restored on other hosts, so its data on {hosts} is outdated",
            next=f"correct the hosts in {PROJECT_FILE}, as with git pull; or, {choice}",
        )

    def _reset_returning_hosts(self) -> None:
        """Take the hosts that the command line brings back out of their former ring."""
        project, connections = self._project, self._connections
        previous = {login.label for login in self._checkout.previous_hosts}
        added = [key for key in connections.usable if Login.parse(key).label not in previous]
        surveys = dict(zip(added, map_concurrently(added, connections.survey), strict=True))
        if not previous or not any(survey.known_ring_keys for survey in surveys.values()):
            return
        ring = self._find_current_ring()
        entries = [
            entry
            for entry, survey in surveys.items()
            if host_reset.needs_reset(project, Login.parse(entry), survey, ring)
        ]
        if not entries or (ring is None and not self._options.is_restore):
            return
        names = summarize_names([Login.parse(entry).label for entry in entries])
        if ring is None and is_on_hosts(project.backup_location) and not self._options.names_data:
            raise ConflictError(
                names,
                f"has only backups from before it left {project.service}",
                next="add --from DIR for a newer copy; or, to restore one of these backups, pass "
                "its ID or --at latest",
            )
        line = f"{names}: stop its services and delete its outdated settings; keep its data"
        confirm_plan([line], yes=self._yes)
        map_concurrently(entries, lambda entry: host_reset.reset_host(project, connections, entry))

    def _find_current_ring(self) -> host_reset.CurrentRing | None:
        """Ask the hosts that the file has had before this command, through separate connections."""
        entries = [login.to_entry() for login in self._checkout.previous_hosts]
        with Connections(self._connections.fleet, former_entries=entries) as separate:
            separate.try_each(separate.log_in, entries, is_quiet=True)
            for entry in entries:
                with suppress(SteadError):
                    state = separate.read_fleet(entry)
                    if state.revision and not self._last.is_missed_by(state):
                        keys = separate.survey(entry).known_ring_keys
                        return host_reset.CurrentRing(declaration=state.declaration, key_names=keys)
        return None

    def _list_abandoned(self, earlier: Iterable[str]) -> list[str]:
        """Return the earlier hosts that may start the project again, with its outdated data."""
        connections, entries = self._connections, list(self._last.unstopped_hosts)
        for entry in earlier:
            if entry in connections.failures:
                entries.append(entry)
                continue
            survey = connections.survey(entry)  # Only its supervisor may be down.
            if survey.ring_keys and self._project.service in survey.system.services:
                entries.append(entry)
        return entries

    def _refuse_outdated_file(self, departure: Departure) -> None:
        """Refuse to remove a host that the user has not asked for, and may not know of."""
        intended = set(self._options.removed)
        if not self._options.keeps_releases:
            intended.update(self._checkout.previous_hosts)
            intended.update(map(Login.parse, list_known_hosts(self._connections.fleet)))
        labels = {login.label for login in intended}
        others = [entry for entry in departure.entries if Login.parse(entry).label not in labels]
        if others and not self._force:
            raise ConflictError(
                PROJECT_FILE,
                f"lacks {summarize_names(others)}, on which {self._project.service} runs",
                next="run git pull; or, to remove what the file lacks, pass --force",
            )

    def _find_declaration(self, entries: Iterable[str]) -> tuple[str, Declaration]:
        """Return the first host that knows the project, or "", with the project's declaration."""
        for entry in entries:
            with suppress(SteadError):
                if (state := self._connections.read_fleet(entry)).revision:
                    return entry, state.declaration
        return "", Declaration()

    def _list_earlier_hosts(self) -> list[str]:
        connections = self._connections
        previous = [login.to_entry() for login in self._checkout.previous_hosts]
        labels = {login.label for login in self._project.hosts}
        entries = dict.fromkeys([*previous, *list_earlier_hosts(connections.fleet)])
        earlier = [entry for entry in entries if Login.parse(entry).label not in labels]
        connections.add_former_hosts(earlier)
        connections.try_each(connections.log_in, earlier, is_quiet=True)
        return earlier

    def _has_stopped_member(self) -> bool:
        """Return whether the setup may yet find the project, by starting or upgrading a host."""
        return any(self._connections.survey(key).ring_keys for key in self._connections.usable)

    def _refuse_unreachable(self, declaration: Declaration) -> None:
        connections = self._connections
        for entry in filter(connections.failures.__contains__, connections.entries):
            error = connections.failures[entry]
            if entry in declaration.hosts and isinstance(error, UnavailableError):
                command = f"{self._project.format_command('host remove')} {Login.parse(entry)}"
                error.next = "; ".join(filter(None, [error.next, f"if it is lost: {command}"]))
            raise error

    def _require_running(self, declaration: Declaration) -> None:
        service, command = self._project.service, self._project.format_command("up")
        advice = f"edit hosts in {PROJECT_FILE}, and run {command}"
        if service not in declaration.services:
            raise NotFoundError(service, "is not deployed", next=advice)
        if not declaration.services[service].parse().should_run:
            raise NotFoundError(service, "is down", next=advice)

    def _join_ring_of(self, earlier_entry: str, options: ApplyOptions) -> None:
        """Set the hosts up together with an earlier one, because only that knows the project."""
        project = replace(self._project, hosts=(Login.parse(earlier_entry), *self._project.hosts))
        circumstances = Circumstances(ring=self._connections.fleet.name)
        with Connections(translate(project, self._checkout.path, circumstances)) as connections:
            connections.command_title = self._connections.command_title
            open_target(Setup(connections, assume_yes=self._yes), options, store_ring_key=None)
            for error in connections.failures.values():
                raise error

    def _select_jobs(self, entries: Iterable[str], state: RingState) -> running_jobs.Scope:
        hosts = map_concurrently(entries, self._connections.open_member)
        map_concurrently(hosts, HostConnection.refresh_services)
        services = list(state.fleet.declaration.services)
        return running_jobs.Scope(dict.fromkeys(hosts, services), self._options.job_wait_s)


def refuse_reverted_settings(clone: Clone, plan: FleetPlan) -> None:
    """Refuse a plan that changes settings from a checkout which lacks the deployed commit."""
    missing = clone.find_missing_revision(plan.state.fleet.history)
    if missing is None or missing.checkout is None:
        return
    lines = [line for line in plan.list_lines() if not line.subject.startswith("host ")]
    keys = {part.key for line in lines for change in line.changes for part in split_table(change)}
    if any(isinstance(step, ChangeOperators) for step in plan.steps):
        keys.add("operators")
    if keys:
        raise ConflictError(
            PROJECT_FILE,
            f"would revert {summarize_names(sorted(keys))}, because your checkout does not "
            f"include commit {missing.checkout}, deployed by {missing.checkout.by}",
            next="run git pull; or pass --force to apply the file as it is",
        )
