"""Fixtures that redirect AWS clients to fake servers on loopback."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from steadlib.clouds.aws import caller_identity, client
from tests.support.aws.fake_aws import AwsProxy, MetadataService, moto, serving

PROXIES_BY_NAMESPACE = pytest.StashKey[dict[int, AwsProxy]]()
_service_models: dict[str, Any] = {}


@pytest.fixture
def aws_proxy(pytestconfig: pytest.Config) -> AwsProxy:
    """Start one moto for each worker and network namespace. Mark tests that use it as `slow`.

    The session scope would hand the server of a `network` test to the isolated tests after it.
    """
    proxies = pytestconfig.stash.setdefault(PROXIES_BY_NAMESPACE, {})
    namespace = Path("/proc/thread-self/ns/net").stat().st_ino
    if namespace not in proxies:
        stack = ExitStack()
        pytestconfig.add_cleanup(stack.close)
        proxy = AwsProxy(stack.enter_context(moto()))
        stack.enter_context(serving(proxy.server))
        proxies[namespace] = proxy
    return proxies[namespace]


def cache_aws_sdk(monkeypatch: pytest.MonkeyPatch) -> None:
    """Import the AWS SDK and parse each API description once for this process and its forks.

    Otherwise every botocore session parses up to 4 MB of JSON for each service.
    """
    import_module("aiobotocore.session")
    loader_class = import_module("botocore.loaders").JSONFileLoader
    load_file = loader_class.load_file

    def load_cached(loader: object, path: str) -> Any:
        if not path.endswith("/service-2"):
            return load_file(loader, path)
        if path not in _service_models:
            _service_models[path] = load_file(loader, path)
        return _service_models[path]

    monkeypatch.setattr(loader_class, "load_file", load_cached)


@pytest.fixture
def aws(aws_proxy: AwsProxy, monkeypatch: pytest.MonkeyPatch) -> AwsProxy:
    """Reset moto and point the AWS clients of this process and its children at it."""
    aws_proxy.reset()
    cache_aws_sdk(monkeypatch)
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
