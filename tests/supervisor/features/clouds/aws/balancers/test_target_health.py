"""Tests for parsing ELB targets, target groups and health states."""

import pytest

from steadlib.errors import UsageError
from supervisor.features.clouds.aws.balancers.target_health import (
    Target,
    get_arn_region,
    parse_group,
    parse_health,
    parse_health_response,
)

ARN = "arn:aws:elasticloadbalancing:eu-west-1:123456789012:targetgroup/web/0123456789abcdef"


@pytest.mark.parametrize(
    ("state", "reason", "description", "expected"),
    [
        (
            "initial",
            "Elb.RegistrationInProgress",
            "",
            "initial: registration with the load balancer is in progress",
        ),
        (
            "initial",
            "Elb.InitialHealthChecking",
            "",
            "initial: it has not passed enough health checks yet",
        ),
        ("healthy", None, None, "healthy"),
        (
            "unhealthy",
            "Target.ResponseCodeMismatch",
            "Health checks failed with these codes: [502]",
            "codes: [502]",
        ),
        ("unhealthy", "Target.Timeout", "Request timed out", "security group"),
        (
            "unhealthy",
            "Target.FailedHealthChecks",
            "Health checks failed",
            "unhealthy: health checks cannot connect",
        ),
        ("unhealthy.draining", "Target.FailedHealthChecks", "", "unhealthy: health checks"),
        ("unused", "Target.NotRegistered", "Target is not registered", "not registered"),
        ("unused", "Target.NotInUse", "", "unused: no listener uses this target group"),
        ("unused", "Target.InvalidState", "", "unhealthy: its instance is stopped"),
        ("unused", "Target.IpUnusable", "", "unhealthy: its address is reserved"),
        ("draining", "Target.DeregistrationInProgress", "", "draining: open connections"),
        ("unavailable", "Elb.InternalError", "", "unavailable: AWS reported an internal error"),
        (
            "unavailable",
            "Target.HealthCheckDisabled",
            "",
            "healthy: the target group has no health checks",
        ),
        ("a new state", "A.NewReason", "words of AWS", "unavailable: words of AWS"),
    ],
)
def test_health_reason_codes_become_readable_messages(state, reason, description, expected):
    assert expected in str(
        parse_health(
            {"TargetHealth": {"State": state, "Reason": reason, "Description": description}}
        )
    )


def test_instance_ipv4_and_ipv6_targets_are_parsed():
    for text in ("i-0abc:80", "10.0.0.4:8080", "[2001:db8::1]:80"):
        assert str(Target.parse(text)) == text
    assert Target("10.9.0.1", 80, "all").to_description(register=True) == {
        "Id": "10.9.0.1",
        "Port": 80,
        "AvailabilityZone": "all",
    }
    healthy = {"Target": {"Id": "2001:DB8:0::1", "Port": 80}, "TargetHealth": {"State": "healthy"}}
    assert (
        str(parse_health_response({"TargetHealthDescriptions": [healthy]})["2001:db8::1", 80])
        == "healthy"
    )


def test_target_group_is_parsed_and_lambda_type_is_rejected():
    response = {
        "TargetGroupArn": ARN,
        "TargetGroupName": "web",
        "Port": 80,
        "TargetType": "ip",
        "IpAddressType": "ipv6",
    }
    group = parse_group(response)
    assert group.by_instance is False
    assert group.ipv6 is True
    assert group.port == 80
    assert get_arn_region(group.arn) == "eu-west-1"
    assert get_arn_region("web") == ""  # A plain name has no region.
    with pytest.raises(UsageError, match="type lambda"):
        parse_group(response | {"TargetType": "lambda"})
