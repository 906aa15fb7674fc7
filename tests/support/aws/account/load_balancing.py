"""Target groups of application load balancers. Methods that are named after an action handle it.

Health checks and the deregistration delay run `SPEED` times as fast as they are configured.
"""

from __future__ import annotations

import time
from dataclasses import dataclass

from tests.support.aws.account.cloud import Cloud, Instance, Resource, Task
from tests.support.aws.account.protocol import AwsError, parse_tags

SPEED = 20
TARGET_GROUP = "ElasticLoadBalancingV2::TargetGroup"


@dataclass(eq=False)
class Target:
    """A registered target. `streak` counts the latest checks with the result `has_passed`."""

    group: Resource
    instance: Instance
    port: int
    state: str = "initial"
    reason: str | None = "Elb.InitialHealthChecking"
    has_passed: bool = False
    streak: int = 0


def matches_code(matcher: str, status: int | None) -> bool:
    ranges = [part.split("-") for part in matcher.split(",")]
    return status is not None and any(int(row[0]) <= status <= int(row[-1]) for row in ranges)


class LoadBalancing:
    def __init__(self, cloud: Cloud) -> None:
        self.cloud = cloud
        self.targets: list[Target] = []
        # The monotonic time, the event (registered, healthy, deregistered, drained) and the target.
        self.events: list[tuple[float, str, tuple[str, int]]] = []

    def _record(self, event: str, target: Target) -> None:
        self.events.append((time.monotonic(), event, (target.instance.id, target.port)))

    def find_instance(self, target_id: str) -> Instance | None:
        return self.cloud.instances.get(target_id)

    def find_balancer(self, group: Resource) -> Resource | None:
        """Return the load balancer that forwards requests to a target group."""
        for listener in self.cloud.list_resources("ElasticLoadBalancingV2::Listener"):
            actions = listener.properties["DefaultActions"]
            if any(row.get("TargetGroupArn") == group.id for row in actions):
                arn = listener.properties["LoadBalancerArn"]
                return self.cloud.find("ElasticLoadBalancingV2::LoadBalancer", arn)
        return None

    def can_connect(self, target: Target, port: int) -> bool:
        """Return whether the target's security groups admit the load balancer on a port."""
        balancer = self.find_balancer(target.group)
        sources = balancer.properties.get("SecurityGroups", []) if balancer else []
        for rule in self.cloud.list_ingress_rules(target.instance.security_groups):
            is_open = str(rule["IpProtocol"]) == "-1" or (
                rule["IpProtocol"] == "tcp" and int(rule["FromPort"]) <= port <= int(rule["ToPort"])
            )
            if is_open and (rule.get("SourceSecurityGroupId") in sources or "CidrIp" in rule):
                return True
        return False

    def list_serving(self, balancer: Resource) -> list[Target]:
        """Return the targets that receive requests. Without a healthy target, all of them do."""
        targets = [row for row in self.targets if self.find_balancer(row.group) is balancer]
        healthy = [row for row in targets if row.state == "healthy"]
        return healthy or [row for row in targets if row.state == "unhealthy"]

    def watch(self, target: Target) -> Task:
        while target.state != "draining" and target.instance.state != "terminated":
            if self.find_balancer(target.group):
                self._check(target)
            interval_s = int(target.group.properties.get("HealthCheckIntervalSeconds", 30))
            yield from self.cloud.sleep(interval_s / SPEED)
        if target.state != "draining":
            self.targets.remove(target)

    def _drain(self, target: Target) -> Task:
        attributes = parse_tags(target.group.properties.get("TargetGroupAttributes"))
        delay_s = int(attributes.get("deregistration_delay.timeout_seconds", 300))
        yield from self.cloud.sleep(delay_s / SPEED)
        if target in self.targets:
            self.targets.remove(target)
            self._record("drained", target)

    def _check(self, target: Target) -> None:
        properties = target.group.properties
        port = properties.get("HealthCheckPort", "traffic-port")
        port = target.port if port == "traffic-port" else int(port)
        status = None
        if self.can_connect(target, port):
            path = properties.get("HealthCheckPath", "/")
            status = self.cloud.machines.check_health(target.instance, port, path)
        has_passed = matches_code(properties.get("Matcher", {}).get("HttpCode", "200"), status)
        target.streak = target.streak + 1 if has_passed == target.has_passed else 1
        target.has_passed = has_passed
        if has_passed:
            # A new target needs only one successful check.
            threshold = int(properties.get("HealthyThresholdCount", 5))
            has_recovered = target.state == "unhealthy" and target.streak >= threshold
            if target.state == "initial" or has_recovered:
                target.state, target.reason = "healthy", None
                self._record("healthy", target)
        elif target.streak >= int(properties.get("UnhealthyThresholdCount", 2)):
            target.state = "unhealthy"
            target.reason = "Target.ResponseCodeMismatch" if status else "Target.Timeout"

    def _get_group(self, name: str) -> Resource:
        for group in self.cloud.list_resources(TARGET_GROUP):
            if name in (group.id, group.attributes["TargetGroupName"]):
                return group
        raise AwsError("TargetGroupNotFound", "One or more target groups not found")

    def _find_target(self, group: Resource, row: dict) -> Target | None:
        key = (group, row["Id"], row.get("Port", int(group.properties["Port"])))
        for target in self.targets:
            if (target.group, target.instance.id, target.port) == key:
                return target
        return None

    def DescribeTargetGroups(self, request: dict) -> dict:
        groups = self.cloud.list_resources(TARGET_GROUP)
        if names := request.get("Names") or request.get("TargetGroupArns"):
            groups = list(map(self._get_group, names))
        rows = []
        for group in groups:
            balancer = self.find_balancer(group)
            row = {
                key: value
                for key, value in group.properties.items()
                if key not in ("Name", "Tags", "TargetGroupAttributes")
            }
            row["TargetGroupArn"] = group.id
            row["TargetGroupName"] = group.attributes["TargetGroupName"]
            row["LoadBalancerArns"] = [balancer.id] if balancer else []
            rows.append(row)
        return {"TargetGroups": rows}

    def RegisterTargets(self, request: dict) -> dict:
        group = self._get_group(request["TargetGroupArn"])
        for row in request["Targets"]:
            instance = self.find_instance(row["Id"])
            if not instance or instance.state != "running":
                message = f"The following targets are not in a running state: '{row['Id']}'"
                raise AwsError("InvalidTarget", message)
            if existing := self._find_target(group, row):
                if existing.state != "draining":
                    continue
                self.targets.remove(existing)
            target = Target(group, instance, row.get("Port", int(group.properties["Port"])))
            self.targets.append(target)
            self._record("registered", target)
            self.cloud.spawn(self.watch(target))
        return {}

    def DeregisterTargets(self, request: dict) -> dict:
        group = self._get_group(request["TargetGroupArn"])
        for row in request["Targets"]:
            if (target := self._find_target(group, row)) and target.state != "draining":
                target.state, target.reason = "draining", "Target.DeregistrationInProgress"
                self._record("deregistered", target)
                self.cloud.spawn(self._drain(target))
        return {}

    def DescribeTargetHealth(self, request: dict) -> dict:
        group = self._get_group(request["TargetGroupArn"])
        registered = [
            {"Id": row.instance.id, "Port": row.port} for row in self.targets if row.group is group
        ]
        rows = []
        for row in request.get("Targets") or registered:
            health = {"State": "unused", "Reason": "Target.NotRegistered"}
            if target := self._find_target(group, row):
                health = {"State": target.state, "Reason": target.reason}
                if not self.find_balancer(group):
                    health = {"State": "unused", "Reason": "Target.NotInUse"}
            rows.append({"Target": row, "TargetHealth": health})
        return {"TargetHealthDescriptions": rows}
