"""The account's Auto Scaling and target groups without a stack, for tests that start the hosts.

moto handles all other APIs. Background tasks advance with each call and each observation.
"""

from __future__ import annotations

import http.client
from collections.abc import Callable

from tests.support.aws.account.auto_scaling import AutoScaling
from tests.support.aws.account.cloud import Cloud, Instance, Resource, Task
from tests.support.aws.account.ec2 import Ec2
from tests.support.aws.account.emulated import Records
from tests.support.aws.account.group import LAUNCHING, TERMINATING, Group, Member
from tests.support.aws.account.load_balancing import SPEED, TARGET_GROUP, LoadBalancing, Target
from tests.support.aws.account.protocol import (
    AwsError,
    parse_request,
    render_error,
    render_response,
)
from tests.support.aws.fake_aws import AwsProxy, Call, HttpResponse, MetadataService

Endpoint = tuple[str, int]
TARGET_STATE_PATH = "meta-data/autoscaling/target-lifecycle-state"
HOOKS = {"stead-launching": LAUNCHING, "stead-terminating": TERMINATING}
# With these properties, a target that has been healthy receives requests until it is deregistered.
NEVER_UNHEALTHY = {"UnhealthyThresholdCount": 10**6}


class Standalone:
    """An API of the account as a rule of AwsProxy. It precedes the API's class among the bases."""

    def __init__(self, aws: AwsProxy, service: str) -> None:
        super().__init__(Cloud(aws.moto_port, "eu-west-1"))
        self.cloud.machines, self.cloud.operation_s = Records(self.cloud), 0
        self.subnet = self.add_resource("EC2::Subnet", "subnet", {}, AvailabilityZone="eu-west-1a")
        aws.rules.append(lambda call: self._respond(call) if call.service == service else None)

    def add_resource(self, kind: str, name: str, properties: dict, **attributes: str) -> Resource:
        resource = Resource(f"AWS::{kind}", name, "", properties, {}, name, attributes)
        self.cloud.resources.append(resource)
        return resource

    def build_instance(self, name: str) -> Instance:
        return Instance(name, self.subnet, {}, {}, "", self.cloud.now(), state="running")

    def _respond(self, call: Call) -> HttpResponse:
        with self.cloud.lock:
            self.cloud.tick()
            try:
                return render_response(call, getattr(self, call.action)(parse_request(call)))
            except AwsError as error:
                return render_error(call.service, error)
            finally:
                self.cloud.tick()


