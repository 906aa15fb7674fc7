"""A template's Auto Scaling group and user data, for tests that run the launch script."""

from __future__ import annotations

import json
import re
from typing import Any

from tests.support.aws.account.standalone import ScalingGroup
from tests.support.aws.fake_aws import AwsProxy, Call, HttpResponse, MetadataService, json_response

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


class StackGroup(ScalingGroup):
    """A group with the healthy host `i-old`, which also records what new hosts report."""

    def __init__(self, aws: AwsProxy, template: dict[str, Any]) -> None:
        super().__init__(aws)
        self.template = template
        settings = template["Resources"]["HostScaling"]["Properties"]
        for key in ("InstanceMaintenancePolicy", "LifecycleHookSpecificationList"):
            self.group.resource.properties[key] = settings[key]
        old = self.get_member("i-old")
        old.state, old.launch_template, self.group.desired = "InService", {"Version": "1"}, 1
        self.refreshes = self.group.refreshes
        self.signals: list[tuple[str, str]] = []
        self.notifications: list[dict[str, str]] = []
        aws.rules.append(self._record_report)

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
        preferences = {"SkipMatching": True}
        self.StartInstanceRefresh({"AutoScalingGroupName": "fleet", "Preferences": preferences})
        self._settle()

    def time_out(self, instance: str) -> None:
        member = self.get_member(instance)
        self.group.complete_action(member, member.hook["DefaultResult"])
        self._settle()

    def _settle(self) -> None:
        """Let a refresh take its next step. Even a sleep of 0 s takes two ticks."""
        self.cloud.tick()
        self.cloud.tick()

    def _record_report(self, call: Call) -> HttpResponse | None:
        parameters: dict[str, Any] = call.parameters
        if call.action == "SignalResource":
            resource = self.template["Resources"][parameters["LogicalResourceId"]]
            if parameters["StackName"] == "fleet" and "CreationPolicy" in resource:
                self.signals.append((parameters["UniqueId"], parameters["Status"]))
            return 200, {"Content-Type": "text/xml"}, b"<Response/>"
        if call.action == "PutEvents":
            self.notifications += [
                json.loads(entry["Detail"])
                for entry in parameters["Entries"]
                if entry["DetailType"] == "launch failed"
            ]
            entries = [{"EventId": "1"} for _ in parameters["Entries"]]
            return json_response({"FailedEntryCount": 0, "Entries": entries})
        return None
