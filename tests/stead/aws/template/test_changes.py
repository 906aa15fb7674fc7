"""What an update of a running stack replaces, as AWS says it, and what that interrupts."""

from __future__ import annotations

import json
import os
from typing import Any

import pytest

from stead.aws.template.changes import Effect, read_changes
from tests.support import forked
from tests.support.aws.fake_aws import Front
from tests.support.aws.fleets import WHEEL


def change(name: str, kind: str, action: str = "Modify", **more: Any) -> dict[str, Any]:
    return {
        "Type": "Resource",
        "ResourceChange": {
            "Action": action,
            "LogicalResourceId": name,
            "ResourceType": f"AWS::{kind}",
            **more,
        },
    }


def detail(name: str, recreation: str) -> dict[str, Any]:
    return {
        "Target": {"Attribute": "Properties", "Name": name, "RequiresRecreation": recreation},
        "Evaluation": "Static",
    }


ANSWER = [
    change("Logs", "Logs::LogGroup", "Add"),
    change(
        "HostTemplate",
        "EC2::LaunchTemplate",
        Replacement="False",
        Details=[detail("LaunchTemplateData", "Never")],
    ),
    change("DepotBucket", "S3::Bucket", "Remove", PolicyAction="Retain"),
    change(
        "Targets",
        "ElasticLoadBalancingV2::TargetGroup",
        Replacement="True",
        Details=[detail("Port", "Always"), detail("Tags", "Never")],
    ),
    change(
        "Depot",
        "EC2::Instance",
        Replacement="Conditional",
        Details=[detail("UserData", "Conditionally")],
    ),
    change("Listener", "ElasticLoadBalancingV2::Listener", "Dynamic"),
]


def test_each_resource_has_its_effect_and_replacements_come_first() -> None:
    found = read_changes(ANSWER)
    assert [(each.name, each.effect) for each in found] == [
        ("Targets", Effect.REPLACED),
        ("Depot", Effect.PERHAPS_REPLACED),
        ("Listener", Effect.PERHAPS_REPLACED),
        ("DepotBucket", Effect.REMOVED),
        ("HostTemplate", Effect.CHANGED),
        ("Logs", Effect.ADDED),
    ]


def test_a_replacement_names_its_reason_and_what_it_interrupts() -> None:
    rows = {each.name: each.to_row() for each in read_changes(ANSWER)}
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
        [change("DepotVolumeAttachment", "EC2::VolumeAttachment", "Remove", PolicyAction="Delete")]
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
def test_a_template_is_compared_with_the_running_stack(aws: Front) -> None:
    """moto says nothing of replacements, so this test adds what AWS says of a security group with
    another description.
    """
    missing = compare()
    assert (missing.returncode, "stack fleet: does not exist" in missing.stderr) == (5, True), (
        missing.stderr
    )
    made = forked.stead(
        "aws", "template", "--wheel", WHEEL, "--port=0", "--json", env=dict(os.environ)
    )
    boto3 = pytest.importorskip("boto3")
    cloudformation = boto3.client("cloudformation", endpoint_url=aws.url, region_name="eu-west-1")
    hosts = [{"ParameterKey": "Hosts", "ParameterValue": "5"}]
    cloudformation.create_stack(
        StackName="fleet",
        TemplateBody=made.stdout,
        Parameters=hosts,
        Capabilities=["CAPABILITY_IAM"],
    )

    replaced = "<LogicalResourceId>HostGroup</LogicalResourceId>"
    aws.change(
        "DescribeChangeSet",
        lambda text: text.replace(replaced, f"{replaced}<Replacement>True</Replacement>"),
    )
    done = compare("--ring=other", "--cloudwatch", "--json")
    assert done.returncode == 0, done.stderr
    found = {row["resource"]: row["change"] for row in json.loads(done.stdout)}
    assert (found["Logs"], found["HostGroup"], found["HostTemplate"]) == (
        "added",
        "replaced",
        "changed in place",
    )
    assert cloudformation.list_change_sets(StackName="fleet")["Summaries"] == []
    (stack,) = cloudformation.describe_stacks(StackName="fleet")["Stacks"]
    assert stack["StackStatus"] == "CREATE_COMPLETE"


def test_other_subnets_replace_hosts_although_the_group_stays() -> None:
    group = change(
        "HostScaling",
        "AutoScaling::AutoScalingGroup",
        Replacement="False",
        Details=[detail("VPCZoneIdentifier", "Never")],
    )
    assert "are replaced" in read_changes([group])[0].interruption
