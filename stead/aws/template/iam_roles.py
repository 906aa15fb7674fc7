"""Build the hosts' IAM roles from supervisor/features/clouds/aws/permissions.toml.

Where AWS allows it, each permission is restricted to this ring, either by resource or by a tag
condition. AWS does not support such restrictions for Describe and List calls.

A *feature* is a table of that file, such as `ring-key`, which lists IAM actions. A *scope* is the
resource and the condition of a statement. `fleet` has the template's options, and `fleet.role` is
the role of a fleet file, such as `web`, whose hosts get the IAM role.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from stead.aws.template.elements import IamScope, Resource, Statement, Value, ref, resource
from stead.aws.template.launch_report import name_failure_parameter
from stead.aws.template.options import PARAMETER_PREFIX, RING_TAG, S3_WHEEL, Fleet
from stead.aws.template.service_roles import list_service_role_arns
from supervisor.features.clouds.aws.permissions import OPTIONAL_FEATURES

# Maps each feature to its actions, and each action to the reason it is needed.
type Permissions = Mapping[str, Mapping[str, str]]
POLICY_NAME: Final = "stead"  # The inline policy of each IAM role.
# Read-only actions, such as `ec2:DescribeInstances`.
READ_ACTIONS: Final = re.compile(
    r"(ec2|autoscaling|elasticloadbalancing|cloudwatch|servicediscovery):(Describe|List|Get)\w+|route53:GetChange"
)
UNSCOPED_ACTIONS: Final = frozenset({"route53:ListHostedZonesByName", "route53:CreateHealthCheck"})
# The calls of AWS's SSM Agent. The managed policy AmazonSSMManagedInstanceCore is not used, because
# it would also let a host read every parameter in the account, including the keys of other rings.
SESSION_MANAGER_ACTIONS: Final = (
    "ssm:UpdateInstanceInformation",
    "ssmmessages:CreateControlChannel",
    "ssmmessages:CreateDataChannel",
    "ssmmessages:OpenControlChannel",
    "ssmmessages:OpenDataChannel",
)
BACKUP_PREFIX: Final = "backups"
REGION_AND_ACCOUNT: Final = "${AWS::Region}:${AWS::AccountId}"


def choose_scope(action: str, fleet: Fleet, feature: str = "") -> IamScope:
    """Return the IAM resource and condition for an action.

    Raise KeyError if no scope is defined for the action's service.
    """
    if feature == "ring-key":
        return build_parameter_scope(action, fleet.ring_key_parameter)
    if feature == "ring-snapshot":
        return _choose_snapshot_scope(action, fleet)
    if feature == "backups":
        is_for_bucket = action in ("s3:ListBucket", "s3:GetBucketLocation")
        objects = "" if is_for_bucket else f"/{BACKUP_PREFIX}/*"
        return {"Resource": arn(f"s3:::${{RingBucket}}{objects}")}
    if action == "ec2:AttachVolume":
        return build_attachment_scope(f"{fleet.ring}-{fleet.host_label}")
    if feature == "service-roles":
        return {"Resource": list_service_role_arns(fleet)}
    if feature == "launch" and action == "ssm:PutParameter":
        return {
            "Resource": arn(
                f"ssm:{REGION_AND_ACCOUNT}:parameter{name_failure_parameter(fleet.ring)}"
            )
        }
    if READ_ACTIONS.fullmatch(action) or action in UNSCOPED_ACTIONS:
        return {"Resource": "*"}
    if action.endswith("HealthCheck"):
        return {"Resource": arn("route53:::healthcheck/*")}
    service, _, _operation = action.partition(":")
    return _choose_service_scope(service, fleet)


def build_attachment_scope(name: str) -> IamScope:
    """Limit attachments to the instances and volumes with this Name tag."""
    return {
        "Resource": [arn(f"ec2:{REGION_AND_ACCOUNT}:{kind}/*") for kind in ("instance", "volume")],
        "Condition": {"StringEquals": {"aws:ResourceTag/Name": name}},
    }


def _choose_snapshot_scope(action: str, fleet: Fleet) -> IamScope:
    """Allow the snapshot, the role's own key pair, and reading the other roles' public keys."""
    if action == "s3:ListBucket":
        return {"Resource": arn("s3:::${RingBucket}")}
    snapshot, own = (
        url.replace("s3://", "s3:::") for url in (fleet.snapshot_url, fleet.role_key_url)
    )
    if not own:
        return {"Resource": arn(snapshot)}
    public = f"{own.rpartition('/')[0]}/*" if action == "s3:GetObject" else own
    return {"Resource": [arn(snapshot), arn(f"{own}.key"), arn(f"{public}.pub")]}


def _choose_service_scope(service: str, fleet: Fleet) -> IamScope:
    """Return the scope that limits the actions of an AWS service to the ring's own resources."""
    ring_tag_condition = {"StringEquals": {f"aws:ResourceTag/{RING_TAG}": fleet.ring}}
    if service == "elasticloadbalancing" and fleet.existing_target_group:
        return {"Resource": fleet.existing_target_group}
    secret_prefix = PARAMETER_PREFIX.removeprefix("/")
    scopes: dict[str, IamScope] = {
        "autoscaling": {
            "Resource": arn(f"autoscaling:{REGION_AND_ACCOUNT}:autoScalingGroup:*"),
            "Condition": ring_tag_condition,
        },
        "cloudformation": {"Resource": ref("AWS::StackId")},
        "elasticloadbalancing": {
            "Resource": arn(f"elasticloadbalancing:{REGION_AND_ACCOUNT}:targetgroup/*"),
            "Condition": ring_tag_condition,
        },
        "route53": {"Resource": arn(f"route53:::hostedzone/{fleet.dns_zone}")},
        "servicediscovery": {
            "Resource": arn(f"servicediscovery:{REGION_AND_ACCOUNT}:service/*"),
            "Condition": ring_tag_condition,
        },
        "ssm": _build_secrets_scope(f"ssm:{REGION_AND_ACCOUNT}:parameter{PARAMETER_PREFIX}", fleet),
        "secretsmanager": _build_secrets_scope(
            f"secretsmanager:{REGION_AND_ACCOUNT}:secret:{secret_prefix}", fleet
        ),
        # The second ARN is for `stead aws doctor`, which probes a nonexistent log group.
        "logs": {
            "Resource": [
                arn(f"logs:{REGION_AND_ACCOUNT}:log-group:{name}")
                for name in (f"{fleet.log_group}:*", f"{PARAMETER_PREFIX}/{fleet.ring}/*")
            ]
        },
        "events": {"Resource": [build_bus_arn(bus) for bus in fleet.event_buses]},
        "sts": {"Resource": list(fleet.member_roles)},
    }
    return scopes[service]


