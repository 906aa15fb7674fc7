"""Calls to AWS: pages, regions, roles, throttling, and a missing permission that is named."""

import asyncio

import pytest

from steadlib.clouds.aws import client
from steadlib.clouds.aws.client import Aws, CallTarget
from steadlib.errors import DeniedError, UnavailableError, UsageError
from tests.support.aws.fake_aws import query_error

pytestmark = pytest.mark.slow


def run(work):
    async def main():
        connection = Aws()
        try:
            return await work(connection), connection.call_counts
        finally:
            await connection.close()

    return asyncio.run(main())


def test_pages_are_followed_and_counted(aws):
    async def work(connection):
        await connection.call("ec2", "RunInstances", ImageId="ami-12c6146b", MinCount=7, MaxCount=7)
        pages = [
            page async for page in connection.iter_pages("ec2", "DescribeInstances", MaxResults=5)
        ]
        return [
            len(reservation["Instances"]) for page in pages for reservation in page["Reservations"]
        ]

    found, calls = run(work)
    assert sum(found) == 7
    assert calls["ec2:DescribeInstances"] >= 1


def test_the_region_is_the_instances_own(aws, imds, monkeypatch):
    monkeypatch.delenv("AWS_REGION")
    imds.be("i-1", region="eu-north-1")
    found, _ = run(lambda connection: connection.region())
    assert found == "eu-north-1"


def test_another_account_by_its_role(aws):
    place = CallTarget(region="us-east-1", role="arn:aws:iam::210987654321:role/stead-discovery")

    async def work(connection):
        return [await connection.call("ec2", "DescribeInstances", at=place) for _ in range(2)]

    found, _ = run(work)
    assert found[0]["Reservations"] == []
    assert aws.calls["sts:AssumeRole"] == 1


def test_a_role_that_may_not_be_assumed(aws):
    aws.refuse("AssumeRole", query_error("AccessDenied", status=403))
    with pytest.raises(DeniedError) as caught:
        run(
            lambda connection: connection.call(
                "ec2", "DescribeInstances", at=CallTarget(role="arn:aws:iam::210987654321:role/r")
            )
        )
    assert "allow sts:AssumeRole on arn:aws:iam::210987654321:role/r" in caught.value.next


def test_a_missing_permission_is_named(aws):
    aws.refuse("DescribeInstances", query_error("UnauthorizedOperation", status=403))
    with pytest.raises(DeniedError) as caught:
        run(lambda connection: connection.call("ec2", "DescribeInstances"))
    assert caught.value.next == "allow ec2:DescribeInstances in the role's policy"


def test_throttled_calls_are_repeated(aws):
    answers = iter([True, True])
    aws.rules.append(
        lambda call: (
            query_error("RequestLimitExceeded", status=503) if next(answers, False) else None
        )
    )
    found, calls = run(lambda connection: connection.call("ec2", "DescribeInstances"))
    assert found["Reservations"] == []
    assert calls["ec2:DescribeInstances"] == aws.calls["ec2:DescribeInstances"] == 3


def test_no_answer_at_all(aws, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:9")
    monkeypatch.setattr(client, "MAX_ATTEMPTS", 1)
    with pytest.raises(UnavailableError) as caught:
        run(lambda connection: connection.call("ec2", "DescribeInstances"))
    assert caught.value.next == "stead aws doctor"


def test_no_credentials(aws, monkeypatch):
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    with pytest.raises(DeniedError, match="has no credentials"):
        run(lambda connection: connection.call("ec2", "DescribeInstances"))


@pytest.mark.parametrize(
    ("name", "value", "words"),
    [
        ("AWS_PROFILE", "nosuch", "nosuch"),
        ("AWS_CONFIG_FILE", __file__, "Unable to parse config file"),
        ("AWS_ENDPOINT_URL", "nonsense", "Invalid endpoint"),
        ("AWS_DEFAULTS_MODE", "fast", "invalid defaults mode"),
    ],
)
def test_wrong_settings_are_no_bug(aws, monkeypatch, name, value, words):
    monkeypatch.setenv(name, value)
    with pytest.raises(UsageError, match=words) as caught:
        run(lambda connection: connection.call("ec2", "DescribeInstances"))
    assert "AWS_*" in caught.value.next


def test_without_a_region_the_settings_are_named(aws, monkeypatch):
    monkeypatch.delenv("AWS_REGION")
    with pytest.raises(UnavailableError) as caught:
        run(lambda connection: connection.call("ec2", "DescribeInstances"))
    assert caught.value.next.startswith("set AWS_REGION; or ")


def test_an_answer_that_is_not_from_aws(aws):
    """As a proxy sends it that wants a login."""
    aws.refuse("DescribeInstances", (200, {"Content-Type": "text/html"}, b"Please log in"))
    with pytest.raises(UnavailableError, match="may have come from a proxy"):
        run(lambda connection: connection.call("ec2", "DescribeInstances"))
