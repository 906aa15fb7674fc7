"""Tests for registering hosts in DNS through Route 53 and AWS Cloud Map.

`Registrar` takes an entry and a drain timeout in seconds. `CloudMapEntry` takes a function that
returns the service's port, where 0 means no port.
"""

import asyncio
from types import SimpleNamespace

import boto3
import pytest

from steadlib.clouds.aws.client import Aws
from supervisor.features.clouds.aws.balancers.cloud_map import (
    CloudMapEntry,
    build_attributes,
    get_longest_ttl_s,
)
from supervisor.features.clouds.aws.balancers.dns_record import (
    DnsRecordEntry,
    build_record,
    records_match,
    unescape_name,
)
from supervisor.model.spec.load_balancer import LoadBalancer
from supervisor.service.balancers.registrar import Registrar
from tests.support.aws.fake_aws import forward, json_response
from tests.support.errors import raises_error
from tests.support.waiting import until_async

pytestmark = pytest.mark.slow


class TargetStore:
    """An in-memory record of the target that a host has registered."""

    def __init__(self):
        self.target = ""

    def get(self):
        return self.target

    def set(self, target):
        self.target = target


def run(scenario):
    async def main():
        aws = Aws()
        try:
            return await scenario(aws)
        finally:
            await aws.close()

    return asyncio.run(main())


async def register_until_healthy(entry, drain_s=9.0):
    """Register the entry, wait until it is healthy, and return all status messages."""
    registrar, results = Registrar(entry, drain_s), []

    async def register() -> bool:
        results.append(await registrar.register())
        return results[-1].ok

    await until_async("the service is registered", register, details=lambda: results[-1])
    return [result.reason for result in results]


@pytest.fixture
def client(aws, imds):
    imds.set_instance("i-0abc", address="10.0.0.4")

    def make(name):
        return boto3.client(name, endpoint_url=aws.url, region_name="eu-west-1")

    return make


@pytest.fixture
def zone(client):
    zone_id = (
        client("route53")
        .create_hosted_zone(Name="example.org", CallerReference="one")["HostedZone"]["Id"]
        .rpartition("/")[2]
    )

    def records():
        record_sets = client("route53").list_resource_record_sets(HostedZoneId=zone_id)[
            "ResourceRecordSets"
        ]
        return [record for record in record_sets if record["Type"] in ("A", "AAAA")]

    return SimpleNamespace(id=zone_id, records=records)


def test_route53_record_is_created_and_removed(aws, zone):
    """Registration waits for propagation, and deregistration also waits for the TTL to expire."""
    changes = iter(["PENDING", "INSYNC", "PENDING", "INSYNC"])

    def report_change_status(call):
        if "/change/" not in call.action:
            return None
        body = (
            f"<GetChangeResponse><ChangeInfo><Id>C1</Id><Status>{next(changes)}</Status></"
            "ChangeInfo></GetChangeResponse>"
        )
        return 200, {"Content-Type": "text/xml"}, body.encode()

    aws.rules.append(report_change_status)
    balancer, memory = (
        LoadBalancer.parse(f"aws-route53:{zone.id}/www.example.org,weight=10,ttl=1"),
        TargetStore(),
    )

    async def scenario(aws):
        messages = await register_until_healthy(DnsRecordEntry(aws, balancer, memory))
        listed = zone.records()
        return (
            messages,
            listed,
            await Registrar(DnsRecordEntry(aws, balancer, memory), 9.0).deregister(),
        )

    messages, listed, deregistration = run(scenario)
    assert (
        "10.0.0.4 in DNS name www.example.org is initial: the DNS record is still propagating"
        in messages
    )
    assert [(record["Name"], record["Weight"], record["SetIdentifier"]) for record in listed] == [
        ("www.example.org.", 10, "stead 10.0.0.4")
    ]
    assert (deregistration.ok, deregistration.reason) == (
        True,
        "10.0.0.4 in DNS name www.example.org is drained",
    )
    assert zone.records() == []


def test_changed_options_update_only_this_hosts_record(zone):
    memory = TargetStore()

    async def scenario(aws):
        other = LoadBalancer.parse(f"aws-route53:{zone.id}/www.example.org,address=10.0.0.9")
        await register_until_healthy(DnsRecordEntry(aws, other, TargetStore()))
        for ttl in (30, 60):
            await register_until_healthy(
                DnsRecordEntry(
                    aws,
                    LoadBalancer.parse(f"aws-route53:{zone.id}/www.example.org,ttl={ttl}"),
                    memory,
                )
            )

    run(scenario)
    assert sorted(
        (record["ResourceRecords"][0]["Value"], record["TTL"]) for record in zone.records()
    ) == [("10.0.0.4", 60), ("10.0.0.9", 30)]


