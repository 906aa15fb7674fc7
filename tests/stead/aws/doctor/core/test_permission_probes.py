"""Tests for the side-effect-free API calls with which `stead aws doctor` probes permissions."""

import pytest

from stead.aws.doctor.core.permission_probes import (
    ProbeResources,
    choose_harmless_call,
    find_ring_target_group,
)


def test_the_doctor_does_not_cancel_an_instance_refresh() -> None:
    call = choose_harmless_call(
        "launch",
        "autoscaling:CancelInstanceRefresh",
        ProbeResources(ring="prod", scaling_group="fleet"),
    )
    assert call == "cannot be tested without side effects"


@pytest.mark.parametrize(
    ("ring", "expected_arn"), [("prod", "arn:2"), ("prod-eu", "arn:1"), ("test", "")]
)
def test_target_group_is_matched_by_exact_ring_name(ring: str, expected_arn: str) -> None:
    """Probing the group of a ring with the same prefix would look like a missing permission."""
    groups = [
        {"TargetGroupName": name, "TargetGroupArn": arn}
        for name, arn in (("prod-eu-8080", "arn:1"), ("prod-8080", "arn:2"))
    ]
    assert find_ring_target_group({"TargetGroups": groups}, ring) == expected_arn
