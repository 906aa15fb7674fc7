"""Check that the resources of a fleet's stack still have the settings of the last applied file.

The hosts cannot see these, so `stead apply` and `stead status` ask AWS themselves.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from stead.aws.template.data_and_hosts_stacks import read_mark
from stead.aws.template.elements import Template
from stead.aws.template.iam_roles import POLICY_NAME
from stead.aws.template.options import RING_TAG
from stead.aws.template.stack_record import StackRecord, StackSettings, name_hosts_stack
from stead.files.aws_roles import AwsRole
from stead.targets.aws import cloudformation
from stead.targets.aws.account import Account
from stead.targets.aws.core.ingress_drift import compare_groups, list_group_names
from stead.targets.aws.core.role_drift import (
    Difference,
    RoleResources,
    compare_gateways,
    compare_role,
)
from stead.targets.cloud import Instance
from steadlib.errors import NotFoundError, SteadError, UnavailableError
from supervisor.fleet.core.status_types import Problem
from supervisor.health.core.observations import ProblemKind
from supervisor.model.verdict import Level

UNDO: Final = "undo that change in the AWS account"
RENEW: Final = "run stead apply; if the instance stays, raise the role's aws.generation"


def check_stack(
    account: Account, ring: str, instances: Mapping[str, Instance]
) -> list[Problem] | None:
    """Return the stack's problems, or None if `stead apply` has not created a stack."""
    name = name_hosts_stack(ring)
    try:
        if (stack := cloudformation.fetch_idle_stack(account, name, may_wait=False)) is None:
            return None
        cloudformation.require_usable(stack)
        template = cloudformation.fetch_template(account, stack)
        settings = msgspec.convert(read_mark(name, template), StackRecord).settings
        return [
            *_list_problems(account, settings, stack.outputs, instances),
            *_check_security_groups(account, stack, template),
        ]
    except SteadError as error:
        text = f"the AWS resources cannot be checked: {error}"
        return [_build_problem(Level.UNVERIFIED, text, error.next or "stead status")]


def require_intact_stack(account: Account, ring: str, instances: Mapping[str, Instance]) -> None:
    if problems := check_stack(account, ring, instances):
        raise UnavailableError(
            f"stack {name_hosts_stack(ring)}",
            f"has not passed its checks: {'; '.join(problem.text for problem in problems)}",
            next=problems[0].next_step,
        )


def _list_problems(
    account: Account,
    settings: StackSettings,
    outputs: Mapping[str, str],
    instances: Mapping[str, Instance],
) -> Iterator[Problem]:
    if settings.nat_gateways:
        filters = [{"Name": f"tag:{RING_TAG}", "Values": [settings.ring]}]
        rows = account.read_pages("ec2", "DescribeNatGateways", "NatGateways", Filter=filters)
        yield from (_report("the network", item) for item in compare_gateways(settings, rows))
    for role in settings.roles:
        found = _fetch_role(account, role, outputs[f"{role.id_prefix}Group"], instances)
        for item in compare_role(settings, role, found):
            yield _report(f"the role {role.name}", item)


def _check_security_groups(
    account: Account, stack: cloudformation.Stack, template: Template
) -> list[Problem]:
    resources = account.read_pages(
        "cloudformation", "ListStackResources", "StackResourceSummaries", StackName=stack.id
    )
    ids = {row["LogicalResourceId"]: row.get("PhysicalResourceId", "") for row in resources}
    group_ids = {name: ids[name] for name in list_group_names(template)}
    # Unlike `GroupIds`, a filter accepts the ID of a deleted group.
    filters = [{"Name": "group-id", "Values": list(group_ids.values())}]
    groups = account.read_pages("ec2", "DescribeSecurityGroups", "SecurityGroups", Filters=filters)
    differences = compare_groups(template, group_ids, groups)
    return [_build_problem(Level.FAILED, text, UNDO) for text in differences]


def _fetch_role(
    account: Account, role: AwsRole, group: str, instances: Mapping[str, Instance]
) -> RoleResources:
    groups = account.call(
        "autoscaling", "DescribeAutoScalingGroups", AutoScalingGroupNames=[group]
    )["AutoScalingGroups"]
    policies = []
    if groups and role.numbers.get("scale_cpu"):
        policies = account.read_pages(
            "autoscaling", "DescribePolicies", "ScalingPolicies", AutoScalingGroupName=group
        )
    return RoleResources(
        group=groups[0] if groups else None,
        policies=policies,
        instance_settings={key: item.settings for key, item in instances.items()},
        has_iam_role=_has_iam_role(account, role),
        permissions=_read_policy(account, role) if role.service_roles else "",
    )


def _has_iam_role(account: Account, role: AwsRole) -> bool:
    try:
        account.call("iam", "GetRole", RoleName=role.iam_role)
    except NotFoundError:
        return False
    return True


def _read_policy(account: Account, role: AwsRole) -> str:
    """Return the text of the IAM role's policy, or "" if either does not exist."""
    try:
        reply = account.call("iam", "GetRolePolicy", RoleName=role.iam_role, PolicyName=POLICY_NAME)
    except NotFoundError:
        return ""
    return json.dumps(reply["PolicyDocument"])


def _report(subject: str, difference: Difference) -> Problem:
    advice = f"{UNDO}, or change aws.{difference.key} in the file"
    if difference.needs_replacement:
        advice = RENEW
    return _build_problem(Level.FAILED, f"{subject}: {difference.text}", advice)


def _build_problem(level: Level, text: str, advice: str) -> Problem:
    return Problem(
        kind=ProblemKind.DRIFT,
        level=level,
        group="",
        hosts=(),
        text=text,
        symptoms=(),
        next_step=advice,
    )
