"""Tests that the template's IAM role grants exactly the permissions that each option needs.

Each `use_*` function runs the supervisor's code for one feature against moto. The API calls that it
makes are compared with the role's policy.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import boto3
import pytest

from stead.aws.doctor.core.findings import AwsFacts
from stead.aws.doctor.probes import Probes, add_reachability
from stead.aws.template.iam_roles import build_host_statements
from stead.aws.template.options import Fleet
from steadlib.clouds.aws.client import Aws, CallTarget
from supervisor.features.clouds.aws.cloud import AwsCloud
from supervisor.features.clouds.aws.permissions import OPTIONAL_FEATURES, load_permissions
from supervisor.features.clouds.aws.ring_key import get_or_create_key
from supervisor.features.clouds.aws.scaling.auto_scaling import LAUNCHING, AutoScaling
from supervisor.features.clouds.aws.scaling.core.launch import LaunchAction
from supervisor.features.notifications.core.events import Event, EventKind
from supervisor.model.spec.load_balancer import LoadBalancer
from supervisor.service.balancers.registrar import Registrar
from tests.support.aws.account.standalone import ScalingGroup, TargetGroup
from tests.support.aws.fake_aws import AwsProxy, MetadataService
from tests.support.aws.fleets import WHEEL

pytestmark = pytest.mark.slow

# This fleet has no option that adds a permission.
PLAIN = Fleet(wheel=WHEEL, port=0, fingerprint="0123456789abcdef" * 2)
ROLE = "arn:aws:iam::210987654321:role/members"
BY_AWS = {"dns-namespace"}  # Cloud Map makes these calls on the host's behalf.
BY_SCRIPT = {"launch"}  # test_launch_report.py checks these calls
BY_FLEETS = {"volume", "backups"}  # e2e/projects/test_fleet_aws.py runs hosts with these roles.
Use = Callable[[Aws, Any], Awaitable[object]]


class TargetStore:
    target = ""

    def get(self) -> str:
        return self.target

    def set(self, target: str) -> None:
        self.target = target


async def use_balancer(aws: Aws, text: str) -> None:
    """Register a service, wait until it receives traffic, and deregister it."""
    entry = AwsCloud(aws).balancers.get_entry(
        LoadBalancer.parse(text), port=lambda: 8080, service="web", memory=TargetStore()
    )
    registrar = Registrar(entry, 9.0)
    for _ in range(200):
        if (await registrar.register()).ok:
            break
        await asyncio.sleep(0.01)
    await registrar.deregister()


async def use_ring_key(aws: Aws, _: Any) -> None:
    await get_or_create_key(aws, "/stead/prod/ring-key", "the key")
    snapshot = AwsCloud(aws).stored_object("s3://ring/prod.snapshot")
    assert await snapshot.read(10) == (b"", "")
    aws.call_counts["s3:ListBucket"] += 1  # S3 checks this permission when an object is missing.
    await snapshot.write(b"state", replacing="")


async def use_target_group(aws: Aws, _: Any) -> None:
    await use_balancer(aws, "aws-target-group:prod-8080")


async def use_dns(aws: Aws, resources: Any) -> None:
    await use_balancer(aws, f"aws-route53:{resources.zone}/www.example.org,ttl=1")
    await use_balancer(aws, f"aws-cloud-map:{resources.service},port=8080")


async def use_other_account(aws: Aws, _: Any) -> None:
    await aws.list_instances([], at=CallTarget(role=ROLE))


async def use_service_role(aws: Aws, _: Any) -> None:
    await AwsCloud(aws).assume_role(ROLE, "web.default@host")


async def use_logs(aws: Aws, _: Any) -> None:
    await (
        AwsCloud(aws)
        .log_sink("/stead/prod")
        .send("i-1/web", [{"timestamp": 0, "message": "hello"}])
    )


async def use_events(aws: Aws, _: Any) -> None:
    await AwsCloud(aws).event_sender("", "prod")(
        [Event(kind=EventKind.DONE, subject="1", at=1000.0, detail={})]
    )


async def use_default_features(aws: Aws, _: Any) -> None:
    """Make the calls that every host needs, including those for alarms and secrets."""
    cloud, host = AwsCloud(aws), SimpleNamespace()
    await aws.list_instances([{"Name": "tag:ring", "Values": ["prod"]}])
    # These calls do not use the host, so an empty stub is enough.
    group = AutoScaling(aws, host, host, lambda _: None)  # type: ignore[arg-type]
    group._target_state = "InService"
    (hook,) = await group._fetch_hooks(LAUNCHING)
    await group._send_heartbeats([hook])
    await group._fetch_last_failure_time()
    await group._describe_refresh()
    await group._expects_replacement()
    await group._complete_hook(hook, LaunchAction.CONTINUE)
    await cloud.alarms.read(["errors"])
    await cloud.secrets.read("aws-sm", "stead/prod/password")
    await cloud.secrets.read("aws-ssm", "/stead/prod/password")
    await add_reachability(
        AwsFacts(),
        Probes(aws),
        {"InstanceId": "i-1", "SecurityGroups": [{"GroupId": "sg-1"}]},
        "prod",
    )


OPTIONS: dict[str, tuple[dict[str, Any], Use]] = {
    "no option": ({}, use_default_features),
    "--port": ({"port": 8080}, use_target_group),
    "without --ring-fingerprint": ({"fingerprint": ""}, use_ring_key),
    "--dns-zone": ({"dns_zone": "Z1"}, use_dns),
    "--member-role": ({"member_roles": (ROLE,)}, use_other_account),
    "--service-role": ({"service_roles": {"web": ()}}, use_service_role),
    "--cloudwatch": ({"cloudwatch": True}, use_logs),
    "--notify": ({"notify": ("eventbridge",)}, use_events),
}


def list_granted_actions(**options: Any) -> set[str]:
    used = {
        feature: actions
        for feature, actions in load_permissions().items()
        if feature not in BY_SCRIPT
    }
    return {
        action
        for statement in build_host_statements(used, replace(PLAIN, **options))
        for action in statement["Action"]
    }


@pytest.fixture
def resources(aws: AwsProxy, imds: MetadataService) -> SimpleNamespace:
    """Create the AWS resources that the features expect to exist."""

    def client(name: str) -> Any:
        return boto3.client(name, endpoint_url=aws.url, region_name="eu-west-1")

    ScalingGroup(aws).launch("i-1", imds, address="10.0.0.4")
    TargetGroup(aws, "prod-8080")
    zone = (
        client("route53")
        .create_hosted_zone(Name="example.org", CallerReference="one")["HostedZone"]["Id"]
        .rpartition("/")[2]
    )
    cloud_map = client("servicediscovery")
    cloud_map.create_http_namespace(Name="local")
    namespace = cloud_map.list_namespaces()["Namespaces"][0]["Id"]
    service = cloud_map.create_service(
        Name="web", NamespaceId=namespace, HealthCheckCustomConfig={"FailureThreshold": 1}
    )["Service"]["Id"]
    client("secretsmanager").create_secret(Name="stead/prod/password", SecretString="x")
    client("ssm").put_parameter(Name="/stead/prod/password", Value="x", Type="SecureString")
    client("s3").create_bucket(
        Bucket="ring", CreateBucketConfiguration={"LocationConstraint": "eu-west-1"}
    )
    client("logs").create_log_group(logGroupName="/stead/prod")
    return SimpleNamespace(zone=zone, service=service)


@pytest.mark.parametrize("name", OPTIONS)
def test_option_grants_exactly_the_permissions_it_uses(
    resources: SimpleNamespace, name: str
) -> None:
    options, use = OPTIONS[name]

    async def record_calls() -> set[str]:
        aws = Aws()
        try:
            await use(aws, resources)
            return set(aws.call_counts)
        finally:
            await aws.close()

    called = asyncio.run(record_calls())
    assert called <= list_granted_actions(**options), "the role lacks a permission"
    # Every permission that the option adds must be used. Without an option, this applies to the
    # base role.
    assert called >= (
        list_granted_actions(**options) - list_granted_actions()
        if options
        else list_granted_actions()
    ), "the role has a permission that nothing uses"


def test_options_together_cover_all_permissions() -> None:
    expected = {
        action
        for feature, actions in load_permissions().items()
        if feature not in OPTIONAL_FEATURES | BY_AWS | BY_SCRIPT | BY_FLEETS
        for action in actions
    }
    assert (
        set().union(*(list_granted_actions(**options) for options, _ in OPTIONS.values()))
        == expected
    )
