"""An Auto Scaling group with Stead's lifecycle hooks, as AWS documents them: moto has none."""

from __future__ import annotations

from tests.support.aws.fake_aws import Answer, Call, Front, MetadataService, query_error

ACTIONS = {
    "CompleteLifecycleAction",
    "RecordLifecycleActionHeartbeat",
    "DescribeLifecycleHooks",
    "DescribeAutoScalingInstances",
    "DescribeScalingActivities",
    "DescribeInstanceRefreshes",
}


def xml(value: object) -> str:
    """A value as the query protocol writes it: lists have `member` elements."""
    if isinstance(value, dict):
        return "".join(f"<{key}>{xml(each)}</{key}>" for key, each in value.items())
    if isinstance(value, list):
        return "".join(f"<member>{xml(each)}</member>" for each in value)
    return str(value)


# by lifecycle hook: the states in which it waits, and what follows
WAITS = {
    "stead-launching": {"Pending:Wait": "InService", "Warmed:Pending:Wait": "Warmed"},
    "stead-terminating": {
        "Terminating:Wait": "Terminated",
        "ReplacingRootVolume:Wait": "RootVolumeReplaced",
        "Warmed:Pending:Wait (back)": "Warmed",
    },
}


class Group:
    """`states`: of each instance. `done`: the completed lifecycle actions; `beats`: the heartbeats
    of each instance.
    """

    def __init__(self, aws: Front, *, heartbeat_s: int = 30) -> None:
        self.states: dict[str, str] = {}
        self.done: list[tuple[str, str, str]] = []
        self.beats: list[str] = []
        self.activities: list[dict[str, str]] = []
        self.refreshes: list[dict[str, str]] = []
        self.heartbeat_s = heartbeat_s
        aws.rules.append(self.answer)

    def launch(self, instance: str, imds: MetadataService, **place: str) -> None:
        self.states[instance] = "Pending:Wait"
        imds.be(instance, **place)
        imds.values["meta-data/autoscaling/target-lifecycle-state"] = "InService"

    def warm(self, instance: str, imds: MetadataService, *, back: bool = False) -> None:
        """Launch it into the warm pool, or bring it back there. It waits there as `Warmed`."""
        self.launch(instance, imds)
        self.states[instance] = "Warmed:Pending:Wait (back)" if back else "Warmed:Pending:Wait"
        imds.values["meta-data/autoscaling/target-lifecycle-state"] = "Warmed:Hibernated"

    def terminate(self, instance: str, imds: MetadataService) -> None:
        self.states[instance] = "Terminating:Wait"
        imds.values["meta-data/autoscaling/target-lifecycle-state"] = "Terminated"

    def answer(self, call: Call) -> Answer | None:
        if call.action not in ACTIONS:
            return None
        found = getattr(self, call.action)(call.parameters)
        if found is None:
            return query_error(
                "ValidationError",
                "No active Lifecycle Action found with instance ID "
                f"{call.parameters['InstanceId']}",
            )
        text = f"<Response><{call.action}Result>{xml(found)}</{call.action}Result></Response>"
        return 200, {"Content-Type": "text/xml"}, text.encode()

    def _active(self, given: dict[str, str]) -> bool:
        return self.states.get(given["InstanceId"]) in WAITS[given["LifecycleHookName"]]

    def CompleteLifecycleAction(self, given: dict[str, str]) -> dict[str, object] | None:
        if not self._active(given):
            return None
        instance, result = given["InstanceId"], given["LifecycleActionResult"]
        following = WAITS[given["LifecycleHookName"]][self.states[instance]]
        self.states[instance] = "Terminated" if result == "ABANDON" else following
        self.done.append((instance, given["LifecycleHookName"], result))
        return {}

    def RecordLifecycleActionHeartbeat(self, given: dict[str, str]) -> dict[str, object] | None:
        if not self._active(given):
            return None
        self.beats.append(given["InstanceId"])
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

    def DescribeAutoScalingInstances(self, given: dict[str, str]) -> dict[str, object]:
        instance = given["InstanceIds.member.1"]
        state = self.states.get(instance, "").removesuffix(" (back)")
        row = {"InstanceId": instance, "AutoScalingGroupName": "fleet", "LifecycleState": state}
        return {"AutoScalingInstances": [row] if instance in self.states else []}

    def DescribeScalingActivities(self, _: dict[str, str]) -> dict[str, object]:
        return {"Activities": self.activities}

    def DescribeInstanceRefreshes(self, _: dict[str, str]) -> dict[str, object]:
        return {"InstanceRefreshes": self.refreshes}
