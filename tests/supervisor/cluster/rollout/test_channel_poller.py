"""Tests for `ChannelPoller`, which polls the depot for a service group's new releases."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import UnavailableError
from supervisor.cluster.rollout.channel_poller import ChannelPoller
from supervisor.service.depot.depot_access import Depots
from tests.support.supervisor.overlap_service import WEB
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_supervisor import simulated


@pytest.mark.parametrize(
    "depot", ["none", "in the environment", "of the service", "at the default address"]
)
def test_only_a_depot_that_is_in_use_is_reported_as_unreachable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, depot: str
) -> None:
    """`depot` says where the URL is set. The default address is in use once it has responded."""
    responses = [Ident.parse(WEB)] if depot == "at the default address" else []

    async def poll_latest(*_: object, **__: object) -> Ident:
        if not responses:
            raise UnavailableError("depot", "connection refused")
        return responses.pop()

    async def check_channel(*_: object) -> str:
        return ""

    monkeypatch.setattr(Depots, "poll_latest", poll_latest)
    monkeypatch.setattr(Depots, "check_channel", check_channel)
    monkeypatch.delenv("HAB_BLDR_URL", raising=False)
    monkeypatch.setenv(
        "STEAD_DEPOT_URL", "http://depot.test" if depot == "in the environment" else ""
    )
    install_package(root := Root(tmp_path), WEB)
    with simulated(
        root, in_ring=True, parts=[lambda host: ChannelPoller(host, host.rollouts, host.proposer)]
    ) as host:
        host.load(
            "t/web",
            strategy="rolling",
            **({"url": "http://depot.test"} if depot == "of the service" else {}),
        )
        host.wait(100)
        for output in (host.log(), host.stead("rollout", "status", "web.default").stdout):
            if depot == "none":
                assert "connection refused" not in output
            else:
                assert "connection refused" in output


def test_a_response_about_the_previous_channel_starts_no_rollout(tmp_path, monkeypatch):
    newer = "t/web/2.0/20260102000000"

    async def poll_latest(*_, channel, **__):
        if channel == "stable":
            return Ident.parse(WEB)
        # Delay the response until the service has switched to another channel.
        while host.internals.services["web"].spec.channel == channel:
            await host.internals.changed.wait_for_change_since(host.internals.changed.count, 1)
        return Ident.parse(newer)

    async def check_channel(*_):
        return ""

    monkeypatch.setattr(Depots, "poll_latest", poll_latest)
    monkeypatch.setattr(Depots, "check_channel", check_channel)
    install_package(root := Root(tmp_path), WEB)
    parts = [lambda host: ChannelPoller(host, host.rollouts, host.proposer)]
    with simulated(root, in_ring=True, parts=parts) as host:
        host.load("t/web", strategy="rolling", channel="unstable")
        host.wait(30)
        host.load("t/web", force=True, channel="stable")
        host.wait(30)
        assert newer not in host.log()
