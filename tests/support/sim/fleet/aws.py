"""An AWS account in memory, with one Auto Scaling group, one target group and one S3 bucket.

It replaces only the API client, so Stead's own AWS integration runs in the simulation. No request
leaves the process.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final, Self, cast

from steadlib.clouds.aws.client import Aws
from steadlib.clouds.aws.metadata import InstanceIdentity
from steadlib.errors import ConflictError, DeniedError, NotFoundError, SteadError, UnavailableError
from supervisor.base import clock
from supervisor.features.clouds.aws.cloud import AwsCloud
from supervisor.features.clouds.aws.identity import admit
from supervisor.features.clouds.aws.join.core.rule_matching import HostIdentity, ProofKind
from supervisor.features.clouds.aws.join.core.selector import GROUP_TAG
from supervisor.features.clouds.aws.scaling.auto_scaling import LAUNCHING, TERMINATING
from supervisor.features.clouds.aws.scaling.core.notices import SPOT_ACTION_PATH, TARGET_STATE_PATH
from supervisor.ring.admission.core.rules import JoinRules
from tests.support.sim.fleet import balancer
from tests.support.sim.fleet.balancer import Balancer
from tests.support.sim.world import World

ACCOUNT: Final = "123456789012"
REGION: Final = "eu-west-1"
ROLE: Final = "stead-host"
SERVICE_ROLES: Final = tuple(f"arn:aws:iam::{ACCOUNT}:role/{name}" for name in ("uploads", "mail"))
SCALING_GROUP: Final = "fleet"
SNAPSHOT_URL: Final = "s3://fleet/ring.snapshot"
# The rules that let every host of the fleet read a group's secrets.
SECRET_RULES: Final = f'[[host]]\naccount = "{ACCOUNT}"\nrole = "{ROLE}"\n'
CALL_S: Final = (0.01, 0.05)  # The range of the delay in each direction of an API call.
HOOKS: Final = {"stead-launch": LAUNCHING, "stead-terminate": TERMINATING}


@dataclass(slots=True)
class Instance:
    id: str
    address: str
    state: str = "running"
    lifecycle_state: str = "Pending:Wait"
    target_state: str = "InService"
    iam_role: str = ROLE
    roles_tag: str | None = None
    spot_notice: str | None = None


class Account:
    """The state of the account. `outages` holds the services that do not respond, such as "s3"."""

    def __init__(self, world: World, balancer: Balancer) -> None:
        self.world, self.balancer = world, balancer
        self.instances: dict[str, Instance] = {}  # By host name.
        self.outages: set[str] = set()
        self.is_refreshing = False  # Whether an instance refresh is in progress.
        self.desired_capacity = 0  # By default, no terminated instance is replaced.
        self.snapshot = b""
        self._snapshot_version = 0
        self.role_keys: dict[str, bytes] = {}  # The other objects, by key.
        self.service_roles = set(SERVICE_ROLES)

    def respond(self, operation: str, request: Mapping[str, Any]) -> dict[str, Any]:
        match operation:
            case "DescribeInstances":
                return {"Reservations": [{"Instances": self._list_instances(request["Filters"])}]}
            case "GetObject" | "PutObject" if request["Key"].startswith("roles/"):
                return self._respond_for_role_key(request)
            case "GetObject":
                return self._get_object()
            case "PutObject":
                return self._put_object(request)
            case "AssumeRole":
                return self._assume_role(request["RoleArn"], request["DurationSeconds"])
            case _ if "Target" in operation:
                return self._respond_for_balancer(operation, request)
            case _:
                return self._respond_for_scaling_group(operation, request)

    def _assume_role(self, role: str, duration_s: int) -> dict[str, Any]:
        """Issue credentials whose key is the role's ARN."""
        if role not in self.service_roles:
            raise with_code(DeniedError(role, "cannot be assumed"), "AccessDenied")
        credentials = {
            "AccessKeyId": role,
            "SecretAccessKey": "the-secret-key",
            "SessionToken": "the-session-token",
            "Expiration": datetime.fromtimestamp(clock.wall() + duration_s, UTC),
        }
        return {"Credentials": credentials}

    def _list_instances(self, filters: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
        values = {item["Name"]: item["Values"] for item in filters}
        return [
            {
                "InstanceId": instance.id,
                "State": {"Name": instance.state},
                "PrivateIpAddress": instance.address,
                "Tags": [{"Key": GROUP_TAG, "Value": SCALING_GROUP}],
            }
            for instance in self.instances.values()
            if instance.id in values.get("instance-id", [instance.id])
            and instance.state in values.get("instance-state-name", [instance.state])
        ]

    def _respond_for_role_key(self, request: Mapping[str, Any]) -> dict[str, Any]:
        key = request["Key"]
        data = self.role_keys.get(key, b"")
        if "Body" in request:
            if request.get("IfMatch", "") != data.hex():
                raise with_code(ConflictError(key, "has changed"), "PreconditionFailed")
            self.role_keys[key] = request["Body"]
        elif not data:
            raise with_code(NotFoundError(key, "does not exist"), "NoSuchKey")
        return {"Body": ObjectBody(data), "ContentLength": len(data), "ETag": data.hex()}

    def _get_object(self) -> dict[str, Any]:
        if not self._snapshot_version:
            raise with_code(NotFoundError(SNAPSHOT_URL, "does not exist"), "NoSuchKey")
        return {
            "Body": ObjectBody(self.snapshot),
            "ContentLength": len(self.snapshot),
            "ETag": str(self._snapshot_version),
        }

    def _put_object(self, request: Mapping[str, Any]) -> dict[str, Any]:
        if request.get("IfMatch", "0") != str(self._snapshot_version):
            raise with_code(ConflictError(SNAPSHOT_URL, "has changed"), "PreconditionFailed")
        self.snapshot = request["Body"]
        self._snapshot_version += 1
        return {}

    def _respond_for_balancer(self, operation: str, request: Mapping[str, Any]) -> dict[str, Any]:
        names = [self._get_name(target["Id"]) for target in request.get("Targets", ())]
        match operation:
            case "DescribeTargetGroups":
                name, port = balancer.NAME, balancer.PORT
                group = {"TargetGroupArn": name, "TargetGroupName": name, "Port": port}
                return {"TargetGroups": [group]}
            case "DescribeTargetHealth":
                targets = map(self._describe_target, names or self.balancer.registered)
                return {"TargetHealthDescriptions": list(targets)}
            case "RegisterTargets":
                self.balancer.register(*names)
            case "DeregisterTargets":
                self.balancer.deregister(*names)
            case _:
                raise NotImplementedError(operation)
        return {}

    def _describe_target(self, name: str) -> dict[str, Any]:
        health = {"State": self.balancer.get_state(name)}
        if health["State"] == "unused":
            health["Reason"] = "Target.NotRegistered"
        target = {"Id": self.instances[name].id, "Port": balancer.PORT}
        return {"Target": target, "TargetHealth": health}

    def _get_name(self, instance_id: str) -> str:
        return next(name for name, instance in self.instances.items() if instance.id == instance_id)

    def _respond_for_scaling_group(
        self, operation: str, request: Mapping[str, Any]
    ) -> dict[str, Any]:
        group = {"AutoScalingGroupName": SCALING_GROUP}
        match operation:
            case "DescribeAutoScalingInstances":
                states = [
                    {**group, "InstanceId": instance.id, "LifecycleState": instance.lifecycle_state}
                    for instance in self.instances.values()
                    if instance.id in request["InstanceIds"]
                ]
                return {"AutoScalingInstances": states}
            case "DescribeAutoScalingGroups":
                instances = [
                    {"InstanceId": instance.id, "LifecycleState": instance.lifecycle_state}
                    for instance in self.instances.values()
                    if instance.state == "running"
                ]
                details = {"DesiredCapacity": self.desired_capacity, "Instances": instances}
                return {"AutoScalingGroups": [group | details]}
            case "DescribeLifecycleHooks":
                timeouts = {"HeartbeatTimeout": 900, "GlobalTimeout": 90000}
                hooks = [
                    {"LifecycleHookName": name, "LifecycleTransition": transition, **timeouts}
                    for name, transition in HOOKS.items()
                ]
                return {"LifecycleHooks": hooks}
            case "DescribeInstanceRefreshes":
                refresh = {**group, "InstanceRefreshId": "refresh", "Status": "InProgress"}
                return {"InstanceRefreshes": [refresh] if self.is_refreshing else []}
            case "DescribeScalingActivities":
                return {"Activities": []}
            case "CompleteLifecycleAction":
                instance = self.instances[self._get_name(request["InstanceId"])]
                if instance.lifecycle_state == "Pending:Wait":
                    has_launched = request["LifecycleActionResult"] == "CONTINUE"
                    instance.lifecycle_state = "InService" if has_launched else "Terminating"
            case "RecordLifecycleActionHeartbeat":
                pass
            case _:
                raise NotImplementedError(operation)
        return {}


class ObjectBody:
    def __init__(self, data: bytes) -> None:
        self._data = data

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None: ...

    async def read(self) -> bytes:
        return self._data


class Client:
    """One instance's API client and instance metadata."""

    def __init__(self, account: Account, name: str) -> None:
        self.call_counts = Counter[str]()
        self.metadata = self
        self._account = account
        self._instance = account.instances[name]
        self.cached_identity = InstanceIdentity(
            instance=self._instance.id,
            account=ACCOUNT,
            region=REGION,
            zone="",
            address=self._instance.address,
        )

    async def call(self, service: str, operation: str, **request: Any) -> dict[str, Any]:
        rng = self._account.world.rng
        await asyncio.sleep(rng.uniform(*CALL_S))
        if service in self._account.outages:
            raise UnavailableError(f"{service}:{operation}", "did not respond")
        response = self._account.respond(operation, request)
        await asyncio.sleep(rng.uniform(*CALL_S))
        return response

    async def list_instances(self, filters: Any, **_: Any) -> Any:
        response = await self.call("ec2", "DescribeInstances", Filters=filters)
        return response["Reservations"][0]["Instances"]

    async def region(self) -> str:
        return REGION

    async def identity(self) -> InstanceIdentity:
        return self.cached_identity

    async def get(self, path: str) -> str | None:
        if path == "meta-data/tags/instance/stead-roles":
            return self._instance.roles_tag
        if path == SPOT_ACTION_PATH:
            return self._instance.spot_notice
        return self._instance.target_state if path == TARGET_STATE_PATH else None

    async def close(self) -> None: ...


class RoleProofs:
    """Proofs of an instance's IAM role. The signature is the value that it would sign."""

    def __init__(self, aws: Aws, role: str) -> None:
        self._aws, self._role = aws, role

    async def prove(self, kind: str, binding: bytes) -> dict[str, object]:
        return {"kind": kind, "signature": binding.hex(), "role": self._role}

    async def identify(
        self, rules: JoinRules, proof: Mapping[Any, Any], binding: bytes, _: float
    ) -> HostIdentity:
        if proof["signature"] != binding.hex():
            raise DeniedError("proof", "belongs to another host")
        identity = HostIdentity(
            proof=ProofKind.STS, account=ACCOUNT, region=REGION, role=proof["role"], instance_id=""
        )
        return await admit(self._aws, rules.hosts, identity)


def open_cloud(account: Account, name: str) -> AwsCloud:
    """Return Stead's AWS integration for one instance of the simulated account."""
    cloud = AwsCloud(cast(Aws, Client(account, name)))
    cloud.identity = cast(Any, RoleProofs(cloud.aws, account.instances[name].iam_role))
    return cloud


def with_code(error: SteadError, code: str) -> SteadError:
    error.data["code"] = code
    return error
