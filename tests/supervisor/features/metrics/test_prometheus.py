"""Tests of the gateway's Prometheus metrics."""

from __future__ import annotations

import re
import runpy
import ssl
import sys
from pathlib import Path

import aiohttp
import prometheus_client
import pytest

from steadlib.server.tls import read_expiry
from supervisor.cluster.rollout.core.document import Result
from supervisor.cluster.rollout.core.status import ROLLOUT_STATES
from supervisor.gossip.messages import MemberHealth
from tests.support.certificates.loopback import needs_openssl, self_signed
from tests.support.gateway.running_gateway import WEB, read_metric, serve_gateway, url


def test_metrics_work_with_older_prometheus_client_versions(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Distributions ship version 0.21, which lacks the content type constant."""
    monkeypatch.delattr(prometheus_client, "CONTENT_TYPE_PLAIN_0_0_4")
    monkeypatch.delattr(prometheus_client.exposition, "CONTENT_TYPE_PLAIN_0_0_4")
    monkeypatch.delitem(sys.modules, "supervisor.features.metrics.prometheus", raising=False)
    assert runpy.run_module("supervisor.features.metrics.prometheus")["CONTENT_TYPE"].startswith(
        "text/plain; version=0.0.4"
    )


@pytest.mark.asyncio
async def test_dead_members_count_as_not_serving_and_departed_ones_are_excluded(
    tmp_path: Path,
) -> None:
    """The last state that a dead host published still claims that its service is serving."""
    async with serve_gateway(tmp_path) as (host, gateway):
        host.load(WEB)
        host.add_remote_member("web.default", "01" * 16)
        host.add_remote_member("web.default", "02" * 16, presence=MemberHealth.DEAD)
        host.add_remote_member("web.default", "03" * 16, presence=MemberHealth.DEPARTED)
        assert await read_metric(gateway, "stead_group_members", serving="yes") == 1
        assert await read_metric(gateway, "stead_group_members", serving="no") == 1


@needs_openssl
@pytest.mark.asyncio
async def test_certificate_expiry_is_exported(tmp_path: Path) -> None:
    tls = self_signed(tmp_path, "server")
    ssl_context = ssl.create_default_context(cafile=tls.certificate)
    async with (
        serve_gateway(tmp_path, tls=tls) as (_, gateway),
        aiohttp.ClientSession() as session,
        session.get(url(gateway, "/metrics", "https"), ssl=ssl_context) as response,
    ):
        (expiry,) = re.findall(
            r"^stead_gateway_certificate_end_seconds (.*)$", await response.text(), re.MULTILINE
        )
    assert float(expiry) == read_expiry(tls.certificate) > 0


def test_metrics_cover_every_rollout_result() -> None:
    assert {str(result) for result in Result if result} <= set(ROLLOUT_STATES)
