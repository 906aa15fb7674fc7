"""One Auto Scaling group: its capacity, zones, lifecycle hooks and instance refreshes."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from math import ceil

from tests.support.aws.account.cloud import Cloud, Instance, Resource, Task
from tests.support.aws.account.ec2 import Ec2
from tests.support.aws.account.protocol import ValidationError, parse_tags

LAUNCHING = "autoscaling:EC2_INSTANCE_LAUNCHING"
TERMINATING = "autoscaling:EC2_INSTANCE_TERMINATING"
STATES_AFTER_HOOK = {
    "Pending:Wait": "InService",
    "Warmed:Pending:Wait": "Warmed:Hibernated",
    "ReplacingRootVolume:Wait": "RootVolumeReplaced",
}


@dataclass(eq=False)
class Member:
    """An instance in a group. `hook` is the lifecycle hook for which it waits."""

    instance: Instance
    launch_template: dict
    state: str = "Pending"
    hook: dict | None = None
    deadline: float = 0.0


class Group:
    """An Auto Scaling group. Its activities and refreshes are listed newest first."""

    def __init__(self, cloud: Cloud, ec2: Ec2, resource: Resource) -> None:
        self.cloud, self.ec2, self.resource, self.name = cloud, ec2, resource, resource.id
        self.created_at = cloud.now()
        self.members: list[Member] = []
        self.activities: list[dict] = []
        self.refreshes: list[dict] = []
        self.minimum = self.maximum = self.desired = 0
        self._outgoing: list[Member] = []  # These are terminated once their successors are ready.
        self.configure({})

    @property
    def hooks(self) -> list[dict]:
        return self.resource.properties.get("LifecycleHookSpecificationList", [])

    @property
    def active_members(self) -> list[Member]:
        return [row for row in self.members if not row.state.startswith("Terminating")]

    def configure(self, earlier: dict) -> None:
        """Apply the sizes that differ from the `earlier` properties."""
        properties = self.resource.properties
        sizes = {"MinSize": self.minimum, "MaxSize": self.maximum}
        for key in ("MinSize", "MaxSize", "DesiredCapacity"):
            if key in properties and properties[key] != earlier.get(key):
                sizes[key] = int(properties[key])
        minimum, maximum = sizes["MinSize"], sizes["MaxSize"]
        desired = sizes.get("DesiredCapacity", max(minimum, min(self.desired, maximum)))
        if not minimum <= desired <= maximum:
            raise ValidationError(
                f"Desired capacity:{desired} must be between the specified min size:{minimum} and "
                f"max size:{maximum}"
            )
        self.minimum, self.maximum, self.desired = minimum, maximum, desired

    def run(self) -> Task:
        while self.resource in self.cloud.resources:
            for member in list(self.members):
                self._advance(member)
            while len(self._list_staying()) < self.desired:
                self._launch()
            while len(self._list_staying()) > self.desired:
                self.terminate(self._choose_surplus())
            for member in self.active_members:
                if member.instance.subnet.id not in self.resource.properties["VPCZoneIdentifier"]:
                    self.terminate(member)
            yield

    def _list_staying(self) -> list[Member]:
        return [row for row in self.active_members if row not in self._outgoing]

    def _choose_surplus(self) -> Member:
        """Choose from the fullest zone, and prefer an outdated launch template."""
        members = self._list_staying()
        counts = Counter(row.instance.zone for row in members)
        return max(members, key=lambda row: (counts[row.instance.zone], self._is_outdated(row)))

    def _is_outdated(self, member: Member) -> bool:
        return member.launch_template != self.resource.properties["LaunchTemplate"]

    def _launch(self) -> None:
        properties = self.resource.properties
        counts = Counter(row.instance.subnet.id for row in self._list_staying())
        # AWS does not say which zone wins a tie, so this avoids the first, which tests may expect.
        subnet = min(reversed(properties["VPCZoneIdentifier"]), key=counts.__getitem__)
        reference = properties["LaunchTemplate"]
        private = parse_tags(
            row
            for row in properties.get("Tags", [])
            if str(row["PropagateAtLaunch"]).lower() != "true"
        )
        tags = {key: value for key, value in self.resource.tags.items() if key not in private}
        tags |= {
            "aws:autoscaling:groupName": self.name,
            "aws:ec2launchtemplate:id": reference["LaunchTemplateId"],
            "aws:ec2launchtemplate:version": str(reference["Version"]),
        }
        instance = self.ec2.launch(self.ec2.read_launch_template(reference), subnet, tags)
        instance.target_lifecycle_state = "InService"
        self.members.append(Member(instance, reference))
        self._record(f"Launching a new EC2 instance: {instance.id}")

    def _record(self, description: str) -> dict:
        activity = {
            "ActivityId": self.cloud.generate_uuid(),
            "AutoScalingGroupName": self.name,
            "Description": description,
            "Cause": description,
            "StartTime": self.cloud.now(),
            "StatusCode": "Successful",
        }
        self.activities.insert(0, activity)
        return activity

    def _advance(self, member: Member) -> None:
        if member.instance.state == "terminated":
            self.members.remove(member)
        elif member.instance.state == "shutting-down":
            member.state, member.hook = "Terminating:Proceed", None
        elif member.state == "Pending" and member.instance.state == "running":
            self.begin_wait(member, "Pending:Wait", LAUNCHING)
        elif member.hook and self.cloud.machines.are_records:
            self.complete_action(member, "CONTINUE")
        elif member.hook and self.cloud.now() > member.deadline:
            self.complete_action(member, member.hook.get("DefaultResult", "ABANDON"))

    def begin_wait(self, member: Member, state: str, transition: str) -> None:
        hooks = [row for row in self.hooks if row["LifecycleTransition"] == transition]
        member.state = state
        if hooks:
            (member.hook,) = hooks
            self.extend_wait(member)
        else:
            self.complete_action(member, "CONTINUE")

    def extend_wait(self, member: Member) -> None:
        member.deadline = self.cloud.now() + int(member.hook.get("HeartbeatTimeout", 3600))

    def complete_action(self, member: Member, result: str) -> None:
        member.hook = None
        if member.state == "Terminating:Wait":
            member.state = "Terminating:Proceed"
            self.ec2.terminate(member.instance)
        elif result == "CONTINUE":
            member.state = STATES_AFTER_HOOK[member.state]
        else:
            self.terminate(member)

    def terminate(self, member: Member) -> dict:
        """Begin to terminate a member. The group launches a replacement without waiting for it."""
        if member in self.active_members:
            member.instance.target_lifecycle_state = "Terminated"
            self.begin_wait(member, "Terminating:Wait", TERMINATING)
        return self._record(f"Terminating EC2 instance: {member.instance.id}")

    def refresh(self, record: dict, preferences: dict) -> Task:
        """Replace the members in batches, and keep `record` up to date."""
        properties = self.resource.properties
        preferences = properties.get("InstanceMaintenancePolicy", {}) | preferences
        default_s = properties.get("HealthCheckGracePeriod", 0)
        default_s = properties.get("DefaultInstanceWarmup", default_s)
        warmup_s = int(preferences.get("InstanceWarmup", default_s))
        old = self.active_members
        if preferences.get("SkipMatching"):
            old = list(filter(self._is_outdated, old))
        yield from self.cloud.sleep(self.cloud.operation_s / 3)

        while record["Status"] != "Cancelling":
            remaining = [row for row in old if row in self.active_members]
            record |= {"Status": "InProgress", "InstancesToUpdate": len(remaining)}
            record["PercentageComplete"] = 100 - 100 * len(remaining) // max(1, len(old))
            if not remaining:
                break
            terminate_count, launch_count = plan_batch(self.desired, preferences)
            for member in remaining[:terminate_count]:
                self.terminate(member)
            self._outgoing = remaining[terminate_count:][:launch_count]
            while record["Status"] != "Cancelling" and not self._has_successors(old):
                yield
            if record["Status"] != "Cancelling":
                yield from self.cloud.sleep(warmup_s)
                for member in self._outgoing:
                    self.terminate(member)
            self._outgoing = []
        record["Status"] = "Cancelled" if record["Status"] == "Cancelling" else "Successful"
        record["EndTime"] = self.cloud.now()

    def _has_successors(self, old: list[Member]) -> bool:
        staying = self._list_staying()
        are_ready = all(row.state == "InService" for row in staying if row not in old)
        return len(staying) >= self.desired and are_ready


def plan_batch(desired: int, preferences: dict) -> tuple[int, int]:
    """Return how many instances are terminated at once, and how many only after a launch.

    If the percentages leave no room, an explicit MaxHealthyPercentage, even of 100, makes the group
    launch first. Without one, the group terminates and launches at the same time.
    """
    healthy_min = ceil(desired * int(preferences.get("MinHealthyPercentage", 90)) / 100)
    healthy_max = desired * int(preferences.get("MaxHealthyPercentage", 100)) // 100
    if healthy_min < healthy_max:
        return desired - healthy_min, healthy_max - desired
    return (0, 1) if "MaxHealthyPercentage" in preferences else (1, 0)
