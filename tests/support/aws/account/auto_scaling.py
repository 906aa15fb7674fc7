"""The Auto Scaling API. Methods that are named after an action handle it."""

from __future__ import annotations

from tests.support.aws.account.cloud import Cloud
from tests.support.aws.account.ec2 import matches_filters
from tests.support.aws.account.group import Group, Member
from tests.support.aws.account.protocol import AwsError, ValidationError, list_tags, paginate

ACTIVE_REFRESH = ("Pending", "InProgress", "Cancelling")
PREFERENCES = {"MinHealthyPercentage", "MaxHealthyPercentage", "InstanceWarmup", "SkipMatching"}


def paginate_records(key: str, rows: list, request: dict) -> dict:
    if request.get("MaxRecords", 50) > 100:
        raise ValidationError("MaxRecords must be less than or equal to 100")
    return paginate(key, rows, request, request.get("MaxRecords", 50))


def describe_member(member: Member) -> dict:
    return {
        "InstanceId": member.instance.id,
        "InstanceType": member.instance.settings.get("InstanceType"),
        "AvailabilityZone": member.instance.zone,
        "LifecycleState": member.state,
        "HealthStatus": "Healthy",
        "LaunchTemplate": member.launch_template,
        "ProtectedFromScaleIn": False,
    }


