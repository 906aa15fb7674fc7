"""An Auto Scaling group that follows a template's settings, as AWS documents them.

- A refresh terminates a host first, unless the maintenance policy keeps all hosts in service.
- A launching hook that times out takes its default result.
- A cancelled refresh finishes when its pending launch has finished.
"""

from __future__ import annotations

import json
import re
from typing import Any

from tests.support.aws.fake_aws import AwsProxy, Call, HttpResponse, MetadataService, json_response
from tests.support.aws.scaling_group import FakeScalingGroup

CREDENTIALS = {"AccessKeyId": "ASIATEST", "SecretAccessKey": "a/secret+", "Token": "a/token=="}


def render_user_data(template: dict[str, Any], **overrides: object) -> str:
    """Return the hosts' user data after CloudFormation's substitutions."""
    values = {name: parameter.get("Default") for name, parameter in template["Parameters"].items()}
    values |= {
        "RingBucket": "ring",
        "AWS::Region": "eu-west-1",
        "AWS::URLSuffix": "amazonaws.com",
        "AWS::StackName": "fleet",
        **overrides,
    }
    text = template["Resources"]["HostTemplate"]["Properties"]["LaunchTemplateData"]["UserData"][
        "Fn::Base64"
    ]["Fn::Sub"]
    # A reference to a resource becomes the resource's name.
    return re.sub(
        r"\$\{(!?)([^}]+)\}",
        lambda match: (
            f"${{{match[2]}}}" if match[1] else str(values.get(match[2], match[2].lower()))
        ),
        text,
    )


class StackGroup(FakeScalingGroup):
    """A group with the healthy host `i-old`, which also records what new hosts report."""

    def __init__(self, aws: AwsProxy, template: dict[str, Any]) -> None:
        super().__init__(aws)
        self.template = template
        self.settings = template["Resources"]["HostScaling"]["Properties"]
        self.states["i-old"] = "InService"
        self.signals: list[tuple[str, str]] = []
        self.notifications: list[dict[str, str]] = []

    def user_data(self, **overrides: object) -> str:
        return render_user_data(self.template, **overrides)

    def in_service(self) -> set[str]:
        return {instance for instance, state in self.states.items() if state == "InService"}

    def launch(self, instance: str, imds: MetadataService, **location: str) -> None:
        super().launch(instance, imds, **location)
        role = {"Code": "Success", **CREDENTIALS, "Expiration": "2099-01-01T00:00:00Z"}
        imds.values["meta-data/iam/security-credentials/"] = "hosts"
        imds.values["meta-data/iam/security-credentials/hosts"] = json.dumps(role, indent=2)

    def start_refresh(self) -> None:
        self.refreshes.insert(
            0, {"InstanceRefreshId": "1", "AutoScalingGroupName": "fleet", "Status": "InProgress"}
        )
        if self.settings.get("InstanceMaintenancePolicy", {}).get("MinHealthyPercentage", 90) < 100:
            self.states["i-old"] = "Terminated"

    def time_out(self, instance: str) -> None:
        (hook,) = (
            hook
            for hook in self.settings["LifecycleHookSpecificationList"]
            if hook["LifecycleTransition"].endswith("LAUNCHING")
        )
        self.CompleteLifecycleAction(
            {**hook, "InstanceId": instance, "LifecycleActionResult": hook["DefaultResult"]}
        )

    def CompleteLifecycleAction(self, parameters: dict[str, str]) -> dict[str, object] | None:
        for refresh in (
            self.refreshes if self.states.get(parameters["InstanceId"]) == "Pending:Wait" else ()
        ):
            if refresh["Status"] == "Cancelling":
                refresh["Status"] = "Cancelled"
            elif (
                refresh["Status"] == "InProgress"
                and parameters["LifecycleActionResult"] == "CONTINUE"
            ):
                self.states["i-old"], refresh["Status"] = "Terminated", "Successful"
        return super().CompleteLifecycleAction(parameters)

    def answer(self, call: Call) -> HttpResponse | None:
        parameters: dict[str, Any] = call.parameters
        match call.action:
            case "SignalResource":
                if (
                    parameters["StackName"] == "fleet"
                    and "CreationPolicy"
                    in self.template["Resources"][parameters["LogicalResourceId"]]
                ):
                    self.signals.append((parameters["UniqueId"], parameters["Status"]))
            case "CancelInstanceRefresh":
                if parameters["AutoScalingGroupName"] == "fleet":
                    self.refreshes[0]["Status"] = "Cancelling"
            case "PutEvents":
                self.notifications += [
                    json.loads(entry["Detail"])
                    for entry in parameters["Entries"]
                    if entry["DetailType"] == "launch failed"
                ]
                return json_response(
                    {
                        "FailedEntryCount": 0,
                        "Entries": [{"EventId": "1"} for _ in parameters["Entries"]],
                    }
                )
            case _:
                return super().answer(call)
        return 200, {"Content-Type": "text/xml"}, b"<Response/>"
