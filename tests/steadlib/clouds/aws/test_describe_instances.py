"""Tests for the lightweight DescribeInstances client, which avoids importing botocore.

It must sign and parse as botocore does, and falls back to botocore for anything unusual.
"""

import asyncio
import json
import os
import subprocess
import sys
from calendar import timegm
from time import strptime

import pytest

from steadlib.clouds.aws.client import Aws, CallTarget
from steadlib.clouds.aws.describe_instances import (
    Credentials,
    describe_instances,
    encode_request,
    has_only_supported_settings,
    parse_response,
    sign,
)
from steadlib.clouds.aws.metadata import Metadata
from supervisor.features.clouds.aws.join.core.candidates import get_address
from supervisor.features.clouds.aws.join.core.selector import AddressKind
from tests.support.aws.fake_aws import AwsProxy, query_error, serving
from tests.support.forward_proxy import forward_proxy

FILTERS = [
    {"Name": "tag:ring", "Values": ["prod & test", "a=b"]},
    {"Name": "instance-id", "Values": ["i-1"]},
]
KEYS = {
    "AWS_ACCESS_KEY_ID": "AKIA",
    "AWS_SECRET_ACCESS_KEY": "secret",
    "AWS_CONFIG_FILE": "/dev/null",
}
BASIC_ENV = {
    **KEYS,
    "AWS_SHARED_CREDENTIALS_FILE": "/dev/null",
    "BOTO_CONFIG": "/dev/null",
    "HOME": "/nowhere",
}
INSTANCE = """<item><instanceId>i-1</instanceId><instanceState><code>16</code><name>running</name></instanceState>
<privateIpAddress>10.0.0.1</privateIpAddress><ipAddress>192.0.2.1</ipAddress>
<networkInterfaceSet><item><attachment><deviceIndex>10</deviceIndex></attachment>
<ipv6AddressesSet><item><ipv6Address>2001:db8::10</ipv6Address></item></ipv6AddressesSet></item>
<item><attachment><deviceIndex>2</deviceIndex></attachment>
<ipv6AddressesSet><item><ipv6Address>2001:db8::2</ipv6Address></item></ipv6AddressesSet></item></networkInterfaceSet>
<tagSet><item><key>Name</key><value/></item><item><key>ring</key><value>prod</value></item></tagSet></item>"""  # noqa: E501


def make_response(instances=INSTANCE, extra_xml=""):
    return f"""<?xml version="1.0"?><DescribeInstancesResponse xmlns="http://ec2.amazonaws.com/doc/2016-11-15/"><reservationSet>
<item><instancesSet>{instances}</instancesSet></item></reservationSet>{extra_xml}</DescribeInstancesResponse>""".encode()


@pytest.fixture
def ec2(monkeypatch):
    """Yield a fake EC2 endpoint that lists one instance, with instance metadata disabled."""
    front = AwsProxy(moto_port=0)
    front.stub_response("DescribeInstances", (200, {"Content-Type": "text/xml"}, make_response()))
    for name, value in {
        **BASIC_ENV,
        "AWS_ENDPOINT_URL": front.url,
        "AWS_REGION": "eu-west-1",
        "AWS_EC2_METADATA_DISABLED": "true",
    }.items():
        monkeypatch.setenv(name, value)
    with serving(front.server):
        yield front


@pytest.mark.parametrize("token", ["", "a/long+token=="])
def test_signature_matches_botocore(token):
    auth = pytest.importorskip("botocore.auth")
    from botocore.awsrequest import AWSRequest
    from botocore.credentials import Credentials as Keys

    body = encode_request(FILTERS)
    headers = {"Content-Type": "application/x-www-form-urlencoded; charset=utf-8"}
    request = AWSRequest("POST", "https://ec2.eu-west-1.amazonaws.com/", data=body, headers=headers)
    auth.SigV4Auth(Keys("AKIA", "secret", token or None), "ec2", "eu-west-1").add_auth(request)
    timestamp = timegm(strptime(request.headers["X-Amz-Date"], "%Y%m%dT%H%M%SZ"))
    signed_headers = sign(
        Credentials(key="AKIA", secret="secret", token=token),
        "ec2.eu-west-1.amazonaws.com",
        "eu-west-1",
        body,
        timestamp,
    )
    assert signed_headers["authorization"] == request.headers["Authorization"]


