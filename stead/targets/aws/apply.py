"""Apply a fleet file whose hosts are EC2 instances.

1. Plan the changes to the stacks and the instances, and have them confirmed.
2. Let the stacks grow, replace outdated instances, and wait for new ones.
3. Apply the file to the ring, as for any other fleet.
4. Remove from the stacks what the file no longer has.

Each step follows from the state of AWS and of the ring, so repeating the command resumes it. If the
ring's instances come from a stack that Stead has not created, only the third step is taken.

The *settings* are the part of the file that determines the two CloudFormation stacks, and the
`record` has those that are deployed. An instance is *outdated* if it was started with other
settings, such as another image. The *contact* is the instance that receives the ring's requests.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack, closing

from stead.apply.confirmation import confirm
from stead.apply.file_validation import review_file
from stead.apply.line_format import build_json_rows, show_plan_lines
from stead.apply.main_flow import apply_to_target
from stead.apply.options import ApplyOptions
from stead.apply.packages.build_machines import BuildMachines
from stead.apply.plan_and_result_output import show_plan_without_ring
from stead.apply.plan_inputs import plan_new_ring
from stead.apply.target import CloudStack, Target
from stead.aws.template.iam_roles import BACKUP_PREFIX
from stead.aws.template.stack_record import StackSettings
from stead.files.fleet_file import FleetFile
from stead.hosts.fleet_operations import DepotAddress
from stead.plan.data_and_backups import (
    list_departing_data,
    list_single_copies,
    refuse_unprotected_data,
)
from stead.plan.host_setup import HostSetup, OwnStack
from stead.plan.lines import PlanLine
from stead.plan.ring_state import RingState
from stead.targets.aws import instance_lifecycle, stack_lines
from stead.targets.aws.account import Account
from stead.targets.aws.backup_key import provide_backup_key
from stead.targets.aws.dns_zones import find_domains, require_record
from stead.targets.aws.drift_check import check_stack, require_intact_stack
from stead.targets.aws.instance_logins import list_instances, require_programs
from stead.targets.aws.stack_changes import FleetStacks, StackChange
from stead.targets.aws.stacks_from_file import (
    build_settings,
    imply_from_stack,
    keep_until_applied,
    list_certified_domains,
    list_links,
)
from stead.targets.ssh.apply import SshRing
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.packages import SshDepot, SshHosts
from steadlib.cli.console import say, show_outcome, warn
from steadlib.clouds.aws.errors import is_denied_by_aws
from steadlib.errors import ConflictError, SteadError, UsageError
from steadlib.listing import summarize_names


def apply_on_aws(fleet: FleetFile, options: ApplyOptions) -> int:
    with closing(Account(fleet)) as account, ExitStack() as cleanup:
        require_programs()
        stacks = FleetStacks(account, fleet.name, may_wait=not options.dry_run)
        if stacks.hosts is not None or not list_instances(account, fleet):
            return StackApply(account, stacks, fleet, options, cleanup).run()
        say("stead apply has not created the stack of these instances, and leaves it as it is")
        with instance_lifecycle.connect(account, fleet) as connections:
            return apply_through(connections, fleet, options, HostSetup())


def apply_through(
    connections: Connections,
    fleet: FleetFile,
    options: ApplyOptions,
    setup: HostSetup,
    depot: SshDepot | None = None,
    stack: CloudStack | None = None,
) -> int:
    """Apply a file to the ring of the instances, and return the exit code. This is step 3."""
    if not options.dry_run:
        connections.acquire_both_mutexes([connections.contact], "apply")
    machines = BuildMachines(
        fleet=fleet,
        cleanup=connections,
        assume_yes=options.yes,
        own_depot=depot,
        hosts=SshHosts(connections),
    )
    target = Target(ring=SshRing(setup, connections), setup=setup, machines=machines, stack=stack)
    return apply_to_target(target, fleet, options)


class StackApply:
    """One apply of a fleet whose stacks Stead creates."""

    def __init__(
        self,
        account: Account,
        stacks: FleetStacks,
        fleet: FleetFile,
        options: ApplyOptions,
        cleanup: ExitStack,
    ) -> None:
        self._account, self._stacks, self._fleet, self._options = account, stacks, fleet, options
        self._cleanup, self._logins = cleanup, cleanup.enter_context(ExitStack())
        self._connections: Connections | None = None
        self._login_error: SteadError | None = None
        stacks.require_usable()
        recorded = stacks.record.settings.domains if stacks.record else ()
        domains = find_domains(account, list_certified_domains(fleet), recorded)
        self._settings = build_settings(fleet, domains)
        self._change: StackChange | None = None

    def run(self) -> int:
        fleet, options = self._fleet, self._options
        state = self._read_ring()
        ring_lines = self._check_file(state)
        outdated = self._find_outdated(state)
        planned = self._plan(outdated, state)
        if options.dry_run:
            return self._show_dry_run(planned, ring_lines)
        if planned and not options.yes:
            confirm(planned, can_prompt=options.can_prompt)
        self._prepare(outdated)
        if not any(role.hosts for role in self._settings.roles):
            self.finish()
            result = {"fleet": fleet.name, "steps": build_json_rows(planned)}
            message = "the fleet has no instances; its services follow the file once it has some"
            show_outcome(result, message, as_json=options.as_json)
            return 0
        # An interrupted apply may have changed the stack, but not yet the ring.
        has_new_roles = state is None or state.fleet.declaration.roles != fleet.roles
        if self._connections is None or planned or has_new_roles:
            self._logins.close()
            ready = instance_lifecycle.connect_when_ready(self._account, fleet, self._depot_url)
            self._connections = self._logins.enter_context(ready)
        try:
            return self._apply_to_ring(self._connections, planned)
        except SteadError:
            # Step 4 will not switch the load balancer to a new port now. The service behind it may
            # use that port all the same, because the failure can concern another service.
            if self._change is not None:
                self._change.follow_target()
            raise

    def _show_dry_run(self, planned: Sequence[PlanLine], ring_lines: Sequence[PlanLine]) -> int:
        """Show the plan with the manual changes of the stack, and return the exit code."""
        instances = list_instances(self._account, self._fleet)
        problems = check_stack(self._account, self._fleet.name, instances) or ()
        drift = [f"{problem.text}; next: {problem.next_step}" for problem in problems]
        if self._connections is not None:
            return self._apply_to_ring(self._connections, planned, drift)
        if self._login_error is not None:
            drift.append(str(self._login_error))
        code = show_plan_without_ring(self._fleet, [*planned, *ring_lines], drift, self._options)
        for text in drift:
            warn(text)
        return code

    @property
    def _depot_url(self) -> str:
        return self._stacks.outputs.get("DepotAddress", "") if self._settings.has_depot else ""

    def _read_ring(self) -> RingState | None:
        """Return the ring's state, or None if no instance responds, which a change may repair."""
        if self._stacks.hosts is None:
            return None
        try:
            login = instance_lifecycle.connect(
                self._account, self._fleet, is_read_only=self._options.dry_run
            )
            connections = self._logins.enter_context(login)
            if not self._options.dry_run:
                connections.acquire_fleet_mutex([connections.contact], "apply")
            state = connections.read_state(connections.contact)
        except SteadError as error:
            if is_denied_by_aws(error):
                raise
            self._login_error = error
            return None
        self._connections = connections
        return state

    def _check_file(self, state: RingState | None) -> list[PlanLine]:
        """Reject an invalid file before anything changes, and return the lines of a new ring."""
        # The bucket may not exist yet, and its name does not matter for these checks.
        fleet = imply_from_stack(self._fleet, self._settings, "s3://bucket")
        refuse_unprotected_data(fleet, state, needs={})
        if state is None:
            may_exist = self._stacks.hosts is not None
            lines_of_new_ring = plan_new_ring(fleet, self._options, may_exist=may_exist)
            return [] if may_exist else lines_of_new_ring
        review_file(fleet, state, HostSetup(), is_rollback=self._options.is_rollback)
        return []

    def _find_outdated(self, state: RingState | None) -> dict[str, list[str]]:
        """Return the instances to replace by role, unless one has the only copy of some data."""
        record = self._stacks.record
        if record is None:
            return {}
        instances = list_instances(self._account, self._fleet)
        outdated = stack_lines.list_outdated(self._settings, instances)
        for role, instance_ids in outdated.items():
            had_volumes = all(instances[item].has_volume for item in instance_ids)
            if not (had_volumes and self._fleet.aws_roles[role].volume_gib):
                self._refuse_lost_data(state, role)
        return outdated

    def _refuse_lost_data(self, state: RingState | None, role: str) -> None:
        """Raise ConflictError unless a role's instances can be replaced with empty ones."""
        fleet, thing = self._fleet, f"{self._fleet.source} [role.{role}]"
        if state is None:
            raise ConflictError(
                thing,
                f"would replace its instances, which may have data: {self._login_error}",
                next="repeat the command; or run stead down first, which keeps volumes and backups",
            )
        if services := list_departing_data(fleet, state, role):
            raise ConflictError(
                thing,
                f"would replace its instances before {summarize_names(services)} can leave them",
                next="apply the change of the services first, and then that of the role",
            )
        if services := list_single_copies(fleet, state, needs={}, role=role):
            raise ConflictError(
                thing,
                f"would replace its instances, but their successors would lack the only current "
                f"data of {summarize_names(services)}",
                next="undo that edit; or see docs/guides/aws.md: Move data to a volume",
            )

    def _choose_first_settings(self, state: RingState | None) -> StackSettings:
        """Return the settings that the stacks have while the services change."""
        if (record := self._stacks.record) is None:
            return self._settings
        roles = {role.name for role in (*record.settings.roles, *self._settings.roles)}
        declared = state.fleet.declaration.services if state else {}
        links = list_links(self._fleet, roles, declared)
        return keep_until_applied(record.settings, self._settings, links)

    def _plan(self, outdated: dict[str, list[str]], state: RingState | None) -> list[PlanLine]:
        """Show and return the lines for the stacks and the instances."""
        options, record, planned = self._options, self._stacks.record, list[PlanLine]()
        first, final = self._choose_first_settings(state), self._settings
        if first.next_target is not None and not (options.wait_s or options.dry_run):
            cause = "cannot be used while the port of the load balancer's target changes"
            raise UsageError("--wait 0", cause, next="omit that option")
        if record is None or not record.settings == first == final:
            self._change = StackChange(self._account, self._stacks, first, final, self._cleanup)
            planned += self._change.lines
        planned += [
            stack_lines.describe_replacement(self._settings, *item) for item in outdated.items()
        ]
        if planned and state is not None and options.clone is not None and not options.is_rollback:
            # An outdated clone must not take away the instances that a later commit has added.
            planned[:0] = options.clone.describe_reverted_changes(state.fleet.history)
        is_shown_later = options.dry_run and state is None
        if planned and not options.as_json and not is_shown_later:
            say(f"plan for {self._account}")
            show_plan_lines(planned)
        if planned and self._change is not None:
            say(self._change.describe_cost())
        return planned

    def _prepare(self, outdated: dict[str, list[str]]) -> None:
        """Let the stacks grow, and replace the outdated instances. This is step 2."""
        if self._change is not None:
            self._change.grow()
        for role in self._settings.roles:
            if role.name in outdated:
                self._logins.close()
                group = self._stacks.outputs[f"{role.id_prefix}Group"]
                instance_lifecycle.replace_instances(
                    self._account, self._fleet.name, role.name, group
                )

    def _apply_to_ring(
        self, connections: Connections, planned: Sequence[PlanLine], drift: Sequence[str] = ()
    ) -> int:
        account, options = self._account, self._options
        endpoint = account.run(lambda aws: aws.endpoint("s3"))
        location = f"{endpoint}/{self._stacks.bucket}/{BACKUP_PREFIX}"
        fleet = imply_from_stack(self._fleet, self._settings, location)
        has_key = bool(fleet.backups.place) and not options.dry_run
        is_external = bool(self._fleet.backups.place)
        key = provide_backup_key(account, fleet.name, is_external=is_external) if has_key else ""
        stack = OwnStack(backup_key=key, uses_instance_roles=not is_external)
        setup = HostSetup(
            depot_url=self._depot_url,
            lines=tuple(planned),
            drift=tuple(drift),
            stack=stack,
            balancer_url=self._find_balancer_url(),
        )
        depot = None
        if self._depot_url:
            entry, address = self._stacks.outputs["Depot"], DepotAddress(self._depot_url, "")
            depot = SshDepot(connections, entry, address)
            declared = connections.read_state(connections.contact).fleet.declaration.origin_keys
            if not options.dry_run and not set(fleet.origin_keys).issubset(declared):
                depot.add_keys(fleet.origin_keys)
        code = apply_through(connections, fleet, options, setup, depot, stack=self)
        if not options.dry_run and self._change is not None and self._change.has_leftovers:
            warn("the stack keeps what the file has removed, since the command has not waited")
        return code

    def _find_balancer_url(self) -> str:
        """Return the URL that the load balancer has once the stack has lost its former parts."""
        name = self._stacks.outputs.get("Address", "").partition("://")[2]
        if not name or self._settings.target is None:
            return ""
        return f"{'https' if self._settings.has_certificate else 'http'}://{name}"

    def finish(self) -> None:
        """Shrink the stacks, check their resources, and say where the fleet can be reached."""
        if self._change is not None:
            self._change.shrink()
        instances = list_instances(self._account, self._fleet)
        require_intact_stack(self._account, self._fleet.name, instances)
        settings, outputs = self._settings, self._stacks.outputs
        if (target := settings.target) is None:
            return
        is_served = any(self._fleet.aws_roles[role].hosts for role in target.roles)
        if not is_served or not self._fleet.services[target.service].spec.should_run:
            return
        instance_lifecycle.await_healthy_target(
            self._account, outputs["TargetArn"], self._options.wait_s
        )
        scheme, _, balancer = outputs["Address"].partition("://")
        if not settings.domains:
            say(f"{target.service}: {outputs['Address']}/")
        for domain in settings.domains:
            if not domain.has_record and self._fleet.checks_from_outside:
                require_record(domain.name, balancer)
            say(f"serving {scheme}://{domain.name}/")
