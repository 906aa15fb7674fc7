"""A fake Auto Scaling group that implements lifecycle hooks, which moto lacks."""

from __future__ import annotations

from tests.support.aws.fake_aws import AwsProxy, Call, HttpResponse, MetadataService, query_error

ACTIONS = {
    "CompleteLifecycleAction",
    "RecordLifecycleActionHeartbeat",
    "DescribeLifecycleHooks",
    "DescribeAutoScalingInstances",
    "DescribeAutoScalingGroups",
    "DescribeScalingActivities",
    "DescribeInstanceRefreshes",
}


def to_xml(value: object) -> str:
    """Serialize a value for the AWS query protocol, which wraps list items in `member` tags."""
    if isinstance(value, dict):
        return "".join(f"<{key}>{to_xml(item)}</{key}>" for key, item in value.items())
    if isinstance(value, list):
        return "".join(f"<member>{to_xml(item)}</member>" for item in value)
    return str(value)


# For each lifecycle hook, this maps a wait state to the state after the hook completes.
TRANSITIONS = {
    "stead-launching": {"Pending:Wait": "InService", "Warmed:Pending:Wait": "Warmed"},
    "stead-terminating": {
        "Terminating:Wait": "Terminated",
        "ReplacingRootVolume:Wait": "RootVolumeReplaced",
        "Warmed:Pending:Wait (back)": "Warmed",
    },
}


class FakeScalingGroup:
    """An Auto Scaling group that records instance states, completed actions and heartbeats."""

    def __init__(self, aws: AwsProxy, *, heartbeat_s: int = 30) -> None:
        self.states: dict[str, str] = {}
        self.completed_actions: list[tuple[str, str, str]] = []
        self.heartbeats: list[str] = []
        self.activities: list[dict[str, str]] = []
        self.refreshes: list[dict[str, str]] = []
        self.heartbeat_s = heartbeat_s
        self.desired_capacity = 0  # By default, no terminated instance is replaced.
        aws.rules.append(self.answer)

    def launch(self, instance: str, imds: MetadataService, **location: str) -> None:
        self.states[instance] = "Pending:Wait"
        imds.set_instance(instance, **location)
        imds.values["meta-data/autoscaling/target-lifecycle-state"] = "InService"

    def warm(self, instance: str, imds: MetadataService, *, back: bool = False) -> None:
        """Launch an instance into the warm pool, or return it to the pool if `back` is true."""
        self.launch(instance, imds)
        self.states[instance] = "Warmed:Pending:Wait (back)" if back else "Warmed:Pending:Wait"
        imds.values["meta-data/autoscaling/target-lifecycle-state"] = "Warmed:Hibernated"

    def terminate(self, instance: str, imds: MetadataService) -> None:
        self.states[instance] = "Terminating:Wait"
        imds.values["meta-data/autoscaling/target-lifecycle-state"] = "Terminated"

    def answer(self, call: Call) -> HttpResponse | None:
        if call.action not in ACTIONS:
            return None
        payload = getattr(self, call.action)(call.parameters)
        if payload is None:
            return query_error(
                "ValidationError",
                "No active Lifecycle Action found with instance ID "
                f"{call.parameters['InstanceId']}",
            )
        text = f"<Response><{call.action}Result>{to_xml(payload)}</{call.action}Result></Response>"
        return 200, {"Content-Type": "text/xml"}, text.encode()

    def _active(self, parameters: dict[str, str]) -> bool:
        return (
            self.states.get(parameters["InstanceId"])
            in TRANSITIONS[parameters["LifecycleHookName"]]
        )

    def CompleteLifecycleAction(self, parameters: dict[str, str]) -> dict[str, object] | None:
        if not self._active(parameters):
            return None
        instance, result = parameters["InstanceId"], parameters["LifecycleActionResult"]
        next_state = TRANSITIONS[parameters["LifecycleHookName"]][self.states[instance]]
        self.states[instance] = "Terminated" if result == "ABANDON" else next_state
        self.completed_actions.append((instance, parameters["LifecycleHookName"], result))
        return {}

    def RecordLifecycleActionHeartbeat(
        self, parameters: dict[str, str]
    ) -> dict[str, object] | None:
        if not self._active(parameters):
            return None
        self.heartbeats.append(parameters["InstanceId"])
        return {}

    def DescribeLifecycleHooks(self, _: dict[str, str]) -> dict[str, object]:
        hooks = [
            ("stead-launching", "LAUNCHING"),
            ("stead-terminating", "TERMINATING"),
            ("other", "LAUNCHING"),
        ]
        return {
            "LifecycleHooks": [
                {
                    "LifecycleHookName": name,
                    "AutoScalingGroupName": "fleet",
                    "LifecycleTransition": f"autoscaling:EC2_INSTANCE_{transition}",
                    "HeartbeatTimeout": self.heartbeat_s,
                    "GlobalTimeout": 100 * self.heartbeat_s,
                    "DefaultResult": "CONTINUE",
                }
                for name, transition in hooks
            ]
        }

    def DescribeAutoScalingInstances(self, parameters: dict[str, str]) -> dict[str, object]:
        instance = parameters["InstanceIds.member.1"]
        state = self.states.get(instance, "").removesuffix(" (back)")
        row = {"InstanceId": instance, "AutoScalingGroupName": "fleet", "LifecycleState": state}
        return {"AutoScalingInstances": [row] if instance in self.states else []}

    def DescribeAutoScalingGroups(self, _: dict[str, str]) -> dict[str, object]:
        instances = [
            {"InstanceId": instance, "LifecycleState": state}
            for instance, state in self.states.items()
            if state != "Terminated" and not state.startswith("Warmed")
        ]
        group = {"DesiredCapacity": self.desired_capacity, "Instances": instances}
        return {"AutoScalingGroups": [{"AutoScalingGroupName": "fleet", **group}]}

    def DescribeScalingActivities(self, _: dict[str, str]) -> dict[str, object]:
        return {"Activities": self.activities}

    def DescribeInstanceRefreshes(self, _: dict[str, str]) -> dict[str, object]:
        return {"InstanceRefreshes": self.refreshes}
