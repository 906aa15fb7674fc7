"""Unit tests for how a supervisor reacts to termination notices, with AWS and the ring stubbed."""

import asyncio
from contextlib import suppress
from types import SimpleNamespace

import pytest

from steadlib.errors import DeniedError, FormatError, InputError, UnavailableError
from steadlib.limits import STOP_ALL_TIMEOUT_S
from supervisor.features.clouds.aws.scaling.auto_scaling import AutoScaling
from supervisor.features.clouds.aws.scaling.core.notices import (
    REBALANCE_PATH,
    SPOT_ACTION_PATH,
    TARGET_STATE_PATH,
)
from supervisor.model.storage.announced_services import announce
from supervisor.ring import permits

HOOKS = [
    {
        "LifecycleHookName": name,
        "LifecycleTransition": f"autoscaling:EC2_INSTANCE_{transition}",
        "HeartbeatTimeout": 300,
        "GlobalTimeout": 30_000,
    }
    for name, transition in (
        ("stead-launching", "LAUNCHING"),
        ("stead-terminating", "TERMINATING"),
        ("theirs", "TERMINATING"),
    )
]


def make_ready_service(name):
    registration = SimpleNamespace(wait_reason="")
    return SimpleNamespace(
        name=name,
        spec=SimpleNamespace(should_run=True, service_group=f"{name}.default"),
        is_unloading=False,
        job=None,
        serving=True,
        registration=registration,
    )


class FakeHost:
    """A stub for a supervisor and its AWS client that records its `actions` in order.

    `values` holds the instance metadata, and `refused` names an operation that fails.
    """

    def __init__(self, *, refused=""):
        self.values, self.actions, self.journal_lines, self.refused = (
            {TARGET_STATE_PATH: "InService"},
            [],
            [],
            refused,
        )
        self.aws = SimpleNamespace(metadata=self, call=self.call)
        self.ring = SimpleNamespace(depart=self.depart, lock=SimpleNamespace(is_locked=False))
        self.services = {}
        self.sync = SimpleNamespace(
            publish=lambda: self.actions.append(f"publish {', '.join(self.scaling.facts())}"),
            leases=SimpleNamespace(host=self, local_electors={}),
            wait_for_initial_sync=lambda _: asyncio.sleep(0),
        )
        self.changed = SimpleNamespace(notify_all=lambda: None)
        self.journal = SimpleNamespace(
            write=lambda _kind, _subject, reason, **_: self.journal_lines.append(reason)
        )
        self.services = {}
        self.scaling = AutoScaling(
            self.aws, self, self.sync, lambda reason: self.actions.append(f"stop: {reason}")
        )

    async def get(self, path):
        if self.refused == "metadata":
            raise UnavailableError("metadata service", "does not answer")
        return self.values.get(path)

    async def identity(self):
        return SimpleNamespace(instance="i-1")

    async def depart(self, _, *, is_final):
        assert is_final
        self.actions.append("depart")

    async def call(self, _, operation, **parameters):
        if operation == self.refused:
            raise DeniedError("AWS", "this host's role may not call it")
        if operation == "DescribeAutoScalingInstances":
            return {
                "AutoScalingInstances": [
                    {"AutoScalingGroupName": "fleet", "LifecycleState": "Terminating:Wait"}
                ]
            }
        if operation == "DescribeLifecycleHooks":
            return {"LifecycleHooks": HOOKS}
        if f"{operation} {parameters['LifecycleHookName']}" in self.actions:
            raise InputError("AWS", "No active Lifecycle Action found", code="ValidationError")
        self.actions.append(f"{operation} {parameters['LifecycleHookName']}")
        return {}

    def poll_and_close(self):
        """Poll for notices twice, run the shutdown steps, and return the recorded actions."""

        async def main():
            try:
                await self.scaling.poll_notices()
                await self.scaling.poll_notices()
            finally:
                if self.scaling._is_terminating.is_set():
                    await self.scaling._leave()
            await self.scaling.close()

        asyncio.run(main())
        return self.actions


