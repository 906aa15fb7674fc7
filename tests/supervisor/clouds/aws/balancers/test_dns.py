"""Hosts in DNS: records of Route 53, and instances of Cloud Map."""

import asyncio
from types import SimpleNamespace

import boto3
import pytest

from steadlib.clouds.aws.client import Aws
from steadlib.errors import NotFoundError
from supervisor.clouds.aws.balancers.cloud_map import (
    CloudMapEntry,
    build_attributes,
    get_longest_ttl_s,
)
from supervisor.clouds.aws.balancers.dns_record import (
    DnsRecordEntry,
    build_record,
    records_match,
    unescape_name,
)
from supervisor.model.spec.load_balancer import LoadBalancer
from supervisor.service.balancers.registrar import Registrar
from tests.support.aws.fake_aws import forward, json_answer
from tests.support.waiting import until_async

pytestmark = pytest.mark.slow


class Memory:
    def __init__(self):
        self.target = ""

    def get(self):
        return self.target

    def set(self, target):
        self.target = target


def run(work):
    async def main():
        aws = Aws()
        try:
            return await work(aws)
        finally:
            await aws.close()

    return asyncio.run(main())


async def until_used(entry, drain_s=9.0):
    registrar, answers = Registrar(entry, drain_s), []

    async def register() -> bool:
        answers.append(await registrar.register())
        return answers[-1].ok

    await until_async("the service is registered", register, details=lambda: answers[-1])
    return [answer.reason for answer in answers]


@pytest.fixture
def client(aws, imds):
    imds.be("i-0abc", address="10.0.0.4")

    def make(name):
        return boto3.client(name, endpoint_url=aws.url, region_name="eu-west-1")

    return make


@pytest.fixture
def zone(client):
    made = (
        client("route53")
        .create_hosted_zone(Name="example.org", CallerReference="one")["HostedZone"]["Id"]
        .rpartition("/")[2]
    )

    def records():
        found = client("route53").list_resource_record_sets(HostedZoneId=made)["ResourceRecordSets"]
        return [each for each in found if each["Type"] in ("A", "AAAA")]

    return SimpleNamespace(id=made, records=records)


def test_a_record_for_each_host(aws, zone):
    """All of Route 53's servers must have it, and resolvers must have forgotten it."""
    changes = iter(["PENDING", "INSYNC", "PENDING", "INSYNC"])

    def answer(call):
        if "/change/" not in call.action:
            return None
        body = (
            f"<GetChangeResponse><ChangeInfo><Id>C1</Id><Status>{next(changes)}</Status></"
            "ChangeInfo></GetChangeResponse>"
        )
        return 200, {"Content-Type": "text/xml"}, body.encode()

    aws.rules.append(answer)
    named, memory = (
        LoadBalancer.parse(f"aws-route53:{zone.id}/www.example.org,weight=10,ttl=1"),
        Memory(),
    )

    async def work(aws):
        told = await until_used(DnsRecordEntry(aws, named, memory))
        listed = zone.records()
        return told, listed, await Registrar(DnsRecordEntry(aws, named, memory), 9.0).deregister()

    told, listed, left = run(work)
    assert (
        "10.0.0.4 in DNS name www.example.org is initial: the DNS record is still propagating"
        in told
    )
    assert [(each["Name"], each["Weight"], each["SetIdentifier"]) for each in listed] == [
        ("www.example.org.", 10, "stead 10.0.0.4")
    ]
    assert (left.ok, left.reason) == (True, "10.0.0.4 in DNS name www.example.org is drained")
    assert zone.records() == []


def test_other_options_change_the_record_and_other_hosts_keep_theirs(zone):
    memory = Memory()

    async def work(aws):
        other = LoadBalancer.parse(f"aws-route53:{zone.id}/www.example.org,address=10.0.0.9")
        await until_used(DnsRecordEntry(aws, other, Memory()))
        for ttl in (30, 60):
            await until_used(
                DnsRecordEntry(
                    aws,
                    LoadBalancer.parse(f"aws-route53:{zone.id}/www.example.org,ttl={ttl}"),
                    memory,
                )
            )

    run(work)
    assert sorted(
        (each["ResourceRecords"][0]["Value"], each["TTL"]) for each in zone.records()
    ) == [("10.0.0.4", 60), ("10.0.0.9", 30)]