def test_response_is_parsed_into_botocore_fields():
    (instance,) = parse_response(make_response())
    assert (instance["InstanceId"], instance["State"]) == ("i-1", {"Name": "running"})
    assert instance["Tags"] == [{"Key": "Name", "Value": ""}, {"Key": "ring", "Value": "prod"}]
    assert [get_address(instance, kind) for kind in AddressKind] == [
        "10.0.0.1",
        "192.0.2.1",
        # The IPv6 address comes from the interface with the lowest device index.
        "2001:db8::2",
    ]
    assert parse_response(make_response("")) == []


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b"<html/>",
        b"{}",
        make_response(extra_xml="<nextToken>x</nextToken>"),
        make_response()[:-9],
    ],
)
def test_invalid_or_paginated_response_is_not_parsed(text):
    assert parse_response(text) is None


def test_unsupported_settings_require_botocore(tmp_path):
    config = tmp_path / "config"
    config.write_text("[default]\nregion = eu-west-1\n")
    assert has_only_supported_settings(BASIC_ENV)
    unsupported = (
        {"AWS_PROFILE": "a"},
        {"AWS_USE_FIPS_ENDPOINT": "true"},
        {"AWS_CONFIG_FILE": str(config)},
    )
    assert not any(has_only_supported_settings(BASIC_ENV | setting) for setting in unsupported)


def test_listing_instances_does_not_import_botocore(ec2):
    """The import would cost each starting host about a second of CPU time."""
    code = """if True:
        import asyncio, json, sys
        from steadlib.clouds.aws.client import Aws
        found = asyncio.run(Aws().list_instances([]))
        print(json.dumps([found[0]["InstanceId"], sorted({"aiohttp", "botocore", "aiobotocore"} & set(sys.modules))]))"""  # noqa: E501
    result = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True
    )
    assert json.loads(result.stdout) == ["i-1", []]


def test_throttled_call_is_retried(ec2, monkeypatch):
    monkeypatch.setattr("steadlib.clouds.aws.describe_instances.RETRY_DELAYS_S", (0.0, 0.0))
    refused = [query_error("RequestLimitExceeded", status=503)] * 2
    ec2.rules.insert(0, lambda _: refused.pop() if refused else None)
    aws = Aws()
    assert len(asyncio.run(aws.list_instances(FILTERS))) == 1
    assert aws.call_counts == ec2.calls == {"ec2:DescribeInstances": 3}


def test_error_and_assumed_role_fall_back_to_botocore(ec2, monkeypatch):
    targets = []

    async def pages(self, service, operation, *, at, **_):
        targets.append(at)
        yield {"Reservations": []}

    monkeypatch.setattr(Aws, "iter_pages", pages)
    role = CallTarget(role="arn:aws:iam::123456789012:role/stead")
    assert asyncio.run(Aws().list_instances([], at=role)) == []
    ec2.rules.insert(0, lambda _: query_error("UnauthorizedOperation", status=403))
    assert asyncio.run(Aws().list_instances([])) == []
    assert targets == [role, CallTarget()]


@pytest.mark.parametrize(("status", "calls"), [(503, 3), (429, 3), (501, 1), (403, 1)])
def test_only_transient_statuses_are_retried(ec2, status, calls, monkeypatch):
    """There are up to two retries. The result None tells the caller to fall back to botocore."""
    monkeypatch.setattr("steadlib.clouds.aws.describe_instances.RETRY_DELAYS_S", (0.0, 0.0))
    ec2.rules.clear()
    ec2.stub_response("DescribeInstances", (status, {}, b""))
    assert asyncio.run(
        describe_instances(os.environ, Metadata(os.environ), region="", filters=FILTERS)
    ) == (
        None,
        calls,
    )


def test_request_uses_the_http_proxy(ec2):
    with forward_proxy() as proxy:
        proxy.names["ec2.invalid"] = ("127.0.0.1", int(ec2.url.rpartition(":")[2]))
        environ = {**os.environ, "AWS_ENDPOINT_URL": "http://ec2.invalid", "HTTP_PROXY": proxy.url}
        instances, _ = asyncio.run(
            describe_instances(environ, Metadata(environ), region="", filters=FILTERS)
        )
    assert [instance["InstanceId"] for instance in instances] == ["i-1"]
    assert proxy.asked == ["POST http://ec2.invalid/"]
