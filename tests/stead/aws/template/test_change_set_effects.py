"""Tests for `stead aws template --compare`, which previews a CloudFormation stack update.

It reports which resources the update would replace, and what that would interrupt.
"""

from __future__ import annotations

import json
import os
from typing import Any

import pytest

from stead.aws.template.change_set_effects import Effect, read_changes
from tests.support import forked
from tests.support.aws.fake_aws import AwsProxy
from tests.support.aws.fleets import WHEEL


def make_change(name: str, kind: str, action: str = "Modify", **fields: Any) -> dict[str, Any]:
    return {
        "Type": "Resource",
        "ResourceChange": {
            "Action": action,
            "LogicalResourceId": name,
            "ResourceType": f"AWS::{kind}",
            **fields,
        },
    }


def make_detail(name: str, recreation: str) -> dict[str, Any]:
    return {
        "Target": {"Attribute": "Properties", "Name": name, "RequiresRecreation": recreation},
        "Evaluation": "Static",
    }


CHANGE_SET = [
    make_change("Logs", "Logs::LogGroup", "Add"),
    make_change(
        "HostTemplate",
        "EC2::LaunchTemplate",
        Replacement="False",
        Details=[make_detail("LaunchTemplateData", "Never")],
    ),
    make_change("DepotBucket", "S3::Bucket", "Remove", PolicyAction="Retain"),
    make_change(
        "Targets",
        "ElasticLoadBalancingV2::TargetGroup",
        Replacement="True",
        Details=[make_detail("Port", "Always"), make_detail("Tags", "Never")],
    ),
    make_change(
        "Depot",
        "EC2::Instance",
        Replacement="Conditional",
        Details=[make_detail("UserData", "Conditionally")],
    ),
    make_change("Listener", "ElasticLoadBalancingV2::Listener", "Dynamic"),
]


def test_changes_are_classified_and_replacements_are_listed_first() -> None:
    changes = read_changes(CHANGE_SET)
    assert [(change.name, change.effect) for change in changes] == [
        ("Targets", Effect.REPLACED),
        ("Depot", Effect.PERHAPS_REPLACED),
        ("Listener", Effect.PERHAPS_REPLACED),
        ("DepotBucket", Effect.REMOVED),
        ("HostTemplate", Effect.CHANGED),
        ("Logs", Effect.ADDED),
    ]


def test_replacement_reports_its_cause_and_impact() -> None:
    rows = {change.name: change.to_row() for change in read_changes(CHANGE_SET)}
    assert (rows["Targets"]["properties"], rows["Targets"]["interrupts"][:13]) == (
        "Port",
        "requests fail",
    )
    assert (
        rows["HostTemplate"]["interrupts"]
        == "applies to new hosts only; existing hosts are unchanged"
    )
    assert rows["DepotBucket"]["interrupts"] == "the resource is retained outside the stack"


def test_an_upgrade_that_detaches_the_volume_names_the_manual_steps() -> None:
    (removal,) = read_changes(
        [
            make_change(
                "DepotVolumeAttachment", "EC2::VolumeAttachment", "Remove", PolicyAction="Delete"
            )
        ]
    )
    assert "stop the depot first, and replace all hosts" in removal.interruption


def compare(*options: str) -> Any:
    return forked.stead(
        "aws",
        "template",
        "--wheel",
        WHEEL,
        "--port=0",
        "--compare=fleet",
        *options,
        env=dict(os.environ),
    )


@pytest.mark.slow
def test_a_template_is_compared_with_the_running_stack(aws: AwsProxy) -> None:
    """moto does not report replacements, so the test adds one to its response."""
    # Before the stack exists, the command exits with 5 (not found).
    missing = compare()
    assert (missing.returncode, "stack fleet does not exist" in missing.stderr) == (5, True), (
        missing.stderr
    )
    generated = forked.stead(
        "aws", "template", "--wheel", WHEEL, "--port=0", "--json", env=dict(os.environ)
    )
    boto3 = pytest.importorskip("boto3")
    cloudformation = boto3.client("cloudformation", endpoint_url=aws.url, region_name="eu-west-1")
    hosts = [{"ParameterKey": "Hosts", "ParameterValue": "5"}]
    cloudformation.create_stack(
        StackName="fleet",
        TemplateBody=generated.stdout,
        Parameters=hosts,
        Capabilities=["CAPABILITY_IAM"],
    )

    replaced = "<LogicalResourceId>HostGroup</LogicalResourceId>"
    aws.edit_responses(
        "DescribeChangeSet",
        lambda text: text.replace(replaced, f"{replaced}<Replacement>True</Replacement>"),
    )
    result = compare("--ring=other", "--cloudwatch", "--json")
    assert result.returncode == 0, result.stderr
    changes = {row["resource"]: row["change"] for row in json.loads(result.stdout)}
    assert (changes["Logs"], changes["HostGroup"], changes["HostTemplate"]) == (
        "added",
        "replaced",
        "changed in place",
    )
    # The preview leaves no change set behind and does not update the stack.
    assert cloudformation.list_change_sets(StackName="fleet")["Summaries"] == []
    (stack,) = cloudformation.describe_stacks(StackName="fleet")["Stacks"]
    assert stack["StackStatus"] == "CREATE_COMPLETE"


def test_changing_subnets_warns_that_hosts_are_replaced() -> None:
    group = make_change(
        "HostScaling",
        "AutoScaling::AutoScalingGroup",
        Replacement="False",
        Details=[make_detail("VPCZoneIdentifier", "Never")],
    )
    assert "are replaced" in read_changes([group])[0].interruption
