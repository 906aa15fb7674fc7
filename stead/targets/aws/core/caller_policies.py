"""Build the IAM policies for the callers of `stead apply`, from the features `plan` and `apply`.

- The *plan* policy allows `stead apply --dry-run`, and no change to a stack, a host or the ring.
- The *apply* policy allows all commands for one fleet.
- The *stack* policy has what CloudFormation does on the caller's behalf. It is separate because of
  the size limit of a policy.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from msgspec import Struct

from stead.aws.template.data_and_hosts_stacks import PREVIEW_PREFIX, TEMPLATE_PREFIX
from stead.aws.template.iam_roles import Permissions
from stead.aws.template.launch_report import name_failure_parameter
from stead.aws.template.options import RING_TAG, name_ring_key_parameter
from stead.aws.template.plan_login import PLAN_USER, SSH_DOCUMENT
from stead.aws.template.stack_record import (
    BUNDLE_PREFIX,
    name_data_stack,
    name_hosts_stack,
    name_key_parameter,
    name_login_document,
)
from stead.targets.aws.core.resource_actions import ACTIONS_BY_TYPE, READ_ACTIONS

Policy = dict[str, Any]
Scope = dict[str, Any]  # The resources and the conditions of a statement.
ANYWHERE: Final[Scope] = {"Resource": "*"}
VIA_CLOUDFORMATION: Final = {
    "Condition": {"ForAnyValue:StringEquals": {"aws:CalledVia": "cloudformation.amazonaws.com"}}
}
# AWS cannot restrict these to one fleet.
UNSCOPED_ACTIONS: Final = frozenset(
    {
        "autoscaling:DescribeAutoScalingGroups",
        "autoscaling:DescribeInstanceRefreshes",
        "autoscaling:DescribePolicies",
        "ec2:DescribeInstances",
        "ec2:DescribeNatGateways",
        "ec2:DescribeSecurityGroups",
        "ec2:DescribeVolumes",
        "elasticloadbalancing:DescribeTargetHealth",
        "route53:ListHostedZones",
        "route53:ListResourceRecordSets",
        "ssmmessages:OpenDataChannel",
    }
)


class Names(Struct, frozen=True):
    """The place of one fleet, from which the ARNs of its resources follow."""

    ring: str
    account: str
    region: str

    def build_arn(self, service: str, resource: str) -> str:
        return f"arn:aws:{service}:{self.region}:{self.account}:{resource}"

    @property
    def bucket(self) -> str:
        return f"arn:aws:s3:::{name_data_stack(self.ring)}-ringbucket-*"

    @property
    def images(self) -> str:
        """The public parameters that name the latest images."""
        return f"arn:aws:ssm:{self.region}::parameter/aws/service/*"

    @property
    def roles(self) -> list[str]:
        """The default IAM roles of the hosts, and the roles and profiles that the stack names."""
        generated = name_hosts_stack("*")  # CloudFormation may cut the stack's name short.
        names = (f"role/stead.{self.ring}.*", f"role/{generated}", f"instance-profile/{generated}")
        return [f"arn:aws:iam::{self.account}:{name}" for name in names]


def build_caller_policy(permissions: Permissions, names: Names, *, may_apply: bool) -> Policy:
    actions = [*permissions["plan"], *(permissions["apply"] if may_apply else ())]
    pairs = [
        (action, scope)
        for action in actions
        for scope in list_scopes(action, names, may_apply=may_apply)
    ]
    if not may_apply:  # CloudFormation reads the template of a preview, and a warm pool's image.
        objects = {"Resource": f"{names.bucket}/{PREVIEW_PREFIX}/*"}
        pairs.append(("s3:GetObject", objects | VIA_CLOUDFORMATION))
        pairs.append(("ssm:GetParameters", {"Resource": names.images} | VIA_CLOUDFORMATION))
    return to_policy(pairs)


def list_scopes(action: str, names: Names, *, may_apply: bool) -> list[Scope]:
    if action in UNSCOPED_ACTIONS:
        return [ANYWHERE]
    if action in ("ec2-instance-connect:SendSSHPublicKey", "ssm:StartSession"):
        return list_login_scopes(action, names, may_apply=may_apply)
    if action in ("ssm:ResumeSession", "ssm:TerminateSession"):
        own = {"ssm:resourceTag/aws:ssmmessages:session-id": "${aws:userid}*"}
        return [ANYWHERE | {"Condition": {"StringLike": own}}]
    if action.startswith("autoscaling:") or action == "ec2:DeleteVolume":
        in_ring = {f"aws:ResourceTag/{RING_TAG}": names.ring}
        return [ANYWHERE | {"Condition": {"StringEquals": in_ring}}]
    return [{"Resource": list_resources(action, names, may_apply=may_apply)}]


def list_login_scopes(action: str, names: Names, *, may_apply: bool) -> list[Scope]:
    """Allow the hosts and the depot, or else only the restricted login on the hosts."""
    is_session = action == "ssm:StartSession"
    tag = "ssm:resourceTag" if is_session else "aws:ResourceTag"
    matches = [{f"{tag}/{RING_TAG}": names.ring}]
    if may_apply:
        matches.append({f"{tag}/Name": f"{names.ring}-depot"})
    elif not is_session:
        matches[0]["ec2:osuser"] = PLAN_USER
    # Without this check, a session that names no document would open a shell.
    check = {"BoolIfExists": {"ssm:SessionDocumentAccessCheck": "true"}} if is_session else {}
    instances = names.build_arn("ec2", "instance/*")
    scopes: list[Scope] = [
        {"Resource": instances, "Condition": {"StringEquals": match, **check}} for match in matches
    ]
    if is_session:
        documents = [names.build_arn("ssm", f"document/{name_login_document(names.ring)}")]
        if may_apply:
            documents.append(f"arn:aws:ssm:*:*:document/{SSH_DOCUMENT}")
        scopes.append({"Resource": documents})
    return scopes


def list_resources(action: str, names: Names, *, may_apply: bool) -> list[str]:
    ring, service = names.ring, action.partition(":")[0]
    if service == "cloudformation":
        stacks = (name_data_stack(ring), name_hosts_stack(ring))
        return [names.build_arn(service, f"stack/{name}/*") for name in stacks]
    if action in ("s3:GetObject", "s3:PutObject"):
        prefixes = [PREVIEW_PREFIX, *([TEMPLATE_PREFIX, BUNDLE_PREFIX] if may_apply else [])]
        return [f"{names.bucket}/{prefix}/*" for prefix in prefixes]
    if service == "s3":
        return [names.bucket]  # The wildcard also matches the objects.
    if action in ("iam:GetRole", "iam:GetRolePolicy"):
        return [f"arn:aws:iam::{names.account}:role/*"]  # A file can name any role.
    key, failure = name_key_parameter(ring), name_failure_parameter(ring)
    external_key = name_key_parameter(ring, is_external=True)
    parameters: Mapping[str, list[str]] = {
        "ssm:GetParameter": [key, external_key, failure] if may_apply else [],
        "ssm:PutParameter": [key, external_key],
        "ssm:DeleteParameter": [key, failure, name_ring_key_parameter(ring)],
    }
    arns = [names.build_arn("ssm", f"parameter{name}") for name in parameters[action]]
    return [names.images, *arns] if action == "ssm:GetParameter" else arns


def build_stack_policy(names: Names) -> Policy:
    resources = {
        "iam:CreateServiceLinkedRole": [f"arn:aws:iam::{names.account}:role/aws-service-role/*"],
        "iam": names.roles,
        "s3": [names.bucket],
        "ssm:GetParameters": [names.images],
    }
    pairs = []
    for action in sorted({*READ_ACTIONS.split(), *" ".join(ACTIONS_BY_TYPE.values()).split()}):
        allowed = resources.get(action) or resources.get(action.partition(":")[0]) or "*"
        pairs.append((action, {"Resource": allowed} | VIA_CLOUDFORMATION))
    return to_policy(pairs)


def to_policy(pairs: Iterable[tuple[str, Scope]]) -> Policy:
    """Return a policy with one statement for all actions that have the same scope."""
    groups: list[tuple[Scope, list[str]]] = []
    for action, scope in pairs:
        actions = next((actions for other, actions in groups if other == scope), None)
        if actions is None:
            groups.append((scope, [action]))
        else:
            actions.append(action)
    statements = [{"Effect": "Allow", "Action": actions, **scope} for scope, actions in groups]
    return {"Version": "2012-10-17", "Statement": statements}
