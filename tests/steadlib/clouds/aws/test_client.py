"""Tests for the AWS client against a fake AWS: pagination, regions, roles, retries and errors.

An error's `next` is its suggested next step.
"""

import asyncio
import json
import sys

import pytest

from stead.targets.aws.account import advise_caller
from steadlib.about import advise_extra
from steadlib.clouds.aws import client
from steadlib.clouds.aws.client import Aws, CallTarget
from steadlib.errors import DeniedError, UnavailableError, UsageError
from tests.support.aws.fake_aws import query_error

pytestmark = pytest.mark.slow


def run(scenario):
    """Call an async function with a new client, and return its result and the API call counts."""

    async def main():
        connection = Aws()
        try:
            return await scenario(connection), connection.call_counts
        finally:
            await connection.close()

    return asyncio.run(main())


def list_two_pages():
    """List seven instances in pages of five, and return the page sizes and the API call counts."""

    async def scenario(connection):
        for _ in range(7):  # moto paginates by reservation, and each call creates one.
            await connection.call(
                "ec2", "RunInstances", ImageId="ami-12c6146b", MinCount=1, MaxCount=1
            )
        pages = [
            page async for page in connection.iter_pages("ec2", "DescribeInstances", MaxResults=5)
        ]
        return [len(page["Reservations"]) for page in pages]

    return run(scenario)


def test_all_pages_are_fetched(aws):
    page_sizes, _ = list_two_pages()
    assert page_sizes == [5, 2]
    assert aws.calls["ec2:DescribeInstances"] == 2


def test_each_page_counts_as_one_call(aws):
    _, calls = list_two_pages()
    assert calls["ec2:DescribeInstances"] == 2


def test_instances_are_listed_by_tag(aws):
    async def scenario(connection):
        for ring in ("prod & test", "other"):
            tags = [{"ResourceType": "instance", "Tags": [{"Key": "ring", "Value": ring}]}]
            await connection.call(
                "ec2",
                "RunInstances",
                ImageId="ami-12c6146b",
                MinCount=2,
                MaxCount=2,
                TagSpecifications=tags,
            )
        return await connection.list_instances([{"Name": "tag:ring", "Values": ["prod & test"]}])

    instances, calls = run(scenario)
    assert [instance["Tags"][0]["Value"] for instance in instances] == ["prod & test"] * 2
    assert calls["ec2:DescribeInstances"] == 1


def test_listing_instances_without_the_library_names_the_extra(aws, monkeypatch):
    monkeypatch.setitem(sys.modules, "aiobotocore.session", None)
    with pytest.raises(UsageError) as refusal:
        run(lambda connection: connection.list_instances([]))
    assert refusal.value.next == advise_extra("aws")


def test_region_defaults_to_the_instance_metadata(aws, imds, monkeypatch):
    monkeypatch.delenv("AWS_REGION")
    imds.set_instance("i-1", region="eu-north-1")
    result, _ = run(lambda connection: connection.region())
    assert result == "eu-north-1"


def test_cross_account_role_is_assumed_once(aws):
    target = CallTarget(region="us-east-1", role="arn:aws:iam::210987654321:role/stead-discovery")

    async def scenario(connection):
        return [await connection.call("ec2", "DescribeInstances", at=target) for _ in range(2)]

    result, _ = run(scenario)
    assert result[0]["Reservations"] == []
    assert aws.calls["sts:AssumeRole"] == 1


def test_denied_assume_role_names_the_permission(aws):
    aws.stub_response("AssumeRole", query_error("AccessDenied", status=403))
    with pytest.raises(DeniedError) as caught:
        run(
            lambda connection: connection.call(
                "ec2", "DescribeInstances", at=CallTarget(role="arn:aws:iam::210987654321:role/r")
            )
        )
    assert "allow sts:AssumeRole on arn:aws:iam::210987654321:role/r" in caught.value.next


def test_error_names_the_missing_permission(aws):
    aws.stub_response("DescribeInstances", query_error("UnauthorizedOperation", status=403))
    with pytest.raises(DeniedError) as caught:
        run(lambda connection: connection.call("ec2", "DescribeInstances"))
    assert caught.value.next == "allow ec2:DescribeInstances in the role's policy"


def test_throttled_call_is_retried(aws):
    throttled = iter([True, True])
    aws.rules.append(
        lambda call: (
            query_error("RequestLimitExceeded", status=503) if next(throttled, False) else None
        )
    )
    result, calls = run(lambda connection: connection.call("ec2", "DescribeInstances"))
    assert result["Reservations"] == []
    # The client and the server both count two throttled calls and one success.
    assert calls["ec2:DescribeInstances"] == aws.calls["ec2:DescribeInstances"] == 3


def test_unreachable_endpoint_suggests_aws_doctor(aws, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:9")
    monkeypatch.setattr(client, "MAX_ATTEMPTS", 1)
    with pytest.raises(UnavailableError) as caught:
        run(lambda connection: connection.call("ec2", "DescribeInstances"))
    assert caught.value.next == "stead aws doctor"
    with pytest.raises(UnavailableError) as advised, advise_caller():
        raise caught.value
    assert "this machine's network" in advised.value.next


def test_missing_credentials_are_reported(aws, monkeypatch):
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    with pytest.raises(DeniedError, match="has no credentials"):
        run(lambda connection: connection.call("ec2", "DescribeInstances"))


def test_credentials_that_appear_after_the_first_call_are_used(aws, imds, monkeypatch):
    """The metadata service of a new instance may be slow, or may not have the role yet."""
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    role = {"AccessKeyId": "a", "SecretAccessKey": "b", "Token": "c"}
    role["Expiration"] = "2099-01-01T00:00:00Z"

    async def scenario(connection):
        with pytest.raises(DeniedError):
            await connection.call("ec2", "DescribeVolumes")
        imds.values["meta-data/iam/security-credentials/"] = "hosts"
        imds.values["meta-data/iam/security-credentials/hosts"] = json.dumps(role)
        return await connection.call("ec2", "DescribeVolumes")

    result, _ = run(scenario)
    assert result["Volumes"] == []


@pytest.mark.parametrize(
    ("name", "value", "message"),
    [
        ("AWS_PROFILE", "nosuch", "nosuch"),
        ("AWS_CONFIG_FILE", __file__, "Unable to parse config file"),
        ("AWS_ENDPOINT_URL", "nonsense", "Invalid endpoint"),
        ("AWS_DEFAULTS_MODE", "fast", "invalid defaults mode"),
    ],
)
def test_invalid_aws_setting_raises_usage_error(aws, monkeypatch, name, value, message):
    monkeypatch.setenv(name, value)
    with pytest.raises(UsageError, match=message) as caught:
        run(lambda connection: connection.call("ec2", "DescribeInstances"))
    assert "AWS_*" in caught.value.next


def test_missing_region_suggests_aws_region(aws, monkeypatch):
    monkeypatch.delenv("AWS_REGION")
    with pytest.raises(UnavailableError) as caught:
        run(lambda connection: connection.call("ec2", "DescribeInstances"))
    assert caught.value.next.startswith("set AWS_REGION; or ")


def test_html_response_is_attributed_to_a_proxy(aws):
    aws.stub_response("DescribeInstances", (200, {"Content-Type": "text/html"}, b"Please log in"))
    with pytest.raises(UnavailableError, match="may have come from a proxy"):
        run(lambda connection: connection.call("ec2", "DescribeInstances"))
