"""Fixtures that redirect AWS clients to fake servers on loopback."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from steadlib.clouds.aws import caller_identity, client
from tests.support.aws.fake_aws import AwsProxy, MetadataService, moto, serving


@pytest.fixture(scope="session")
def aws_proxy() -> Iterator[AwsProxy]:
    """Start one moto process for each worker. Mark the tests that use it as `slow`."""
    with moto() as port:
        proxy = AwsProxy(port)
        with serving(proxy.server):
            yield proxy


@pytest.fixture
def aws(aws_proxy: AwsProxy, monkeypatch: pytest.MonkeyPatch) -> AwsProxy:
    """Reset moto and point the AWS clients of this process and its children at it."""
    aws_proxy.reset()
    for name in ("AWS_PROFILE", "AWS_SESSION_TOKEN", "AWS_DEFAULT_REGION", "AWS_ROLE_ARN"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("AWS_ENDPOINT_URL", aws_proxy.url)
    monkeypatch.setenv("AWS_REGION", "eu-west-1")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    monkeypatch.setenv("AWS_CONFIG_FILE", "/dev/null")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", "/dev/null")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    # Creating the first stack is slow on a busy machine, and a retry after a timeout would fail
    # because the stack exists. STS calls can be slow too.
    monkeypatch.setattr(client, "AWS_READ_TIMEOUT_S", 100.0)
    monkeypatch.setattr(caller_identity, "STS_TIMEOUT_S", 100.0)
    return aws_proxy


@pytest.fixture
def imds(monkeypatch: pytest.MonkeyPatch) -> Iterator[MetadataService]:
    """Run a fake EC2 instance metadata service and point AWS clients at it."""
    service = MetadataService()
    monkeypatch.delenv("AWS_EC2_METADATA_DISABLED", raising=False)
    monkeypatch.setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", service.url)
    with serving(service.server):
        yield service