class ScalingGroup(Standalone, AutoScaling):
    """The group `fleet`. It launches nothing by itself, and its lifecycle hooks never time out."""

    def __init__(self, aws: AwsProxy, *, heartbeat_s: int = 30) -> None:
        super().__init__(aws, "autoscaling")
        hooks = [
            {"LifecycleHookName": name, "LifecycleTransition": transition}
            | {"HeartbeatTimeout": heartbeat_s, "DefaultResult": "CONTINUE"}
            for name, transition in HOOKS.items()
        ]
        properties = {
            "LaunchTemplate": {"Version": "2"},
            "VPCZoneIdentifier": [self.subnet.id],
            "LifecycleHookSpecificationList": hooks,
        }
        kind = "AutoScaling::AutoScalingGroup"
        resource = self.add_resource(kind, "fleet", properties, AutoScalingGroupARN="fleet")
        self.group = self.groups["fleet"] = Group(self.cloud, Ec2(self.cloud), resource)
        self.completed_actions: list[tuple[str, str, str]] = []

    @property
    def states(self) -> dict[str, str]:
        self.cloud.tick()
        return {member.instance.id: member.state for member in self.group.members}

    def get_member(self, instance: str) -> Member:
        """Return a member, which is added if it is new."""
        _, member = self.find_member(instance)
        if not member:
            template = self.group.resource.properties["LaunchTemplate"]
            member = Member(self.build_instance(instance), template)
            self.group.members.append(member)
        return member

    def hold(self, instance: str, state: str, transition: str) -> None:
        """Let an instance wait for the lifecycle hook of a transition."""
        with self.cloud.lock:
            self.group.begin_wait(self.get_member(instance), state, transition)

    def launch(self, instance: str, imds: MetadataService, **location: str) -> None:
        self.hold(instance, "Pending:Wait", LAUNCHING)
        imds.set_instance(instance, **location)
        imds.values[TARGET_STATE_PATH] = "InService"

    def warm(self, instance: str, imds: MetadataService, *, back: bool = False) -> None:
        """Launch an instance into the warm pool, or return it to the pool if `back` is true."""
        self.hold(instance, "Warmed:Pending:Wait", TERMINATING if back else LAUNCHING)
        imds.set_instance(instance)
        imds.values[TARGET_STATE_PATH] = "Warmed:Hibernated"

    def terminate(self, instance: str, imds: MetadataService) -> None:
        self.hold(instance, "Terminating:Wait", TERMINATING)
        imds.values[TARGET_STATE_PATH] = "Terminated"

    def CompleteLifecycleAction(self, request: dict) -> dict:
        result = super().CompleteLifecycleAction(request)
        keys = ("InstanceId", "LifecycleHookName", "LifecycleActionResult")
        self.completed_actions.append(tuple(request[key] for key in keys))
        return result

    def DescribeLifecycleHooks(self, request: dict) -> dict:
        """Also list the hook of another program, which Stead must leave alone."""
        hooks = super().DescribeLifecycleHooks(request)["LifecycleHooks"]
        return {"LifecycleHooks": [*hooks, hooks[0] | {"LifecycleHookName": "other"}]}


class TargetGroup(Standalone, LoadBalancing):
    """A target group that accepts any target, and whose load balancer reaches all of them.

    `healthy` is the health check, `initial_s` is the time before the first check, and `drain_s` is
    the deregistration delay. `properties` are those of the group's resource in a template.
    """

    def __init__(
        self,
        aws: AwsProxy,
        name: str = "web",
        *,
        healthy: Callable[[Endpoint], bool] = lambda _: True,
        initial_s: float = 0.0,
        drain_s: float = 0.3,
        **properties: object,
    ) -> None:
        super().__init__(aws, "elasticloadbalancing")
        self.initial_s = initial_s
        self.cloud.machines.check_health = lambda instance, port, _: (
            200 if healthy((instance.id, port)) else 503
        )
        delay = {"Key": "deregistration_delay.timeout_seconds", "Value": drain_s * SPEED}
        defaults = {"Port": 80, "TargetType": "instance", "TargetGroupAttributes": [delay]}
        defaults |= {"HealthyThresholdCount": 1, "UnhealthyThresholdCount": 1}
        defaults |= {"HealthCheckIntervalSeconds": 1}
        arn = self.cloud.format_arn("elasticloadbalancing", f"targetgroup/{name}/{'0' * 16}")
        self.resource = self.add_resource(
            TARGET_GROUP, arn, defaults | properties, TargetGroupName=name
        )
        self.balancer = self.add_resource("ElasticLoadBalancingV2::LoadBalancer", "balancer", {})

    def serving(self) -> list[Endpoint]:
        """Return the healthy targets."""
        with self.cloud.lock:
            self.cloud.tick()
            return [(row.instance.id, row.port) for row in self.targets if row.state == "healthy"]

    def find_balancer(self, group: Resource) -> Resource:
        return self.balancer

    def can_connect(self, target: Target, port: int) -> bool:
        return True

    def find_instance(self, target_id: str) -> Instance:
        return self.build_instance(target_id)

    def watch(self, target: Target) -> Task:
        yield from self.cloud.sleep(self.initial_s)
        yield from super().watch(target)


def passes_health_check(endpoint: Endpoint) -> bool:
    """Return whether the test web service at this endpoint passes its health check."""
    connection = http.client.HTTPConnection("127.0.0.1", endpoint[1], timeout=1)
    try:
        connection.request("GET", "/health")
        return connection.getresponse().status == 200
    except OSError:
        return False
    finally:
        connection.close()
