"""Plan and make the changes to the two CloudFormation stacks of a fleet.

The *data stack* has the bucket and the volumes, and never loses a resource. The *hosts stack* has
the network, the instances, the depot and the load balancer. Its template's metadata has a *record*
of the settings from which it was built.

The services move only after the stacks have changed, so an apply calls `StackChange` twice:

    grow()     deploys `first_settings`: what the file asks for, and what is still in use
    (the hosts apply the file)
    shrink()   deploys `settings`: only what the file asks for

For example, if the file replaces the role `web` with `app`, `first_settings` has both. The plan
shows the change set that leads to `settings`. Neither call replaces or deletes a resource that the
plan has not listed.
"""

from __future__ import annotations

from contextlib import ExitStack

import msgspec
from msgspec.structs import replace

from stead.aws.template.change_set_effects import Effect
from stead.aws.template.data_and_hosts_stacks import (
    BUCKET,
    PREVIEW_PREFIX,
    TEMPLATE_PREFIX,
    build_data_template,
    build_hosts_template,
    list_volumes,
    read_mark,
)
from stead.aws.template.elements import Template
from stead.aws.template.options import IMAGES
from stead.aws.template.stack_record import (
    StackRecord,
    StackSettings,
    name_data_stack,
    name_hosts_stack,
)
from stead.plan.lines import PlanLine
from stead.targets.aws import cloudformation, instance_lifecycle, stack_lines
from stead.targets.aws.account import Account
from stead.targets.aws.bundle import HostBundle
from stead.targets.aws.cloudformation import Stack
from stead.targets.aws.core.costs import describe_cost
from stead.targets.aws.stacks_from_file import require_same_network
from steadlib.cli.console import say
from steadlib.errors import ConflictError, NotFoundError
from supervisor.features.clouds.aws.permissions import load_permissions


class FleetStacks:
    """The stacks as they are now. `record` is None until the hosts stack exists."""

    def __init__(self, account: Account, ring: str, *, may_wait: bool) -> None:
        self._account = account
        self.data_name, self.hosts_name = name_data_stack(ring), name_hosts_stack(ring)
        self.hosts: Stack | None = cloudformation.fetch_idle_stack(
            account, self.hosts_name, may_wait=may_wait
        )
        self.data: Stack | None = cloudformation.fetch_idle_stack(
            account, self.data_name, may_wait=may_wait
        )
        self.record, self.data_template = self._fetch_record(), self._fetch_data_template()

    def _fetch_record(self) -> StackRecord | None:
        if self.hosts is None:
            return None
        mark = read_mark(self.hosts_name, cloudformation.fetch_template(self._account, self.hosts))
        return msgspec.convert(mark, StackRecord)

    def _fetch_data_template(self) -> Template | None:
        if self.data is None:
            return None
        template: Template = cloudformation.fetch_template(self._account, self.data)
        read_mark(self.data_name, template)  # This refuses a stack that Stead has not created.
        return template

    def require_unchanged(self, name: str) -> None:
        """Raise ConflictError if another command has changed a stack since this one has read it."""
        if name == self.hosts_name:
            is_unchanged = self._fetch_record() == self.record
        else:
            is_unchanged = self._fetch_data_template() == self.data_template
        if not is_unchanged:
            cause = "has been changed by another command since this plan was made"
            raise ConflictError(f"stack {name}", cause, next="repeat the command")

    @property
    def bucket(self) -> str:
        return self.data.outputs.get(BUCKET, "") if self.data else ""

    @property
    def outputs(self) -> dict[str, str]:
        return dict(self.hosts.outputs) if self.hosts else {}

    def require_usable(self) -> None:
        for stack in filter(None, (self.data, self.hosts)):
            cloudformation.require_usable(stack)
        if self.hosts is not None and self.data is None:
            cause = f"has been deleted, but {self.hosts_name} needs it"
            raise ConflictError(f"stack {self.data_name}", cause, next="stead down")


