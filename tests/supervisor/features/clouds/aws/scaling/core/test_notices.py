"""Tests for parsing Spot, Auto Scaling and rebalance notices from the EC2 metadata service.

`parse_shutdown` takes the Spot notice, the target lifecycle state and the current time. `can_wait`
says whether the shutdown may be delayed, for example for a rollout.
"""

import pytest

from steadlib.errors import FormatError
from supervisor.features.clouds.aws.scaling.core.notices import describe_risk, parse_shutdown

NOW_S = 1_798_761_600.0  # 2027-01-01T00:00:00Z


def make_spot_notice(action, time="2027-01-01T00:02:00Z"):
    return f'{{"action": "{action}", "time": "{time}"}}'


@pytest.mark.parametrize("target", [None, "InService", "Standby", "Detached", "Warmed:Stopped"])
def test_no_shutdown_without_a_notice(target):
    assert parse_shutdown(None, target, NOW_S) is None


def test_spot_stop_timeout_leaves_time_for_cleanup():
    shutdown = parse_shutdown(make_spot_notice("terminate"), "InService", NOW_S)
    # The notice gives 120 s, of which 20 s are reserved for the cleanup.
    assert (shutdown.stop_timeout_s, shutdown.is_permanent) == (100, True)
    assert (
        shutdown.reason
        == "EC2 will interrupt this Spot Instance at 2027-01-01T00:02:00Z: terminate"
    )


def test_overdue_notice_gets_the_minimum_stop_timeout():
    assert (
        parse_shutdown(
            make_spot_notice("terminate", "2026-12-31T23:59:00Z"), None, NOW_S
        ).stop_timeout_s
        == 5
    )


def test_spot_stop_is_not_permanent():
    assert not parse_shutdown(make_spot_notice("stop"), None, NOW_S).is_permanent


def test_spot_hibernation_causes_no_shutdown():
    assert parse_shutdown(make_spot_notice("hibernate"), "InService", NOW_S) is None


def test_auto_scaling_termination_is_a_permanent_shutdown():
    shutdown = parse_shutdown(None, "Terminated", NOW_S)
    assert (shutdown.reason, shutdown.is_permanent) == (
        "its Auto Scaling group is terminating this instance",
        True,
    )
    assert shutdown.can_wait is True
    # An instance in a warm pool serves no requests, so it has no reason to wait.
    assert parse_shutdown(None, "Warmed:Terminated", NOW_S).leave_timeout_s == 0


def test_root_volume_replacement_is_treated_as_a_termination():
    """The host must stop its services and then complete the lifecycle hook."""
    shutdown = parse_shutdown(None, "RootVolumeReplaced", NOW_S)
    assert shutdown.reason == "its Auto Scaling group is replacing the root volume of this instance"
    assert (shutdown.is_permanent, shutdown.can_wait) == (True, True)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "<html>",
        "[]",
        '"terminate"',
        '{"action": "terminate"}',
        make_spot_notice("terminate", "soon"),
    ],
)
def test_malformed_spot_notice_raises_format_error(text):
    with pytest.raises(FormatError):
        parse_shutdown(text, "InService", NOW_S)


def test_rebalance_recommendation_is_described_as_a_risk():
    assert describe_risk(None) == ""
    risk = describe_risk('{"noticeTime": "2027-01-01T08:22:00Z"}')
    assert risk == (
        "rebalance recommendation at 2027-01-01T08:22:00Z: EC2 may interrupt this Spot "
        "Instance soon"
    )


@pytest.mark.parametrize(
    "text", ["", "<html>", "[]", "{}", '{"noticeTime": "soon"}', '{"noticeTime": 7}']
)
def test_malformed_recommendation_raises_format_error(text):
    with pytest.raises(FormatError):
        describe_risk(text)
