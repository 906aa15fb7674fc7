"""Tests for publishing ACME DNS-01 challenge records in Route 53."""

import asyncio
import os
from contextlib import ExitStack

import boto3
import pytest

from steadlib.errors import ConflictError, DeniedError, NotFoundError, UnavailableError
from supervisor.certificates.dns_providers.challenge_record import (
    challenge_record,
    open_provider,
)
from supervisor.certificates.dns_providers.table import build_settings
from supervisor.features.clouds.aws import txt_records
from tests.support.aws.fake_aws import query_error

pytestmark = pytest.mark.slow
NAME = "_acme-challenge.shop.example.org"
PENDING_RESPONSE = (
    "<GetChangeResponse><ChangeInfo><Id>/change/C1</Id><Status>PENDING</Status>"
    "<SubmittedAt>2026-01-01T00:00:00Z</SubmittedAt></ChangeInfo></GetChangeResponse>"
)


class Zone:
    def __init__(self, aws, name="example.org", **options):
        self.client = boto3.client("route53", endpoint_url=aws.url, region_name="eu-west-1")
        response = self.client.create_hosted_zone(
            Name=name, CallerReference=os.urandom(4).hex(), **options
        )
        self.id = response["HostedZone"]["Id"].rpartition("/")[2]

    def values(self):
        record_sets = self.client.list_resource_record_sets(HostedZoneId=self.id)[
            "ResourceRecordSets"
        ]
        return sorted(
            value["Value"]
            for record_set in record_sets
            if record_set["Type"] == "TXT"
            for value in record_set["ResourceRecords"]
        )

    def put(self, *values):
        record_set = {
            "Name": NAME,
            "Type": "TXT",
            "TTL": 300,
            "ResourceRecords": [{"Value": value} for value in values],
        }
        batch = {"Changes": [{"Action": "UPSERT", "ResourceRecordSet": record_set}]}
        self.client.change_resource_record_sets(HostedZoneId=self.id, ChangeBatch=batch)


def publish_challenge(provider="aws-route53", text="answer", name=NAME):
    return challenge_record(
        open_provider(build_settings(provider, ""), os.environ, ()), name, text, pytest.fail
    )


def add_challenge(provider="aws-route53", name=NAME):
    asyncio.run(open_provider(build_settings(provider, ""), os.environ, ()).add(name, "answer"))


def stub_pending_changes(aws, times):
    """Report changes as pending `times` times, and return the list of unused responses."""
    remaining = [(200, {"Content-Type": "text/xml"}, PENDING_RESPONSE.encode())] * times
    aws.rules.append(
        lambda call: remaining.pop() if remaining and "/change/" in call.action else None
    )
    return remaining


def test_two_orders_share_the_record_of_the_public_zone_once_it_is_in_sync(aws, monkeypatch):
    monkeypatch.setattr(txt_records, "POLL_INTERVAL_S", 0.01)
    private = Zone(
        aws,
        "shop.example.org",
        HostedZoneConfig={"PrivateZone": True},
        VPC={"VPCRegion": "eu-west-1", "VPCId": "vpc-1"},
    )
    zone, remaining = Zone(aws), stub_pending_changes(aws, 2)
    with ExitStack() as second:
        with publish_challenge():
            assert (remaining, zone.values()) == ([], ['"answer"'])
            second.enter_context(publish_challenge(f"aws-route53:{zone.id}", "second"))
            assert (zone.values(), private.values()) == (['"answer"', '"second"'], [])
        assert zone.values() == ['"second"']
    assert zone.values() == []


def test_value_added_concurrently_by_another_host_is_kept(aws):
    """Route 53 rejects a batch whose deletion does not match the current values."""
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
    with publish_challenge(f"aws-route53:{zone.id}"):
        assert zone.values() == ['"answer"', '"first"', '"other"']
    assert (b"DELETE" in raced[0], zone.values()) == (True, ['"first"', '"other"'])


def test_zone_propagation_and_permission_errors_are_reported(aws, monkeypatch):
    zone = Zone(aws)
    with pytest.raises(NotFoundError, match="no public hosted zone"):
        add_challenge(name="_acme-challenge.example.net")
    # A record that does not propagate in time is removed again.
    monkeypatch.setattr(txt_records, "PROPAGATION_TIMEOUT_S", 0.0)
    stub_pending_changes(aws, 1)
    with pytest.raises(UnavailableError, match="not INSYNC"), publish_challenge():
        pass
    assert zone.values() == []
    Zone(aws)  # A second zone of the same name makes the choice ambiguous.
    with pytest.raises(ConflictError) as caught:
        add_challenge()
    assert "aws-route53:ZONE_ID" in caught.value.next
    aws.rules.append(
        lambda call: (
            query_error("AccessDenied", status=403) if call.action.startswith("POST") else None
        )
    )
    with pytest.raises(DeniedError) as caught:
        add_challenge(f"aws-route53:{zone.id}")
    assert caught.value.next == "allow route53:ChangeResourceRecordSets in the role's policy"
