"""Test of CloudWatch alarms as a health gate for a rollout across real supervisors."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.aws.fake_aws import AwsProxy
from tests.support.fleet.fleet import Fleet, fleet
from tests.support.forked import stead

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture
def cloudwatch(aws: AwsProxy) -> Any:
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
def cluster(tmp_path: Path, cloudwatch: Any) -> Iterator[Fleet]:
    with fleet(tmp_path, 2, alarms=["errors"], min_healthy_time="6s") as hosts:
        yield hosts


def test_alarm_delays_the_start_of_a_rollout_and_later_rolls_it_back(
    cluster: Fleet, cloudwatch: Any, aws: AwsProxy
) -> None:
    """Only one of the two members polls the alarm."""

    def set_alarm_state(state: str) -> None:
        cloudwatch.set_alarm_state(
            AlarmName="errors", StateValue=state, StateReason="the test wants it"
        )

    set_alarm_state("ALARM")
    aws.calls.clear()
    old, new = cluster.releases()[0], cluster.install_release(2)
    cluster.deploy(new)
    cluster.until(
        "the rollout waits for the alarm",
        lambda: "alarm errors is in ALARM" in cluster.status()["because"],
    )
    assert cluster.status()["alarms"] == "errors ALARM"
    assert cluster.releases() == [old, old]
    explanation = stead("why", "web", f"--root={cluster.members[0].root.path}").stdout
    assert "alarm errors is in ALARM since" in explanation
    assert "the test wants it; a rollout that is started with --now" in explanation

    # Missing data does not block the rollout. The alarm fires again after the first member.
    set_alarm_state("INSUFFICIENT_DATA")
    cluster.until(
        "the first member is done",
        lambda: any(row["step"] == "done" for row in cluster.status()["rows"]),
    )
    set_alarm_state("ALARM")
    status = cluster.wait_for_rollout()
    assert status["result"] == "rolled back", cluster.format_status()
    assert "alarm errors is in ALARM" in status["because"]
    assert cluster.releases() == [old, old]
    assert sum(aws.calls.values()) < 40, aws.calls
