"""Tests for detecting an active Auto Scaling instance refresh and delaying it for a rollout."""

import pytest

from supervisor.features.clouds.aws.scaling.core.refresh import (
    describe_active_refresh,
    explain_shutdown_delay,
)


def refresh(status, name="1"):
    return {"InstanceRefreshId": name, "AutoScalingGroupName": "fleet", "Status": status}


@pytest.mark.parametrize("status", ["Pending", "InProgress", "Cancelling", "RollbackInProgress"])
def test_active_refresh_is_described(status):
    description = describe_active_refresh([refresh(status, "2"), refresh("Successful")])
    assert description == "instance refresh 2 of Auto Scaling group fleet"


@pytest.mark.parametrize(
    "status",
    ["Successful", "Failed", "Cancelled", "RollbackFailed", "RollbackSuccessful", "Baking"],
)
def test_finished_refresh_is_ignored(status):
    assert describe_active_refresh([refresh(status)]) == ""


@pytest.mark.parametrize(
    ("refresh", "updating_hosts", "waited_s", "reason"),
    [
        (
            "refresh 2",
            ["web-3", "web-1"],
            0.0,
            "refresh 2 is waiting for a rollout to finish updating web-1, web-3",
        ),
        (
            "refresh 2",
            ["web-1"],
            600.0,
            "refresh 2 is waiting for a rollout to finish updating web-1",
        ),
        (
            "refresh 2",
            [],
            0.0,
            "refresh 2 is waiting in case a rollout has just started updating other hosts",
        ),
        ("refresh 2", [], 10.0, ""),  # The brief wait ends after 8 s.
        ("refresh 2", ["web-1"], 900.0, ""),  # The wait for updating hosts ends after 900 s.
        ("", ["web-1"], 0.0, ""),  # Without a refresh, this is a scale-in.
    ],
)
def test_refresh_waits_for_hosts_that_a_rollout_is_updating(
    refresh, updating_hosts, waited_s, reason
):
    """A refresh also waits briefly for updates that this host has not heard of yet.

    Both waits are limited. A scale-in never waits, because the group wants fewer hosts.
    """
    assert explain_shutdown_delay(refresh, updating_hosts, waited_s) == reason
