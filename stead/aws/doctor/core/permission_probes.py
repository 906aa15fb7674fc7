"""Choose API calls that test an IAM permission without changing anything.

Such a call is a dry run where AWS supports one, a read, or a write to a resource that does not
exist. AWS checks permissions first, so any error other than a denial proves that the role has the
permission.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Any, Final

from msgspec import Struct

from steadlib.clouds.aws.errors import ACCESS_DENIED_CODES
from steadlib.errors import DeniedError, SteadError, UnavailableError

UNUSED_NAME: Final = "stead-doctor"  # A name that no lifecycle hook, parameter or secret uses.
UNUSED_INSTANCE_ID: Final = "i-00000000000000000"


class Access(StrEnum):
    ALLOWED = "allowed"
    DENIED = "denied"
    UNKNOWN = "unknown"


class ProbeResources(Struct, frozen=True, kw_only=True):
    """The resource names that the calls need. A name is empty if there is no such resource."""

    ring: str = ""  # The name of the Stead cluster.
    scaling_group: str = ""  # The Auto Scaling group of this instance.
    target_group: str = ""  # The ARN of the ring's target group.


class HarmlessCall(Struct, frozen=True, kw_only=True):
    service: str
    operation: str
    parameters: Mapping[str, object]


def find_ring_target_group(response: Mapping[str, Any], ring: str) -> str:
    """Return the ARN of the ring's first target group, or "" if there is none.

    The template names target groups RING-PORT. The role is not allowed to modify the target groups
    of other rings.
    """
    arn_by_name = {
        group["TargetGroupName"]: group["TargetGroupArn"]
        for group in response.get("TargetGroups", ())
    }
    for name, arn in arn_by_name.items():
        if name.startswith(f"{ring}-") and name.removeprefix(f"{ring}-").isdecimal():
            return str(arn)
    return ""


def choose_harmless_call(
    feature: str, permission: str, resources: ProbeResources
) -> HarmlessCall | str:
    """Return a call that tests the permission, or the reason why there is none."""
    iam_prefix, _, operation = permission.partition(":")
    service = "elbv2" if iam_prefix == "elasticloadbalancing" else iam_prefix
    parameters: Mapping[str, object]
    match permission.split(":"):
        case ["ec2", _]:
            parameters = {"DryRun": True}
        case ["elasticloadbalancing", "DescribeTargetGroups"]:
            parameters = {"PageSize": 1}
        case ["elasticloadbalancing", _] if not resources.target_group:
            return f"there is no target group {resources.ring or 'RING'}-PORT to test with"
        case ["elasticloadbalancing", "DescribeTargetHealth"]:
            parameters = {"TargetGroupArn": resources.target_group}
        case ["elasticloadbalancing", "RegisterTargets" | "DeregisterTargets"]:
            parameters = {
                "TargetGroupArn": resources.target_group,
                "Targets": [{"Id": UNUSED_INSTANCE_ID}],
            }
        case ["autoscaling", _] if not resources.scaling_group:
            return "this instance is not in an Auto Scaling group"
        # CancelInstanceRefresh has no harmless form, because it would cancel a real refresh.
        case ["autoscaling", _] if operation != "CancelInstanceRefresh":
            parameters = build_autoscaling_parameters(operation, resources.scaling_group)
        case ["ssm" | "secretsmanager" | "logs", _] if not resources.ring:
            return "the ring name is unknown; pass --ring NAME"
        case ["ssm", "GetParameter"]:
            parameter_name = "ring-key" if feature == "ring-key" else UNUSED_NAME
            parameters = {"Name": f"/stead/{resources.ring}/{parameter_name}"}
        case ["secretsmanager", "GetSecretValue"]:
            parameters = {"SecretId": f"stead/{resources.ring}/{UNUSED_NAME}"}
        case ["cloudwatch" | "events" | "logs", _]:
            parameters = build_monitoring_parameters(operation, resources.ring)
        case _:
            return "cannot be tested without side effects"
    return HarmlessCall(service=service, operation=operation, parameters=parameters)


def build_monitoring_parameters(operation: str, ring: str) -> Mapping[str, object]:
    if operation == "DescribeAlarms":
        return {"MaxRecords": 1}
    if operation == "PutEvents":  # The event has no type, so AWS rejects it.
        return {"Entries": [{"Source": UNUSED_NAME}]}
    parameters: dict[str, object] = {
        "logGroupName": f"/stead/{ring}/{UNUSED_NAME}",
        "logStreamName": UNUSED_NAME,
    }
    if operation == "PutLogEvents":
        parameters["logEvents"] = [{"timestamp": 0, "message": UNUSED_NAME}]
    return parameters


def build_autoscaling_parameters(operation: str, group: str) -> Mapping[str, object]:
    if operation == "DescribeAutoScalingInstances":
        return {"InstanceIds": [UNUSED_INSTANCE_ID]}
    if operation == "DescribeAutoScalingGroups":
        return {"AutoScalingGroupNames": [group]}
    parameters = {"AutoScalingGroupName": group}
    if operation in ("CompleteLifecycleAction", "RecordLifecycleActionHeartbeat"):
        parameters |= {"LifecycleHookName": UNUSED_NAME, "InstanceId": UNUSED_INSTANCE_ID}
    if operation == "CompleteLifecycleAction":
        parameters["LifecycleActionResult"] = "CONTINUE"
    return parameters


def classify_access(error: SteadError | None) -> tuple[Access, str]:
    """Return the access that a test call's outcome implies, and the reason."""
    if isinstance(error, DeniedError) and error.data.get("code") in ACCESS_DENIED_CODES:
        return Access.DENIED, str(error.data.get("why", ""))
    # Other rejections, such as invalid credentials, reveal nothing about the permission.
    if isinstance(error, (DeniedError, UnavailableError)):
        return Access.UNKNOWN, error.cause
    return Access.ALLOWED, ""
