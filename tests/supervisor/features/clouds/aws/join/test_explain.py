"""Tests for `stead ring join --explain`, which shows why each EC2 instance is or is not tried."""

import json
import os

import pytest

from tests.support import forked
from tests.support.aws.fake_aws import query_error
from tests.support.aws.join_source import launch, run

pytestmark = pytest.mark.slow


def explain(*arguments):
    return forked.stead("ring", "join", "--explain", *arguments, env=dict(os.environ), timeout_s=60)


def test_candidates_are_explained_without_a_running_supervisor(aws, imds):
    async def scenario(connection, _):
        instance_ids = list(await launch(connection, 3, ring="prod"))
        await connection.call("ec2", "StopInstances", InstanceIds=instance_ids[:1])
        return instance_ids

    instance_ids, _ = run(scenario)
    imds.set_instance(instance_ids[1])
    result = explain("ec2:tag:ring=prod", "--json")
    assert result.returncode == 0, result.stderr
    (source,) = json.loads(result.stdout)
    assert {
        row["candidate"]: (row["accepted"], row["because"]) for row in source["candidates"]
    } == {
        instance_ids[0]: (False, "it is stopped"),
        instance_ids[1]: (False, "it is this host"),
        instance_ids[2]: (True, "it is running"),
    }


def test_a_missing_permission_is_named_and_the_other_sources_are_shown(aws):
    aws.stub_response("DescribeInstances", query_error("UnauthorizedOperation", status=403))
    result = explain("ec2:tag:ring=prod", "192.0.2.7")
    assert result.returncode == 7
    assert "192.0.2.7:9638" in result.stdout
    assert "next: allow ec2:DescribeInstances in the role's policy" in result.stderr


def test_a_role_that_may_not_be_assumed_is_named(aws):
    aws.stub_response("AssumeRole", query_error("AccessDenied", status=403))
    result = explain("ec2:tag:ring=prod,role=arn:aws:iam::210987654321:role/find")
    assert "allow sts:AssumeRole on arn:aws:iam::210987654321:role/find" in result.stderr


@pytest.mark.parametrize(
    ("state", "message"),
    [
        (
            {"off": True},
            (
                "is disabled for this instance; next: aws ec2 modify-instance-metadata-options "
                "--http-endpoint enabled"
            ),
        ),
        ({"v1_only": True}, "it does not support IMDSv2, which Stead requires"),
        ({"wait_s": 3.0}, "did not respond within 2 s"),
        ({"token_s": -1.0}, "hop limit must be 2"),
    ],
)
def test_metadata_service_failure_is_reported_only_for_sources_that_need_it(
    aws, imds, monkeypatch, state, message
):
    """`ec2:asg` needs the local instance's identity, but a tag in a known region does not."""
    run(lambda connection, _: launch(connection, 1, ring="prod"))
    imds.set_instance("i-1")
    for name, value in state.items():
        setattr(imds, name, value)
    result = explain("ec2:asg", "ec2:tag:ring=prod")
    assert result.returncode == 7
    assert message in result.stderr
    assert result.stderr.count("warning") == 1
    assert "it is running" in result.stdout
