"""What the metrics count, and what they need of their library."""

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
from tests.support.gateway.running_gateway import WEB, sample, served, url


def test_metrics_need_no_name_that_older_libraries_lack(monkeypatch: pytest.MonkeyPatch) -> None:
    """Distributions have 0.21, which has no name for the content type: /metrics answered 500."""
    monkeypatch.delattr(prometheus_client, "CONTENT_TYPE_PLAIN_0_0_4")
    monkeypatch.delattr(prometheus_client.exposition, "CONTENT_TYPE_PLAIN_0_0_4")
    monkeypatch.delitem(sys.modules, "supervisor.api.gateway.metrics", raising=False)
    assert runpy.run_module("supervisor.api.gateway.metrics")["CONTENT_TYPE"].startswith(
        "text/plain; version=0.0.4"
    )


@pytest.mark.asyncio
async def test_members_on_lost_hosts_do_not_serve_and_those_that_have_left_are_none(
    tmp_path: Path,
) -> None:
    """A host that is lost has said last that its service serves."""
    async with served(tmp_path) as (found, made):
        found.load(WEB)
        found.other("web.default", "01" * 16)
        found.other("web.default", "02" * 16, presence=MemberHealth.DEAD)
        found.other("web.default", "03" * 16, presence=MemberHealth.DEPARTED)
        assert await sample(made, "stead_group_members", serving="yes") == 1
        assert await sample(made, "stead_group_members", serving="no") == 1


@needs_openssl
@pytest.mark.asyncio
async def test_the_end_of_the_certificate_is_a_metric(tmp_path: Path) -> None:
    tls = self_signed(tmp_path, "server")
    trusting = ssl.create_default_context(cafile=tls.certificate)
    async with (
        served(tmp_path, tls=tls) as (_, made),
        aiohttp.ClientSession() as session,
        session.get(url(made, "/metrics", "https"), ssl=trusting) as response,
    ):
        (end,) = re.findall(
            r"^stead_gateway_certificate_end_seconds (.*)$", await response.text(), re.MULTILINE
        )
    assert float(end) == read_expiry(tls.certificate) > 0


def test_every_result_of_a_rollout_is_a_state_in_the_metrics() -> None:
    assert {str(result) for result in Result if result} <= set(ROLLOUT_STATES)
