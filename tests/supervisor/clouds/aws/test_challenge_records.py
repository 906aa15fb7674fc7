"""Answers to an authority's checks by DNS, in Route 53."""

import asyncio
import os
from contextlib import ExitStack

import boto3
import pytest

from steadlib.errors import ConflictError, DeniedError, NotFoundError, UnavailableError
from supervisor.clouds.aws import txt_records
from supervisor.cluster.certificates.dns_providers.challenge_record import (
    challenge_record,
    open_provider,
)
from supervisor.cluster.certificates.dns_providers.table import build_settings
from tests.support.aws.fake_aws import query_error

pytestmark = pytest.mark.slow
NAME = "_acme-challenge.shop.example.org"
CHANGE = (
    "<GetChangeResponse><ChangeInfo><Id>/change/C1</Id><Status>PENDING</Status>"
    "<SubmittedAt>2026-01-01T00:00:00Z</SubmittedAt></ChangeInfo></GetChangeResponse>"
)


class Zone:
    def __init__(self, aws, name="example.org", **more):
        self.client = boto3.client("route53", endpoint_url=aws.url, region_name="eu-west-1")
        made = self.client.create_hosted_zone(
            Name=name, CallerReference=os.urandom(4).hex(), **more
        )
        self.id = made["HostedZone"]["Id"].rpartition("/")[2]

    def values(self):
        found = self.client.list_resource_record_sets(HostedZoneId=self.id)["ResourceRecordSets"]
        return sorted(
            value["Value"]
            for each in found
            if each["Type"] == "TXT"
            for value in each["ResourceRecords"]
        )

    def put(self, *values):
        record = {
            "Name": NAME,
            "Type": "TXT",
            "TTL": 300,
            "ResourceRecords": [{"Value": each} for each in values],
        }
        batch = {"Changes": [{"Action": "UPSERT", "ResourceRecordSet": record}]}
        self.client.change_resource_record_sets(HostedZoneId=self.id, ChangeBatch=batch)


def record(provider="aws-route53", text="answer", name=NAME):
    return challenge_record(
        open_provider(build_settings(provider, ""), os.environ, ()), name, text, pytest.fail
    )


def add(provider="aws-route53", name=NAME):
    asyncio.run(open_provider(build_settings(provider, ""), os.environ, ()).add(name, "answer"))


def pending(aws, times):
    """The next questions about a change find it pending. Returns the answers that are left."""
    left = [(200, {"Content-Type": "text/xml"}, CHANGE.encode())] * times
    aws.rules.append(lambda call: left.pop() if left and "/change/" in call.action else None)
    return left


def test_two_orders_share_the_record_of_the_public_zone_once_it_is_in_sync(aws, monkeypatch):
    monkeypatch.setattr(txt_records, "POLL_INTERVAL_S", 0.01)
    private = Zone(
        aws,
        "shop.example.org",
        HostedZoneConfig={"PrivateZone": True},
        VPC={"VPCRegion": "eu-west-1", "VPCId": "vpc-1"},
    )
    zone, left = Zone(aws), pending(aws, 2)
    with ExitStack() as second:
        with record():
            assert (left, zone.values()) == ([], ['"answer"'])
            second.enter_context(record(f"aws-route53:{zone.id}", "second"))
            assert (zone.values(), private.values()) == (['"answer"', '"second"'], [])
        assert zone.values() == ['"second"']
    assert zone.values() == []


def test_a_value_that_another_host_adds_at_the_same_time_stays(aws):
    """Route 53 refuses a batch that deletes other values than the present ones."""
    zone, raced = Zone(aws), []
    zone.put('"first"')

    def race(call):
        if b"answer" not in call.body or raced:
            return None
        raced.append(call.body)
        zone.put('"first"', '"other"')
        return query_error(
            "InvalidChangeBatch", "the values provided do not match the current values"
        )

    aws.rules.append(race)
    with record(f"aws-route53:{zone.id}"):
        assert zone.values() == ['"answer"', '"first"', '"other"']
    assert (b"DELETE" in raced[0], zone.values()) == (True, ['"first"', '"other"'])


def test_errors_say_what_to_do(aws, monkeypatch):
    zone = Zone(aws)
    with pytest.raises(NotFoundError, match="no public hosted zone"):
        add(name="_acme-challenge.example.net")
    monkeypatch.setattr(txt_records, "PROPAGATION_TIMEOUT_S", 0.0)
    pending(aws, 1)
    with pytest.raises(UnavailableError, match="not INSYNC"), record():
        pass
    assert zone.values() == []
    Zone(aws)
    with pytest.raises(ConflictError) as refused:
        add()
    assert "aws-route53:ZONE_ID" in refused.value.next
    aws.rules.append(
        lambda call: (
            query_error("AccessDenied", status=403) if call.action.startswith("POST") else None
        )
    )
    with pytest.raises(DeniedError) as refused:
        add(f"aws-route53:{zone.id}")
    assert refused.value.next == "allow route53:ChangeResourceRecordSets in the role's policy"
