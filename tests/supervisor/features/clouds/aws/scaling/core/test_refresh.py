"""Tests for detecting an active Auto Scaling instance refresh."""

import pytest

from supervisor.features.clouds.aws.scaling.core.refresh import (
    describe_active_refresh,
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