def test_host_in_service_takes_no_action():
    host = FakeHost()
    assert (host.poll_and_close(), host.scaling.stop_timeout_s) == ([], STOP_ALL_TIMEOUT_S)


def test_scaled_in_host_stops_leaves_the_ring_and_completes_its_hook():
    """The host must not complete the lifecycle hooks of other programs."""
    host = FakeHost()
    host.values[TARGET_STATE_PATH] = "Terminated"
    assert host.poll_and_close() == [
        "publish at-risk",
        "stop: its Auto Scaling group is terminating this instance",
        "depart",
        "CompleteLifecycleAction stead-terminating",
    ]
    assert host.scaling.stop_timeout_s == 900  # The lifecycle hook allows a long stop.


def test_a_spot_instance_that_is_only_stopped_stays_a_member():
    host = FakeHost()
    host.values[SPOT_ACTION_PATH] = '{"action": "stop", "time": "2026-01-01T00:00:00Z"}'
    assert host.poll_and_close() == [
        "publish ",
        "stop: EC2 will interrupt this Spot Instance at 2026-01-01T00:00:00Z: stop",
    ]


def test_service_without_a_permit_in_a_locked_ring_is_not_ready(tmp_path, monkeypatch):
    """In a locked ring (cluster), a host needs a permit to run a service group.

    The service may have started before its host learned that the ring is locked.
    """
    host = FakeHost()
    host.root = SimpleNamespace(sup=tmp_path)
    host.services = {name: make_ready_service(name) for name in ("web", "agent")}
    monkeypatch.setattr(permits, "lacks_permit", lambda _, group: group == "web.default")
    assert host.scaling.get_readiness_by_service() == {"web": False, "agent": True}


def test_services_that_are_still_being_loaded_are_not_ready(tmp_path):
    """`stead aws bootstrap` announces them before the first is loaded."""
    host = FakeHost()
    host.root = SimpleNamespace(sup=tmp_path)
    host.services = {name: make_ready_service(name) for name in ("web", "agent")}
    announce(tmp_path, ["web", "db"])
    assert host.scaling.get_readiness_by_service() == {"web": True, "agent": True, "db": False}
    announce(tmp_path, [])
    assert host.scaling.get_readiness_by_service() == {"web": True, "agent": True}


@pytest.mark.parametrize(
    "refused", ["DescribeAutoScalingInstances", "DescribeLifecycleHooks", "CompleteLifecycleAction"]
)
def test_host_shuts_down_despite_a_missing_permission(refused):
    host = FakeHost(refused=refused)
    host.values[TARGET_STATE_PATH] = "Terminated"
    assert host.poll_and_close()[2:] == ["depart"]
    assert (
        "cannot notify the Auto Scaling group that this host has stopped" in host.journal_lines[-1]
    )


def test_unavailable_metadata_service_is_retried_at_a_fixed_interval():
    """Unlike AWS API calls, metadata requests do not back off."""
    host = FakeHost(refused="metadata")

    async def main():
        with suppress(TimeoutError):
            async with asyncio.timeout(0.05):
                await host.scaling.run()

    asyncio.run(main())
    assert host.journal_lines == ["notices: metadata service does not answer; retrying every 5 s"]


def test_rebalance_recommendation_is_published_once_and_services_keep_running():
    host = FakeHost()
    host.values[REBALANCE_PATH] = '{"noticeTime": "2026-01-01T00:00:00Z"}'
    assert host.poll_and_close() == ["publish at-risk"]
    assert "its services keep running" in host.journal_lines[0]
    del host.values[REBALANCE_PATH]
    # The second publication is empty, which withdraws the at-risk flag.
    assert host.poll_and_close() == ["publish at-risk", "publish "]
    assert host.scaling.risk_reason == ""


def test_malformed_recommendation_does_not_hide_a_termination_notice():
    host = FakeHost()
    host.values |= {REBALANCE_PATH: "<html>", TARGET_STATE_PATH: "Terminated"}
    with pytest.raises(FormatError):
        host.poll_and_close()
    assert host.actions[-1] == "stop: its Auto Scaling group is terminating this instance"
