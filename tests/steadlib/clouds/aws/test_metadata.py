"""Tests for the EC2 instance metadata (IMDSv2) client, against the fake `imds` server.

An error's `next` is its suggested next step.
"""

import asyncio
import socket

import pytest

from steadlib.clouds.aws import metadata
from steadlib.clouds.aws.metadata import Metadata, get_endpoint, read_identity
from steadlib.errors import FormatError, UnavailableError


def fetch_metadata(path=None, *, times=1):
    """Return the results of fetching a path, or by default the instance identity, repeatedly."""

    async def main():
        service = Metadata()
        return [await (service.get(path) if path else service.identity()) for _ in range(times)]

    return asyncio.run(main())


def test_identity_is_parsed_and_cached(imds):
    imds.set_instance("i-1", region="eu-west-1", address="10.0.0.9")
    identities = fetch_metadata(times=2)
    assert (
        identities[0].instance,
        identities[0].region,
        identities[0].zone,
        identities[0].address,
    ) == (
        "i-1",
        "eu-west-1",
        "eu-west-1a",
        "10.0.0.9",
    )
    assert imds.request_counts["dynamic/instance-identity/document"] == 1


def test_missing_path_returns_none(imds):
    assert fetch_metadata("meta-data/spot/instance-action") == [None]


def test_expired_token_is_renewed(imds):
    imds.set_instance("i-1")

    async def main():
        service = Metadata()
        first = await service.get("meta-data/instance-id")
        # Set every token's expiry time to the past.
        imds.tokens.update(dict.fromkeys(imds.tokens, 0.0))
        return first, await service.get("meta-data/instance-id")

    assert asyncio.run(main()) == ("i-1", "i-1")
    assert len(imds.tokens) == 2


def test_there_is_no_fallback_to_imdsv1(imds):
    imds.set_instance("i-1")
    imds.v1_only = True
    with pytest.raises(UnavailableError, match="does not support IMDSv2"):
        fetch_metadata("meta-data/instance-id")
    assert not imds.request_counts


def test_disabled_service_is_reported_with_advice(imds):
    imds.off = True
    with pytest.raises(UnavailableError) as caught:
        fetch_metadata("meta-data/instance-id")
    assert "is disabled" in caught.value.cause
    assert "--http-endpoint enabled --instance-id" in caught.value.next


def test_slow_service_times_out(imds, monkeypatch):
    monkeypatch.setattr(metadata, "METADATA_TIMEOUT_S", 0.05)
    monkeypatch.setattr(metadata, "METADATA_TRIES", 2)
    imds.wait_s = 0.3
    with pytest.raises(UnavailableError, match="did not respond within"):
        fetch_metadata("meta-data/instance-id")


@pytest.mark.slow
@pytest.mark.parametrize("uid", [0, 1000])
def test_unreachable_service_is_reported_with_advice(monkeypatch, uid):
    monkeypatch.setattr("os.geteuid", lambda: uid)
    monkeypatch.delenv("AWS_EC2_METADATA_DISABLED", raising=False)
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        monkeypatch.setenv(
            "AWS_EC2_METADATA_SERVICE_ENDPOINT", f"http://127.0.0.1:{refusing.getsockname()[1]}"
        )
        with pytest.raises(UnavailableError, match="cannot be reached") as caught:
            fetch_metadata("meta-data/instance-id")
    # Only users other than root are advised to retry as root.
    assert ("as root" in caught.value.next) == (uid != 0)
    assert "check that this is an EC2 instance" in caught.value.next


def test_endpoint_follows_the_standard_aws_variables():
    assert (
        get_endpoint({"AWS_EC2_METADATA_SERVICE_ENDPOINT": "http://127.0.0.1:1/"})
        == "http://127.0.0.1:1"
    )
    assert (
        get_endpoint({"AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE": "IPv6"}) == metadata.IPV6_ENDPOINT
    )
    with pytest.raises(UnavailableError, match="is disabled"):
        get_endpoint({"AWS_EC2_METADATA_DISABLED": "true"})


@pytest.mark.parametrize("text", ["", "{}", "[]", "[" * 20_000, '{"instanceId": 1}'])
def test_malformed_identity_document_is_rejected(text):
    """The document may come from an untrusted peer."""
    with pytest.raises(FormatError):
        read_identity(text)