class AutoScaling:
    def __init__(self, cloud: Cloud) -> None:
        self.cloud = cloud
        self.groups: dict[str, Group] = {}

    def find_member(self, instance_id: str) -> tuple[Group, Member] | tuple[None, None]:
        for group in self.groups.values():
            for member in group.members:
                if member.instance.id == instance_id:
                    return group, member
        return None, None

    def _get_group(self, request: dict) -> Group:
        name = request["AutoScalingGroupName"]
        if name not in self.groups:
            raise ValidationError(f"AutoScalingGroup name not found - {name}")
        return self.groups[name]

    def _get_waiting_member(self, request: dict) -> tuple[Group, Member]:
        group, member = self.find_member(request["InstanceId"])
        hook = member.hook if group is self._get_group(request) else None
        if not hook or hook["LifecycleHookName"] != request["LifecycleHookName"]:
            message = f"No active Lifecycle Action found with instance ID {request['InstanceId']}"
            raise ValidationError(message)
        return group, member

    def _list_zones(self, group: Group) -> list[str]:
        subnet_ids = group.resource.properties["VPCZoneIdentifier"]
        subnets = (self.cloud.find("EC2::Subnet", row) for row in subnet_ids)
        return sorted({subnet.attributes["AvailabilityZone"] for subnet in subnets})

    def _list_attached(self, group: Group, kind: str) -> list[dict]:
        rows = (row.properties for row in self.cloud.list_resources(f"AutoScaling::{kind}"))
        return [row for row in rows if row["AutoScalingGroupName"] == group.name]

    def _describe_warm_pool(self, group: Group) -> dict | None:
        pools = self._list_attached(group, "WarmPool")
        return {key: pools[0][key] for key in ("MinSize", "PoolState")} if pools else None

    def DescribePolicies(self, request: dict) -> dict:
        policies = self._list_attached(self._get_group(request), "ScalingPolicy")
        rows = [{"Enabled": True} | row for row in policies]
        return paginate_records("ScalingPolicies", rows, request)

    def DescribeAutoScalingGroups(self, request: dict) -> dict:
        rows = [
            {
                "AutoScalingGroupName": name,
                "AutoScalingGroupARN": group.resource.attributes["AutoScalingGroupARN"],
                "MinSize": group.minimum,
                "MaxSize": group.maximum,
                "DesiredCapacity": group.desired,
                "CreatedTime": group.created_at,
                "LaunchTemplate": group.resource.properties["LaunchTemplate"],
                "VPCZoneIdentifier": ",".join(group.resource.properties["VPCZoneIdentifier"]),
                "AvailabilityZones": self._list_zones(group),
                "MaxInstanceLifetime": group.resource.properties.get("MaxInstanceLifetime"),
                "WarmPoolConfiguration": self._describe_warm_pool(group),
                "Instances": [
                    describe_member(row) for row in group.members if "Warmed" not in row.state
                ],
                "Tags": list_tags(group.resource.tags),
            }
            for name, group in self.groups.items()
            if name in (request.get("AutoScalingGroupNames") or [name])
            and matches_filters(request, group.resource.tags, {})
        ]
        return paginate_records("AutoScalingGroups", rows, request)

    def DescribeAutoScalingInstances(self, request: dict) -> dict:
        if len(request.get("InstanceIds", [])) > 50:
            raise ValidationError(
                "The number of instance ids that may be passed in is limited to 50"
            )
        rows = [
            describe_member(member) | {"AutoScalingGroupName": name, "HealthStatus": "HEALTHY"}
            for name, group in self.groups.items()
            for member in group.members
            if member.instance.id in (request.get("InstanceIds") or [member.instance.id])
        ]
        return paginate_records("AutoScalingInstances", rows, request)

    def DescribeLifecycleHooks(self, request: dict) -> dict:
        group, rows = self._get_group(request), []
        for hook in group.hooks:
            timeout_s = min(172_800, 100 * int(hook.get("HeartbeatTimeout", 3600)))
            rows.append(hook | {"AutoScalingGroupName": group.name, "GlobalTimeout": timeout_s})
        return {"LifecycleHooks": rows}

    def DescribeScalingActivities(self, request: dict) -> dict:
        return paginate_records("Activities", self._get_group(request).activities, request)

    def CompleteLifecycleAction(self, request: dict) -> dict:
        group, member = self._get_waiting_member(request)
        group.complete_action(member, request["LifecycleActionResult"])
        return {}

    def RecordLifecycleActionHeartbeat(self, request: dict) -> dict:
        group, member = self._get_waiting_member(request)
        group.extend_wait(member)
        return {}

    def TerminateInstanceInAutoScalingGroup(self, request: dict) -> dict:
        group, member = self.find_member(request["InstanceId"])
        if not group:
            raise ValidationError(
                "Instance Id not found - No managed instance found for instance ID: "
                f"{request['InstanceId']}"
            )
        if request["ShouldDecrementDesiredCapacity"]:
            if group.desired == group.minimum:
                raise ValidationError(
                    f"Currently, desiredSize equals minSize ({group.minimum}). Terminating "
                    "instance without replacement will violate group's min size constraint."
                )
            group.desired -= 1
        return {"Activity": group.terminate(member) | {"StatusCode": "InProgress"}}

    def StartInstanceRefresh(self, request: dict) -> dict:
        group, preferences = self._get_group(request), request.get("Preferences", {})
        if "DesiredConfiguration" in request or preferences.keys() - PREFERENCES:
            raise NotImplementedError(f"StartInstanceRefresh with {request}")
        if "MaxHealthyPercentage" in preferences:
            if "MinHealthyPercentage" not in preferences:
                raise ValidationError("MaxHealthyPercentage requires MinHealthyPercentage.")
            if preferences["MaxHealthyPercentage"] - preferences["MinHealthyPercentage"] > 100:
                raise ValidationError("The healthy percentages must not differ by more than 100.")
        if any(row["Status"] in ACTIVE_REFRESH for row in group.refreshes):
            raise AwsError(
                "InstanceRefreshInProgress",
                "An Instance Refresh is already in progress and blocks the execution of this "
                "Instance Refresh.",
            )
        record = {
            "InstanceRefreshId": self.cloud.generate_uuid(),
            "AutoScalingGroupName": group.name,
            "Status": "Pending",
            "StartTime": self.cloud.now(),
            "Preferences": preferences,
        }
        group.refreshes.insert(0, record)
        self.cloud.spawn(group.refresh(record, preferences))
        return {"InstanceRefreshId": record["InstanceRefreshId"]}

    def CancelInstanceRefresh(self, request: dict) -> dict:
        group = self._get_group(request)
        if not group.refreshes or group.refreshes[0]["Status"] not in ACTIVE_REFRESH:
            message = f"No in progress or pending Instance Refresh found for {group.name}"
            raise AwsError("ActiveInstanceRefreshNotFound", message)
        group.refreshes[0]["Status"] = "Cancelling"
        return {"InstanceRefreshId": group.refreshes[0]["InstanceRefreshId"]}

    def DescribeInstanceRefreshes(self, request: dict) -> dict:
        rows = self._get_group(request).refreshes
        if ids := request.get("InstanceRefreshIds"):
            rows = [row for row in rows if row["InstanceRefreshId"] in ids]
        return paginate_records("InstanceRefreshes", rows, request)
