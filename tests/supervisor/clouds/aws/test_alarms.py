"""CloudWatch alarms as a health gate of a rollout over real supervisors."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.aws.fake_aws import Front
from tests.support.fleet.fleet import Fleet, fleet
from tests.support.forked import stead

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture
def cloudwatch(aws: Front) -> Any:
    boto3 = pytest.importorskip("boto3")
    client = boto3.client("cloudwatch", endpoint_url=aws.url, region_name="eu-west-1")
    client.put_metric_alarm(
        AlarmName="errors",
        Namespace="web",
        MetricName="errors",
        Statistic="Sum",
        Period=60,
        EvaluationPeriods=1,
        Threshold=5,
        ComparisonOperator="GreaterThanThreshold",
    )
    return client


@pytest.fixture
def made(tmp_path: Path, cloudwatch: Any) -> Iterator[Fleet]:
    with fleet(tmp_path, 2, alarms=["errors"], min_healthy_time="6s") as found:
        yield found


def test_an_alarm_delays_the_first_turn_and_later_rolls_back(
    made: Fleet, cloudwatch: Any, aws: Front
) -> None:
    """One of two members reads it."""

    def put(state: str) -> None:
        cloudwatch.set_alarm_state(
            AlarmName="errors", StateValue=state, StateReason="the test wants it"
        )

    put("ALARM")
    aws.calls.clear()
    old, new = made.releases()[0], made.lay(2)
    made.deploy(new)
    made.until(
        "it waits for the alarm", lambda: "alarm errors is in ALARM" in made.status()["because"]
    )
    assert made.status()["alarms"] == "errors ALARM"
    assert made.releases() == [old, old]
    asked = stead("why", "web", f"--root={made.members[0].root.path}").stdout
    assert "alarm errors is in ALARM since" in asked
    assert "the test wants it; use --now to override" in asked

    put("INSUFFICIENT_DATA")
    made.until(
        "the first member is done",
        lambda: any(row["step"] == "done" for row in made.status()["rows"]),
    )
    put("ALARM")
    found = made.until_over()
    assert found["result"] == "rolled back", made.told()
    assert "alarm errors is in ALARM" in found["because"]
    assert made.releases() == [old, old]
    assert sum(aws.calls.values()) < 40, aws.calls