def _build_secrets_scope(prefix: str, fleet: Fleet) -> IamScope:
    """Allow the names under `RING/`, and those under `RING.ROLE/` for that role alone."""
    shared = arn(f"{prefix}/{fleet.ring}/*")
    if fleet.role is None:
        return {"Resource": shared}
    return {"Resource": [shared, arn(f"{prefix}/{fleet.ring}.{fleet.role.name}/*")]}


def build_bus_arn(bus: str) -> Value:
    """Return the ARN of an event bus that is given by name or by ARN."""
    if bus.startswith("arn:"):
        return bus
    return arn(f"events:{REGION_AND_ACCOUNT}:event-bus/{bus}")


def build_parameter_scope(action: str, name: str) -> IamScope:
    """Limit an action to one SSM parameter, which may be created but never overwritten."""
    scope: IamScope = {"Resource": arn(f"ssm:{REGION_AND_ACCOUNT}:parameter{name}")}
    if action == "ssm:PutParameter":
        scope["Condition"] = {"StringNotEquals": {"ssm:Overwrite": "true"}}
    return scope


def arn(rest: str) -> dict[str, str]:
    return {"Fn::Sub": f"arn:${{AWS::Partition}}:{rest}"}


def build_host_statements(permissions: Permissions, fleet: Fleet) -> list[Statement]:
    """Return one IAM statement for each combination of feature and scope."""
    result: list[Statement] = []
    for feature, actions in permissions.items():
        if not is_feature_used(feature, fleet):
            continue
        by_scope = _group_actions_by_scope(actions, fleet, feature)
        # The statements of the feature `ring-key` get the IDs RingKey, RingKey2 and so on.
        base_id = "".join(word.capitalize() for word in feature.split("-"))
        for number, (scope, names) in enumerate(by_scope, 1):
            statement_id = base_id if number == 1 else f"{base_id}{number}"
            result.append({"Sid": statement_id, "Effect": "Allow", "Action": names, **scope})
    return result