def test_a_wildcard_is_listed_with_a_code_and_is_the_same_name(aws, zone):
    """Its record is found again, so the host is ready after one change, and removed at the end."""

    def as_route_53_writes_names(call):
        method, _, path = call.action.partition(" ")
        if "/rrset" not in path:
            return None
        asked = path if method == "POST" else f"{path}?name=*.apps.example.org.&type=A"
        status, headers, data = forward(
            aws.moto_port, method, asked, call.headers, call.body.replace(b"\\052", b"*")
        )
        return status, headers, data.replace(b"*", b"\\052")

    aws.rules.append(as_route_53_writes_names)
    named, memory = LoadBalancer.parse(f"aws-route53:{zone.id}/*.apps.example.org,ttl=1"), Memory()

    async def work(aws):
        await until_used(DnsRecordEntry(aws, named, memory))
        listed = zone.records()
        return listed, await Registrar(DnsRecordEntry(aws, named, memory), 9.0).deregister()

    listed, left = run(work)
    assert [each["Name"] for each in listed] == ["\\052.apps.example.org."]
    assert [action for action in aws.calls if "POST" in action and aws.calls[action] == 2], (
        "one change to add the record, one to remove it"
    )
    assert left.ok
    assert zone.records() == []


def test_a_zone_that_does_not_exist(client):
    with pytest.raises(NotFoundError, match="hosted zone Z0: does not exist"):
        run(
            lambda aws: DnsRecordEntry(
                aws, LoadBalancer.parse("aws-route53:Z0/www.example.org"), Memory()
            ).read_target()
        )


def test_names_are_read_as_they_are_written():
    """Also if the operator has copied one from a list of Route 53."""
    assert unescape_name("\\052.a\\100b.example.org.") == "*.a@b.example.org."
    balancer = LoadBalancer.parse("aws-route53:Z/\\052.example.org")
    assert build_record("\\052.example.org", "10.0.0.1", balancer)["Name"] == "*.example.org."


def test_records():
    six = build_record(
        "www.example.org.",
        "2001:db8::1",
        LoadBalancer.parse("aws-route53:Z/www.example.org,health-check=abc"),
    )
    assert (
        six["Name"],
        six["Type"],
        six["MultiValueAnswer"],
        six["HealthCheckId"],
        six["TTL"],
    ) == (
        "www.example.org.",
        "AAAA",
        True,
        "abc",
        30,
    )
    assert not records_match(six, six | {"HealthCheckId": "def"})


@pytest.fixture
def service(client):
    cloud_map = client("servicediscovery")
    cloud_map.create_http_namespace(Name="local")
    namespace = cloud_map.list_namespaces()["Namespaces"][0]["Id"]
    return cloud_map.create_service(
        Name="web", NamespaceId=namespace, HealthCheckCustomConfig={"FailureThreshold": 1}
    )["Service"]["Id"]


def test_an_instance_of_cloud_map(aws, client, service):
    named, memory = LoadBalancer.parse(f"aws-cloud-map:{service},port=8080"), Memory()

    def listed():
        return client("servicediscovery").list_instances(ServiceId=service)["Instances"]

    async def work(aws):
        told = await until_used(CloudMapEntry(aws, named, lambda: 8080, "web", memory))
        again = await until_used(CloudMapEntry(aws, named, lambda: 8080, "web", memory))
        found = listed()
        return (
            told,
            again,
            found,
            await Registrar(
                CloudMapEntry(aws, named, lambda: 8080, "web", memory), 9.0
            ).deregister(),
        )

    told, again, found, left = run(work)
    assert told[-1] == f"10.0.0.4 in Cloud Map service {service} is healthy"
    assert len(again) == 1
    assert [(each["Id"], each["Attributes"]) for each in found] == [
        ("web-10.0.0.4", {"AWS_INSTANCE_IPV4": "10.0.0.4", "AWS_INSTANCE_PORT": "8080"})
    ]
    assert left.ok, left
    assert listed() == []
    assert aws.calls["servicediscovery:RegisterInstance"] == 1


def test_an_operation_that_takes_time_or_fails(aws, service):
    states = iter(["PENDING", "FAIL"])
    aws.rules.append(
        lambda call: (
            json_answer({"Operation": {"Status": next(states), "ErrorMessage": "no such zone"}})
            if call.action == "GetOperation"
            else None
        )
    )

    async def work(aws):
        entry = CloudMapEntry(
            aws, LoadBalancer.parse(f"aws-cloud-map:{service}"), lambda: 0, "web", Memory()
        )
        await entry.add()
        return [str(await entry.read_target()) for _ in range(2)]

    assert run(work) == [
        "initial: Cloud Map is updating its records",
        "not registered: the Cloud Map operation failed: no such zone",
    ]


def test_a_cloud_map_service_that_does_not_exist(client):
    with pytest.raises(NotFoundError, match="Cloud Map service srv-0: does not exist"):
        run(
            lambda aws: CloudMapEntry(
                aws, LoadBalancer.parse("aws-cloud-map:srv-0"), lambda: 0, "web", Memory()
            ).read_target()
        )


def test_what_cloud_map_takes():
    assert build_attributes("2001:db8::1", 0) == {"AWS_INSTANCE_IPV6": "2001:db8::1"}
    assert (
        get_longest_ttl_s(
            {"DnsConfig": {"DnsRecords": [{"Type": "A", "TTL": 60}, {"Type": "SRV", "TTL": 10}]}}
        )
        == 60.0
    )
