"""`stead ring join --explain`: an operator sees each instance, why it is tried or not, and what is
missing.
"""

import json
import os

import pytest

from tests.support import forked
from tests.support.aws.fake_aws import query_error
from tests.support.aws.join_source import launch, run

pytestmark = pytest.mark.slow


def explain(*arguments):
    return forked.stead("ring", "join", "--explain", *arguments, env=dict(os.environ), timeout_s=60)


def test_each_instance_of_a_source_without_a_supervisor(aws, imds):
    async def work(connection, _):
        made = list(await launch(connection, 3, ring="prod"))
        await connection.call("ec2", "StopInstances", InstanceIds=made[:1])
        return made

    made, _ = run(work)
    imds.be(made[1])
    done = explain("ec2:tag:ring=prod", "--json")
    assert done.returncode == 0, done.stderr
    (source,) = json.loads(done.stdout)
    assert {
        each["candidate"]: (each["accepted"], each["because"]) for each in source["candidates"]
    } == {
        made[0]: (False, "it is stopped"),
        made[1]: (False, "it is this host"),
        made[2]: (True, "it is running"),
    }


def test_a_missing_permission_is_named_and_the_other_sources_are_shown(aws):
    aws.refuse("DescribeInstances", query_error("UnauthorizedOperation", status=403))
    done = explain("ec2:tag:ring=prod", "192.0.2.7")
    assert done.returncode == 7
    assert "192.0.2.7:9638" in done.stdout
    assert "next: allow ec2:DescribeInstances in the role's policy" in done.stderr


def test_a_role_that_may_not_be_assumed_is_named(aws):
    aws.refuse("AssumeRole", query_error("AccessDenied", status=403))
    done = explain("ec2:tag:ring=prod,role=arn:aws:iam::210987654321:role/find")
    assert "allow sts:AssumeRole on arn:aws:iam::210987654321:role/find" in done.stderr


@pytest.mark.parametrize(
    ("state", "words"),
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
def test_a_metadata_service_that_does_not_work_is_named_where_it_is_needed(
    aws, imds, monkeypatch, state, words
):
    """`ec2:asg` needs to know this instance; a tag in a named region does not."""
    run(lambda connection, _: launch(connection, 1, ring="prod"))
    imds.be("i-1")
    for name, value in state.items():
        setattr(imds, name, value)
    done = explain("ec2:asg", "ec2:tag:ring=prod")
    assert done.returncode == 7
    assert words in done.stderr
    assert done.stderr.count("warning") == 1
    assert "it is running" in done.stdout
