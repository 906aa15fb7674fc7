"""Each permission of the template's role is used, with the option that brings it. The supervisor's
own code calls moto.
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
from stead.aws.template.fleet import Fleet
from stead.aws.template.roles import build_host_statements
from steadlib.clouds.aws.client import Aws, CallTarget
from supervisor.clouds.aws.cloud import AwsCloud
from supervisor.clouds.aws.permissions import OPTIONAL_FEATURES, load_permissions
from supervisor.clouds.aws.ring_key import get_or_create_key
from supervisor.clouds.aws.scaling.auto_scaling import LAUNCHING, AutoScaling
from supervisor.clouds.aws.scaling.core.launch import LaunchAction
from supervisor.model.spec.load_balancer import LoadBalancer
from supervisor.monitoring.notifications.core.events import Event, EventKind
from supervisor.service.balancers.registrar import Registrar
from tests.support.aws.fake_aws import Front, MetadataService
from tests.support.aws.fleets import WHEEL
from tests.support.aws.scaling_group import Group
from tests.support.aws.target_groups import TargetGroups as Simulated
from tests.support.aws.target_groups import create_group

pytestmark = pytest.mark.slow

# without any option that brings a permission
PLAIN = Fleet(wheel=WHEEL, port=0, fingerprint="0123456789abcdef" * 2)
ROLE = "arn:aws:iam::210987654321:role/members"
BY_AWS = {"dns-namespace"}  # Cloud Map makes these calls in the host's name
BY_SCRIPT = {"launch"}  # test_launch_report.py checks these calls
Use = Callable[[Aws, Any], Awaitable[object]]


class Memory:
    target = ""

    def get(self) -> str:
        return self.target

    def set(self, target: str) -> None:
        self.target = target


async def use_balancer(aws: Aws, text: str) -> None:
    """Register a service until it is used, and deregister it."""
    entry = AwsCloud(aws).balancers.get_entry(
        LoadBalancer.parse(text), port=lambda: 8080, service="web", memory=Memory()
    )
    registrar = Registrar(entry, 9.0)
    for _ in range(200):
        if (await registrar.register()).ok:
            break
        await asyncio.sleep(0.01)
    await registrar.deregister()


async def ring_key(aws: Aws, _: Any) -> None:
    await get_or_create_key(aws, "/stead/prod/ring-key", "the key")
    snapshot = AwsCloud(aws).stored_object("s3://ring/prod.snapshot")
    assert await snapshot.read(10) == (b"", "")
    aws.call_counts["s3:ListBucket"] += 1  # S3 checks this permission when an object is missing.
    await snapshot.write(b"state", replacing="")


async def target_group(aws: Aws, _: Any) -> None:
    await use_balancer(aws, "aws-target-group:prod-8080")


async def dns(aws: Aws, made: Any) -> None:
    await use_balancer(aws, f"aws-route53:{made.zone}/www.example.org,ttl=1")
    await use_balancer(aws, f"aws-cloud-map:{made.service},port=8080")


async def other_account(aws: Aws, _: Any) -> None:
    await aws.list_instances([], at=CallTarget(role=ROLE))


async def service_role(aws: Aws, _: Any) -> None:
    await AwsCloud(aws).assume_role(ROLE, "web.default@host")


async def logs(aws: Aws, _: Any) -> None:
    await (
        AwsCloud(aws)
        .log_sink("/stead/prod")
        .send("i-1/web", [{"timestamp": 0, "message": "hello"}])
    )


async def events(aws: Aws, _: Any) -> None:
    await AwsCloud(aws).event_sender("", "prod")(
        [Event(kind=EventKind.DONE, subject="1", at=1000.0, detail={})]
    )


async def always(aws: Aws, _: Any) -> None:
    """What each host of a template does, and what operators can ask for later."""
    cloud, host = AwsCloud(aws), SimpleNamespace()
    await aws.list_instances([{"Name": "tag:ring", "Values": ["prod"]}])
    # its host is not asked here
    group = AutoScaling(aws, host, host, host, lambda _: None)  # type: ignore[arg-type]
    group._target_state = "InService"
    (hook,) = await group._fetch_hooks(LAUNCHING)
    await group._send_heartbeats([hook])
    await group._fetch_last_failure_time()
    await group._describe_refresh()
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
    "no option": ({}, always),
    "--port": ({"port": 8080}, target_group),
    "without --ring-fingerprint": ({"fingerprint": ""}, ring_key),
    "--dns-zone": ({"dns_zone": "Z1"}, dns),
    "--member-role": ({"member_roles": (ROLE,)}, other_account),
    "--service-role": ({"service_roles": {"web": ()}}, service_role),
    "--cloudwatch": ({"cloudwatch": True}, logs),
    "--notify": ({"notify": ("eventbridge",)}, events),
}


def given(**options: Any) -> set[str]:
    used = {
        feature: actions
        for feature, actions in load_permissions().items()
        if feature not in BY_SCRIPT
    }
    return {
        action
        for each in build_host_statements(used, replace(PLAIN, **options))
        for action in each["Action"]
    }


@pytest.fixture
def made(aws: Front, imds: MetadataService) -> SimpleNamespace:
    """What operators have created in the account."""

    def client(name: str) -> Any:
        return boto3.client(name, endpoint_url=aws.url, region_name="eu-west-1")

    Group(aws).launch("i-1", imds, address="10.0.0.4")
    create_group(aws, "prod-8080")
    Simulated(aws)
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
def test_a_permission_comes_with_the_option_whose_calls_need_it(
    made: SimpleNamespace, name: str
) -> None:
    options, use = OPTIONS[name]

    async def calls() -> set[str]:
        aws = Aws()
        try:
            await use(aws, made)
            return set(aws.call_counts)
        finally:
            await aws.close()

    called = asyncio.run(calls())
    assert called <= given(**options), "the role lacks a permission"
    assert called >= (given(**options) - given() if options else given()), (
        "the role has a permission that nothing uses"
    )


def test_the_options_bring_all_permissions() -> None:
    wanted = {
        action
        for feature, actions in load_permissions().items()
        if feature not in OPTIONAL_FEATURES | BY_AWS | BY_SCRIPT
        for action in actions
    }
    assert set().union(*(given(**options) for options, _ in OPTIONS.values())) == wanted
