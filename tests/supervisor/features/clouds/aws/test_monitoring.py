"""Test that a real supervisor forwards logs, metrics and events to AWS."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from supervisor.base import clock
from tests.support.aws.fake_aws import AwsProxy, Call, forward
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

GROUP = "/stead/test"


def test_logs_decisions_metrics_and_events_arrive(tmp_path: Path, aws: AwsProxy) -> None:
    """The supervisor does not create the log group, but delivers earlier entries once it exists."""

    def call_logs_api(action: str, **parameters: Any) -> Any:
        scope = "Credential=test/20260101/eu-west-1/logs/aws4_request, "
        headers = {
            "authorization": f"AWS4-HMAC-SHA256 {scope}",
            "x-amz-target": f"Logs_20140328.{action}",
        }
        status, _, data = forward(
            aws.moto_port,
            "POST",
            "/",
            headers,
            json.dumps({"logGroupName": GROUP, **parameters}).encode(),
        )
        assert status == 200, data
        return json.loads(data or b"{}")

    events: list[dict[str, Any]] = []

    def record_events(call: Call) -> None:
        if call.action == "PutEvents":
            events.extend(call.parameters["Entries"])  # type: ignore[arg-type]

    aws.rules.append(record_events)
    root = Root(tmp_path / "root")
    install_package(root, "t/web/1.0/20260101000000")
    with run_supervisor(root, f"--cloudwatch={GROUP}", "--notify=eventbridge") as host:

        def read_journal() -> str:
            return host.root.sup.joinpath("journal.jsonl").read_text()

        host.load("t/web", strategy="rolling", policy={"min_healthy_time": "1s"})
        host.until(
            "the missing log group is reported",
            lambda: "log group /stead/test does not exist" in read_journal(),
        )
        call_logs_api("CreateLogGroup")
        with (root.service("web") / "logs" / "run.log").open("a") as log:
            # CloudWatch rejects a line that is older than 14 days.
            log.write(f"{clock.format_date(clock.wall())}T00:00:00.001Z hello\n")

        def read_streams() -> dict[str, list[str]]:
            messages = {}
            for stream in call_logs_api("DescribeLogStreams")["logStreams"]:
                name = stream["logStreamName"]
                response = call_logs_api("GetLogEvents", logStreamName=name, startFromHead=True)
                messages[name.partition("/")[2]] = [
                    event["message"] for event in response["events"]
                ]
            return messages

        host.until(
            "the log line has arrived", lambda: "hello" in read_streams().get("web.default", [])
        )
        host.until("metrics have arrived", lambda: read_streams().get("metrics"))
        messages = read_streams()
        assert json.loads(messages["metrics"][0])["group"] == "web.default"
        assert any("does not exist" in line for line in messages["decisions"])

        host.send_command(
            "deploy start",
            group="web.default",
            release="t/web/1.0/20260101000000",
            by="ann",
            wait_s=60,
        )
        host.until("both events have arrived", lambda: len(events) >= 2)
    assert [event["DetailType"] for event in events] == ["rollout started", "rollout done"]
    assert json.loads(events[0]["Detail"])["by"].startswith("ann")
