"""DESCRIBE ME."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from steadlib.clouds.aws import caller_identity, client
from tests.support.aws.fake_aws import Front, MetadataService, moto, serving


@pytest.fixture(scope="session")
def front() -> Iterator[Front]:
    """Start one moto process for each worker. Mark the tests that use it as `slow`."""
    with moto() as port:
        found = Front(port)
        with serving(found.server):
            yield found


@pytest.fixture
def aws(front: Front, monkeypatch: pytest.MonkeyPatch) -> Front:
    front.reset()
    for name in ("AWS_PROFILE", "AWS_SESSION_TOKEN", "AWS_DEFAULT_REGION", "AWS_ROLE_ARN"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("AWS_ENDPOINT_URL", front.url)
    monkeypatch.setenv("AWS_REGION", "eu-west-1")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    monkeypatch.setenv("AWS_CONFIG_FILE", "/dev/null")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", "/dev/null")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    # moto's first stack takes long on a busy machine, and a repeated call finds it
    monkeypatch.setattr(client, "AWS_READ_TIMEOUT_S", 100.0)
    monkeypatch.setattr(caller_identity, "STS_TIMEOUT_S", 100.0)  # the same
    return front


@pytest.fixture
def imds(monkeypatch: pytest.MonkeyPatch) -> Iterator[MetadataService]:
    found = MetadataService()
    monkeypatch.delenv("AWS_EC2_METADATA_DISABLED", raising=False)
    monkeypatch.setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", found.url)
    with serving(found.server):
        yield found