def test_wildcard_record_is_recognized_in_escaped_form(aws, zone):
    """Route 53 lists `*` as an octal escape, which must still match the host's record."""

    def escape_wildcards(call):
        method, _, path = call.action.partition(" ")
        if "/rrset" not in path:
            return None
        request_path = path if method == "POST" else f"{path}?name=*.apps.example.org.&type=A"
        status, headers, data = forward(
            aws.moto_port, method, request_path, call.headers, call.body.replace(b"\\052", b"*")
        )
        return status, headers, data.replace(b"*", b"\\052")

    aws.rules.append(escape_wildcards)
    balancer, memory = (
        LoadBalancer.parse(f"aws-route53:{zone.id}/*.apps.example.org,ttl=1"),
        TargetStore(),
    )

    async def scenario(aws):
        await register_until_healthy(DnsRecordEntry(aws, balancer, memory))
        listed = zone.records()
        return listed, await Registrar(DnsRecordEntry(aws, balancer, memory), 9.0).deregister()

    listed, deregistration = run(scenario)
    assert [record["Name"] for record in listed] == ["\\052.apps.example.org."]
    assert [action for action in aws.calls if "POST" in action and aws.calls[action] == 2], (
        "one change to add the record, one to remove it"
    )
    assert deregistration.ok
    assert zone.records() == []


def test_missing_hosted_zone_raises_not_found(client):
    with raises_error("not_found", thing="hosted zone Z0"):
        run(
            lambda aws: DnsRecordEntry(
                aws, LoadBalancer.parse("aws-route53:Z0/www.example.org"), TargetStore()
            ).read_target()
        )


def test_octal_escapes_in_names_are_decoded():
    """An operator may copy an escaped name from a Route 53 listing."""
    assert unescape_name("\\052.a\\100b.example.org.") == "*.a@b.example.org."
    balancer = LoadBalancer.parse("aws-route53:Z/\\052.example.org")
    assert build_record("\\052.example.org", "10.0.0.1", balancer)["Name"] == "*.example.org."


def test_ipv6_address_builds_an_aaaa_record_with_its_health_check():
    record = build_record(
        "www.example.org.",
        "2001:db8::1",
        LoadBalancer.parse("aws-route53:Z/www.example.org,health-check=abc"),
    )
    assert (
        record["Name"],
        record["Type"],
        record["MultiValueAnswer"],
        record["HealthCheckId"],
        record["TTL"],
    ) == (
        "www.example.org.",
        "AAAA",
        True,
        "abc",
        30,
    )
    assert not records_match(record, record | {"HealthCheckId": "def"})


@pytest.fixture
def service(client):
    cloud_map = client("servicediscovery")
    cloud_map.create_http_namespace(Name="local")
    namespace = cloud_map.list_namespaces()["Namespaces"][0]["Id"]
    return cloud_map.create_service(
        Name="web", NamespaceId=namespace, HealthCheckCustomConfig={"FailureThreshold": 1}
    )["Service"]["Id"]


def test_cloud_map_instance_is_registered_once_and_deregistered(aws, client, service):
    balancer, memory = LoadBalancer.parse(f"aws-cloud-map:{service},port=8080"), TargetStore()

    def list_instances():
        return client("servicediscovery").list_instances(ServiceId=service)["Instances"]

    async def scenario(aws):
        messages = await register_until_healthy(
            CloudMapEntry(aws, balancer, lambda: 8080, "web", memory)
        )
        second_messages = await register_until_healthy(
            CloudMapEntry(aws, balancer, lambda: 8080, "web", memory)
        )
        instances = list_instances()
        return (
            messages,
            second_messages,
            instances,
            await Registrar(
                CloudMapEntry(aws, balancer, lambda: 8080, "web", memory), 9.0
            ).deregister(),
        )

    messages, second_messages, instances, deregistration = run(scenario)
    assert messages[-1] == f"10.0.0.4 in Cloud Map service {service} is healthy"
    assert len(second_messages) == 1  # The instance was healthy at the first check.
    assert [(instance["Id"], instance["Attributes"]) for instance in instances] == [
        ("web-10.0.0.4", {"AWS_INSTANCE_IPV4": "10.0.0.4", "AWS_INSTANCE_PORT": "8080"})
    ]
    assert deregistration.ok, deregistration
    assert list_instances() == []
    assert aws.calls["servicediscovery:RegisterInstance"] == 1


def test_pending_and_failed_cloud_map_operations_are_reported(aws, service):
    states = iter(["PENDING", "FAIL"])
    aws.rules.append(
        lambda call: (
            json_response({"Operation": {"Status": next(states), "ErrorMessage": "no such zone"}})
            if call.action == "GetOperation"
            else None
        )
    )

    async def scenario(aws):
        entry = CloudMapEntry(
            aws, LoadBalancer.parse(f"aws-cloud-map:{service}"), lambda: 0, "web", TargetStore()
        )
        await entry.add()
        return [str(await entry.read_target()) for _ in range(2)]

    assert run(scenario) == [
        "initial: Cloud Map is updating its records",
        "not registered: the Cloud Map operation failed: no such zone",
    ]


def test_missing_cloud_map_service_raises_not_found(client):
    with raises_error("not_found", thing="Cloud Map service srv-0"):
        run(
            lambda aws: CloudMapEntry(
                aws, LoadBalancer.parse("aws-cloud-map:srv-0"), lambda: 0, "web", TargetStore()
            ).read_target()
        )


def test_cloud_map_ipv6_attributes_and_longest_ttl():
    assert build_attributes("2001:db8::1", 0) == {"AWS_INSTANCE_IPV6": "2001:db8::1"}
    assert (
        get_longest_ttl_s(
            {"DnsConfig": {"DnsRecords": [{"Type": "A", "TTL": 60}, {"Type": "SRV", "TTL": 10}]}}
        )
        == 60.0
    )