class StackChange:
    """One change of the stacks. The constructor only plans, and puts the result in `lines`."""

    def __init__(
        self,
        account: Account,
        current: FleetStacks,
        first_settings: StackSettings,
        settings: StackSettings,
        cleanup: ExitStack,
    ) -> None:
        self._account, self._current = account, current
        self._first_settings, self._settings = first_settings, settings
        old = current.record
        if old is not None:
            require_same_network(old.settings, settings)
        else:
            self._require_free_role_names()
        # The bundle is the archive of Stead that new instances install.
        self._bundle = HostBundle(cleanup, settings.arch, old.bundle if old else None)
        self._record = StackRecord(
            settings=settings, bundle=self._bundle.bundle, depot_image=self._choose_depot_image()
        )
        self._data_template = build_data_template(self._record, current.data_template)
        self._confirmed: set[str] = set()  # The resources that may be replaced or deleted.
        self.lines = [*self._plan_data(), *self._plan_hosts()]
        self.lines += stack_lines.describe_sizes(old.settings if old else None, settings)
        # A link is a security group rule between two roles. A service that moves to another role
        # needs some that neither the old nor the new settings have.
        self.lines += stack_lines.describe_temporary_links(
            old.settings if old else settings, first_settings, settings
        )

    @property
    def has_leftovers(self) -> bool:
        """Whether `shrink` has anything to do."""
        return self._current.record != self._record

    def describe_cost(self) -> str:
        cost = describe_cost(self._settings, sum(list_volumes(self._data_template).values()))
        current = self._current
        if current.record is not None and current.data_template is not None:
            volumes_gib = sum(list_volumes(current.data_template).values())
            cost += f" (now {describe_cost(current.record.settings, volumes_gib)})"
        return f"estimated cost: {cost}, at the prices of US East and without traffic"

    def _require_free_role_names(self) -> None:
        """Refuse a second fleet of this name. IAM roles, unlike stacks, span all regions."""
        for role in self._settings.roles:
            try:
                self._account.call("iam", "GetRole", RoleName=role.iam_role)
            except NotFoundError:
                continue
            raise ConflictError(
                f"the IAM role {role.iam_role}",
                f"exists, but {self._account} has neither instances nor a stack of this fleet",
                next="check the region; or start an instance of the stack that has this role; or "
                "set another iam_role",
            )

    def _choose_depot_image(self) -> str:
        """Keep the depot's image, unless its instance is replaced anyway."""
        old, new = self._current.record, self._first_settings
        if old is not None and old.depot_image:
            before = (old.bundle, old.settings.image, old.settings.generation)
            if before == (self._bundle.bundle, new.image, new.generation):
                return old.depot_image
        if not new.has_depot:
            return ""
        name = IMAGES[new.image].name_parameter(new.arch)
        return str(self._account.call("ssm", "GetParameter", Name=name)["Parameter"]["Value"])

    def _plan_data(self) -> list[PlanLine]:
        current, template = self._current, self._data_template
        if current.data is None:
            return [stack_lines.describe_creation(current.data_name, template, str(self._account))]
        if template == current.data_template:
            return []
        return self._preview(current.data_name, template, "")

    def _plan_hosts(self) -> list[PlanLine]:
        current = self._current
        template = build_hosts_template(
            self._record, current.bucket or "bucket", load_permissions()
        )
        if current.hosts is None:
            return [stack_lines.describe_creation(current.hosts_name, template, str(self._account))]
        url = f"s3://{current.bucket}/{PREVIEW_PREFIX}"
        return self._preview(current.hosts_name, template, url)

    def _preview(self, name: str, template: Template, url: str) -> list[PlanLine]:
        with cloudformation.open_change_set(
            self._account, name, template, is_new=False, url=url
        ) as plan:
            self._confirmed |= stack_lines.list_destructive(plan.changes)
            return list(stack_lines.describe_changes(name, plan.changes))

    def grow(self) -> None:
        """Create or change the stacks, but keep what the running services still need."""
        current, template = self._current, self._data_template
        self._bundle.check()
        if template != current.data_template:
            current.data = self._deploy(current.data_name, current.data, template, "")
        bundle = self._bundle.upload(self._account, current.bucket)
        self._record = replace(self._record, bundle=bundle)
        self._deploy_hosts(replace(self._record, settings=self._first_settings))

    def follow_target(self) -> None:
        """Forward the requests to the next target group if the service has left the present one.

        When the port behind the load balancer changes, `grow` adds a second target group and
        `shrink` switches to it. A failed apply never shrinks, and calls this instead, because the
        service may have changed its port all the same.
        """
        account, outputs, record = self._account, self._current.outputs, self._current.record
        if record is None or (old := record.settings).next_target is None:
            return
        has_left = not instance_lifecycle.has_targets(account, outputs["TargetArn"])
        if has_left and instance_lifecycle.has_targets(account, outputs["NextTargetArn"]):
            new = replace(old, target=old.next_target, next_target=old.target, is_https_next=False)
            self._deploy_hosts(replace(record, settings=new))

    def shrink(self) -> None:
        """Delete what the file no longer has, now that the services have left it."""
        outputs = self._current.outputs
        for role in self._first_settings.roles:
            # A role with volumes has one host in each zone. If it loses some of its hosts, those in
            # the first zones must be the ones that stay.
            if role.volume_gib and 0 < role.hosts < role.present_hosts:
                group, zones = outputs[f"{role.id_prefix}Group"], outputs["Zones"].split(",")
                instance_lifecycle.vacate_zones(
                    self._account, role.name, group, zones[: role.hosts]
                )
        self._deploy_hosts(self._record)

    def _deploy_hosts(self, record: StackRecord) -> None:
        current = self._current
        if record == current.record:
            return
        template = build_hosts_template(record, current.bucket, load_permissions())
        url = f"s3://{current.bucket}/{TEMPLATE_PREFIX}"
        current.hosts = self._deploy(current.hosts_name, current.hosts, template, url)
        current.record = record

    def _deploy(self, name: str, stack: Stack | None, template: Template, url: str) -> Stack:
        account, is_new = self._account, stack is None
        with cloudformation.open_change_set(
            account, name, template, is_new=is_new, url=url
        ) as change_set:
            # A change after this check makes the change set obsolete.
            self._current.require_unchanged(name)
            if stack is not None and not change_set.changes:
                return stack
            if unplanned := sorted(
                stack_lines.list_destructive(change_set.changes) - self._confirmed
            ):
                raise ConflictError(
                    f"stack {name}",
                    f"would now lose {', '.join(unplanned)}, which the plan did not show",
                    next="repeat the command to see the new plan",
                )
            added = (item.name for item in change_set.changes if item.effect is Effect.ADDED)
            self._confirmed.update(added)  # The second step may delete what the first has added.
            say(f"{'creating' if is_new else 'changing'} the stack {name}")
            return cloudformation.execute(account, name, change_set, self._settings.ring)