def _group_actions_by_scope(
    actions: Mapping[str, str], fleet: Fleet, feature: str
) -> list[tuple[IamScope, list[str]]]:
    """Return (scope, actions) pairs for the needed actions. A scope cannot be a dictionary key."""
    groups: list[tuple[IamScope, list[str]]] = []
    for action in actions:
        if not is_action_needed(action, fleet, feature):
            continue
        action_scope = choose_scope(action, fleet, feature)
        for scope, scope_actions in groups:
            if scope == action_scope:
                scope_actions.append(action)
                break
        else:
            groups.append((action_scope, [action]))
    return groups


def is_action_needed(action: str, fleet: Fleet, feature: str) -> bool:
    """Return whether the fleet's options require the action.

    Actions for features that operators can enable later, such as alarms and secrets, are always
    allowed.
    """
    setting_by_service: dict[str, object] = {
        "sts": fleet.has_service_roles if feature == "service-roles" else fleet.member_roles,
        "logs": fleet.cloudwatch,
        "events": fleet.event_buses,
    }
    return bool(setting_by_service.get(action.partition(":")[0], True))


def is_feature_used(feature: str, fleet: Fleet) -> bool:
    """Return whether hosts get a feature's permissions. A feature without a setting is used."""
    setting_by_feature: dict[str, object] = {
        "backups": fleet.own_stack,
        "balancers": fleet.port,
        "dns": fleet.dns_zone,
        "dns-namespace": fleet.dns_namespace,
        "ring-key": not fleet.fingerprint,
        "ring-snapshot": fleet.snapshot_url,
        "volume": fleet.volume_gib,
    }
    return feature not in OPTIONAL_FEATURES and bool(setting_by_feature.get(feature, True))


def build_wheel_statements(fleet: Fleet) -> list[Statement]:
    """Return the IAM statements that let a new host download the wheel from S3."""
    if not (match := S3_WHEEL.fullmatch(fleet.wheel)):
        return []
    bucket, key = match.groups()
    return [
        {
            "Sid": "Wheel",
            "Effect": "Allow",
            "Action": ["s3:GetObject"],
            "Resource": arn(f"s3:::{bucket}/{key}"),
        }
    ]


def build_session_manager_statements(fleet: Fleet) -> list[Statement]:
    """Return the IAM statements that let operators log in to an instance without an open port."""
    if not fleet.session_manager:
        return []
    actions = list(SESSION_MANAGER_ACTIONS)
    return [{"Sid": "SessionManager", "Effect": "Allow", "Action": actions, "Resource": "*"}]


def build_role(name: str, statements: list[Statement]) -> dict[str, Resource]:
    """Return an IAM role with its policy and instance profile."""
    trust = {
        "Effect": "Allow",
        "Principal": {"Service": "ec2.amazonaws.com"},
        "Action": "sts:AssumeRole",
    }
    resources = {
        f"{name}Role": resource(
            "IAM::Role",
            {"AssumeRolePolicyDocument": {"Version": "2012-10-17", "Statement": [trust]}},
        ),
        f"{name}Profile": resource("IAM::InstanceProfile", {"Roles": [ref(f"{name}Role")]}),
    }
    if statements:
        policy = {"Version": "2012-10-17", "Statement": statements}
        resources[f"{name}Policy"] = resource(
            "IAM::Policy",
            {"PolicyName": POLICY_NAME, "Roles": [ref(f"{name}Role")], "PolicyDocument": policy},
        )
    return resources
