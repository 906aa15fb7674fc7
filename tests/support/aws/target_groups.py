"""Fake ELB target groups with health checks and a deregistration delay.

A target is identified by an instance ID or IP address, and a port.
"""

from __future__ import annotations

import http.client
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from xml.sax.saxutils import escape

from tests.support.aws.fake_aws import AwsProxy, Call, HttpResponse, query_error

Endpoint = tuple[str, int]
NOT_FOUND = query_error("TargetGroupNotFound", "One or more target groups not found")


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


@dataclass
class RegisteredTarget:
    """The registration and health state of one target."""

    registered_at: float
    healthy: bool = False
    deregistered_at: float | None = None


class TargetGroups:
    """A handler for target registration and health calls; moto stores the groups themselves.

    `healthy` is the health check, `initial_s` is the time before the first check, and `drain_s` is
    the deregistration delay.
    """

    def __init__(
        self,
        front: AwsProxy,
        *,
        healthy: Callable[[Endpoint], bool] = lambda _: True,
        initial_s: float = 0.0,
        drain_s: float = 0.3,
        slow: bool = False,
    ):
        self.healthy, self.initial_s, self.drain_s = healthy, initial_s, drain_s
        self.slow = slow  # If true, a healthy target is never checked again.
        self.targets: dict[Endpoint, RegisteredTarget] = {}
        # Entries are (time, event, endpoint). The events are `registered`, `healthy`,
        # `deregistered` and `drained`.
        self.events: list[tuple[float, str, Endpoint]] = []
        self.deleted = False
        self._lock = threading.Lock()
        front.rules.append(self.answer)

    def _record_event(self, event: str, endpoint: Endpoint) -> None:
        self.events.append((time.monotonic(), event, endpoint))

    def serving(self) -> list[Endpoint]:
        """Return the targets that receive new requests."""
        with self._lock:
            return [
                endpoint for endpoint in list(self.targets) if self._state(endpoint)[0] == "healthy"
            ]

    def answer(self, call: Call) -> HttpResponse | None:
        if call.action not in ("RegisterTargets", "DeregisterTargets", "DescribeTargetHealth"):
            return None
        if self.deleted:
            return NOT_FOUND
        with self._lock:
            id_keys = [
                key
                for key in call.parameters
                if key.startswith("Targets.member.") and key.endswith(".Id")
            ]
            endpoints = [
                (call.parameters[key], int(call.parameters[key.replace(".Id", ".Port")]))
                for key in id_keys
            ]
            body = ""
            if call.action == "DescribeTargetHealth":
                body = "".join(
                    self._render_health(endpoint) for endpoint in endpoints or list(self.targets)
                )
                body = f"<TargetHealthDescriptions>{body}</TargetHealthDescriptions>"
            for endpoint in endpoints:
                if call.action == "RegisterTargets" and (
                    endpoint not in self.targets
                    or self.targets[endpoint].deregistered_at is not None
                ):
                    self.targets[endpoint] = RegisteredTarget(time.monotonic())
                    self._record_event("registered", endpoint)
                elif (
                    call.action == "DeregisterTargets"
                    and endpoint in self.targets
                    and self.targets[endpoint].deregistered_at is None
                ):
                    self.targets[endpoint].deregistered_at = time.monotonic()
                    self._record_event("deregistered", endpoint)
        name = call.action
        text = (
            f"<{name}Response><{name}Result>{body}</{name}Result><ResponseMetadata><RequestId>1</"
            "RequestId></ResponseMetadata>"
        )
        return 200, {"Content-Type": "text/xml"}, f"{text}</{name}Response>".encode()

    def _state(self, endpoint: Endpoint) -> tuple[str, str]:
        target, now = self.targets.get(endpoint), time.monotonic()
        if (
            target is not None
            and target.deregistered_at is not None
            and now >= target.deregistered_at + self.drain_s
        ):
            del self.targets[endpoint]
            self._record_event("drained", endpoint)
            target = None
        if target is None:
            return "unused", "Target.NotRegistered"
        if target.deregistered_at is not None:
            return "draining", "Target.DeregistrationInProgress"
        if now < target.registered_at + self.initial_s:
            return "initial", "Elb.InitialHealthChecking"
        if not (self.slow and target.healthy) and not self.healthy(endpoint):
            return "unhealthy", "Target.FailedHealthChecks"
        if not target.healthy:
            target.healthy = True
            self._record_event("healthy", endpoint)
        return "healthy", ""

    def _render_health(self, endpoint: Endpoint) -> str:
        state, reason = self._state(endpoint)
        reason_xml = f"<Reason>{reason}</Reason>" if reason else ""
        target = f"<Target><Id>{escape(endpoint[0])}</Id><Port>{endpoint[1]}</Port></Target>"
        health = f"<TargetHealth><State>{state}</State>{reason_xml}</TargetHealth>"
        return f"<member>{target}{health}</member>"


def create_group(front: AwsProxy, name: str = "web", kind: str = "instance", port: int = 80) -> str:
    """Create a target group in moto and return its ARN."""
    import boto3

    elb = boto3.client(
        "elbv2",
        endpoint_url=front.url,
        region_name="eu-west-1",
        aws_access_key_id="test",
        aws_secret_access_key="test",
    )
    vpc = boto3.client(
        "ec2",
        endpoint_url=front.url,
        region_name="eu-west-1",
        aws_access_key_id="test",
        aws_secret_access_key="test",
    )
    network = vpc.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
    response = elb.create_target_group(
        Name=name, Protocol="HTTP", Port=port, VpcId=network, TargetType=kind
    )
    front.calls.clear()
    return response["TargetGroups"][0]["TargetGroupArn"]
