"""Target groups that behave as AWS documents them: a target is an id with a port, health takes a
check, draining takes time.
"""

from __future__ import annotations

import http.client
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from xml.sax.saxutils import escape

from tests.support.aws.fake_aws import Answer, Call, Front, query_error

Place = tuple[str, int]
MISSING = query_error("TargetGroupNotFound", "One or more target groups not found")


def accepts(place: Place) -> bool:
    """A health check of the services of tests/support/fleet/web_service.py."""
    connection = http.client.HTTPConnection("127.0.0.1", place[1], timeout=1)
    try:
        connection.request("GET", "/health")
        return connection.getresponse().status == 200
    except OSError:
        return False
    finally:
        connection.close()


@dataclass
class Registered:
    """A target since its registration. `left_at`: since when it drains."""

    at: float
    healthy: bool = False
    left_at: float | None = None


class TargetGroups:
    """Answers the calls about targets; moto has the groups. `healthy` checks a target, `drain_s` is
    the deregistration delay.
    """

    def __init__(
        self,
        front: Front,
        *,
        healthy: Callable[[Place], bool] = lambda _: True,
        initial_s: float = 0.0,
        drain_s: float = 0.3,
        slow: bool = False,
    ):
        self.healthy, self.initial_s, self.drain_s = healthy, initial_s, drain_s
        self.slow = slow  # it never notices that a healthy target has become unhealthy
        self.targets: dict[Place, Registered] = {}
        # when, `registered`, `healthy`, `deregistered` or `drained`, and which
        self.events: list[tuple[float, str, Place]] = []
        self.deleted = False
        self._lock = threading.Lock()
        front.rules.append(self.answer)

    def note(self, what: str, place: Place) -> None:
        self.events.append((time.monotonic(), what, place))

    def serving(self) -> list[Place]:
        """The targets that get new requests."""
        with self._lock:
            return [place for place in list(self.targets) if self._state(place)[0] == "healthy"]

    def answer(self, call: Call) -> Answer | None:
        if call.action not in ("RegisterTargets", "DeregisterTargets", "DescribeTargetHealth"):
            return None
        if self.deleted:
            return MISSING
        with self._lock:
            given = [
                key
                for key in call.parameters
                if key.startswith("Targets.member.") and key.endswith(".Id")
            ]
            places = [
                (call.parameters[key], int(call.parameters[key.replace(".Id", ".Port")]))
                for key in given
            ]
            body = ""
            if call.action == "DescribeTargetHealth":
                body = "".join(self._described(place) for place in places or list(self.targets))
                body = f"<TargetHealthDescriptions>{body}</TargetHealthDescriptions>"
            for place in places:
                if call.action == "RegisterTargets" and (
                    place not in self.targets or self.targets[place].left_at is not None
                ):
                    self.targets[place] = Registered(time.monotonic())
                    self.note("registered", place)
                elif (
                    call.action == "DeregisterTargets"
                    and place in self.targets
                    and self.targets[place].left_at is None
                ):
                    self.targets[place].left_at = time.monotonic()
                    self.note("deregistered", place)
        name = call.action
        text = (
            f"<{name}Response><{name}Result>{body}</{name}Result><ResponseMetadata><RequestId>1</"
            "RequestId></ResponseMetadata>"
        )
        return 200, {"Content-Type": "text/xml"}, f"{text}</{name}Response>".encode()

    def _state(self, place: Place) -> tuple[str, str]:
        found, now = self.targets.get(place), time.monotonic()
        if found is not None and found.left_at is not None and now >= found.left_at + self.drain_s:
            del self.targets[place]
            self.note("drained", place)
            found = None
        if found is None:
            return "unused", "Target.NotRegistered"
        if found.left_at is not None:
            return "draining", "Target.DeregistrationInProgress"
        if now < found.at + self.initial_s:
            return "initial", "Elb.InitialHealthChecking"
        if not (self.slow and found.healthy) and not self.healthy(place):
            return "unhealthy", "Target.FailedHealthChecks"
        if not found.healthy:
            found.healthy = True
            self.note("healthy", place)
        return "healthy", ""

    def _described(self, place: Place) -> str:
        state, reason = self._state(place)
        why = f"<Reason>{reason}</Reason>" if reason else ""
        target = f"<Target><Id>{escape(place[0])}</Id><Port>{place[1]}</Port></Target>"
        return f"<member>{target}<TargetHealth><State>{state}</State>{why}</TargetHealth></member>"


def create_group(front: Front, name: str = "web", kind: str = "instance", port: int = 80) -> str:
    """Make a target group in moto; its ARN."""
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
    made = elb.create_target_group(
        Name=name, Protocol="HTTP", Port=port, VpcId=network, TargetType=kind
    )
    front.calls.clear()
    return made["TargetGroups"][0]["TargetGroupArn"]
