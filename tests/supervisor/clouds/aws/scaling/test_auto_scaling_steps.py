"""What a host does when AWS ends its instance, step by step, without AWS and without waiting."""

import asyncio
from contextlib import suppress
from types import SimpleNamespace

import pytest

from steadlib.errors import DeniedError, FormatError, InputError, UnavailableError
from steadlib.limits import STOP_ALL_TIMEOUT_S
from supervisor.clouds.aws.scaling.auto_scaling import AutoScaling
from supervisor.clouds.aws.scaling.core.notices import (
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


def service(name):
    """One that is ready."""
    registration = SimpleNamespace(wait_reason="")
    return SimpleNamespace(
        name=name,
        spec=SimpleNamespace(should_run=True, service_group=f"{name}.default"),
        is_unloading=False,
        job=None,
        serving=True,
        registration=registration,
    )


class Host:
    """An instance of group `fleet`; `done` is what it did, in order."""

    def __init__(self, *, refused=""):
        self.values, self.done, self.lines, self.refused = (
            {TARGET_STATE_PATH: "InService"},
            [],
            [],
            refused,
        )
        self.aws = SimpleNamespace(metadata=self, call=self.call)
        self.ring = SimpleNamespace(depart=self.depart, lock=SimpleNamespace(is_locked=False))
        self.services = {}
        self.sync = SimpleNamespace(
            publish=lambda: self.done.append(f"publish {', '.join(self.scaling.facts())}")
        )
        self.changed = SimpleNamespace(notify_all=lambda: None)
        self.journal = SimpleNamespace(
            write=lambda _kind, _subject, because, **_: self.lines.append(because)
        )
        self.services = {}
        self.scaling = AutoScaling(
            self.aws, self, self.sync, None, lambda because: self.done.append(f"stop: {because}")
        )

    async def get(self, path):
        if self.refused == "metadata":
            raise UnavailableError("metadata service", "does not answer")
        return self.values.get(path)

    async def identity(self):
        return SimpleNamespace(instance="i-1")

    async def depart(self, _, *, is_final):
        assert is_final
        self.done.append("depart")

    async def call(self, _, operation, **given):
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
        if f"{operation} {given['LifecycleHookName']}" in self.done:
            raise InputError("AWS", "No active Lifecycle Action found", code="ValidationError")
        self.done.append(f"{operation} {given['LifecycleHookName']}")
        return {}

    def end(self):
        """Two looks, and what follows when all services are down."""

        async def main():
            await self.scaling.poll_notices()
            await self.scaling.poll_notices()
            await self.scaling.close()

        asyncio.run(main())
        return self.done


def test_a_host_in_service_stays():
    host = Host()
    assert (host.end(), host.scaling.stop_timeout_s) == ([], STOP_ALL_TIMEOUT_S)


def test_a_host_that_is_scaled_in_stops_leaves_the_ring_and_tells_its_group():
    """Lifecycle hooks of other programs are theirs to complete."""
    host = Host()
    host.values[TARGET_STATE_PATH] = "Terminated"
    assert host.end() == [
        "stop: its Auto Scaling group is terminating this instance",
        "depart",
        "CompleteLifecycleAction stead-terminating",
    ]
    assert host.scaling.stop_timeout_s == 900


def test_a_spot_instance_that_is_only_stopped_stays_a_member():
    host = Host()
    host.values[SPOT_ACTION_PATH] = '{"action": "stop", "time": "2026-01-01T00:00:00Z"}'
    assert host.end() == [
        "stop: EC2 will interrupt this Spot Instance at 2026-01-01T00:00:00Z: stop"
    ]


def test_a_service_that_started_before_its_host_knew_of_the_lock_is_not_ready(
    tmp_path, monkeypatch
):
    host = Host()
    host.root = SimpleNamespace(sup=tmp_path)
    host.services = {name: service(name) for name in ("web", "agent")}
    monkeypatch.setattr(permits, "lacks_permit", lambda _, group: group == "web.default")
    assert host.scaling.get_readiness_by_service() == {"web": False, "agent": True}


def test_services_that_are_still_being_loaded_are_not_ready(tmp_path):
    """`stead aws bootstrap` announces them before the first is loaded."""
    host = Host()
    host.root = SimpleNamespace(sup=tmp_path)
    host.services = {name: service(name) for name in ("web", "agent")}
    announce(tmp_path, ["web", "db"])
    assert host.scaling.get_readiness_by_service() == {"web": True, "agent": True, "db": False}
    announce(tmp_path, [])
    assert host.scaling.get_readiness_by_service() == {"web": True, "agent": True}


@pytest.mark.parametrize(
    "refused", ["DescribeAutoScalingInstances", "DescribeLifecycleHooks", "CompleteLifecycleAction"]
)
def test_without_a_permission_the_host_ends_all_the_same(refused):
    host = Host(refused=refused)
    host.values[TARGET_STATE_PATH] = "Terminated"
    assert host.end()[1:] == ["depart"]
    assert "cannot notify the Auto Scaling group that this host has stopped" in host.lines[0]


def test_a_metadata_service_that_does_not_answer_is_asked_again_at_a_fixed_interval():
    """Unlike an API, which is asked less and less often."""
    host = Host(refused="metadata")

    async def main():
        with suppress(TimeoutError):
            async with asyncio.timeout(0.05):
                await host.scaling.run()

    asyncio.run(main())
    assert host.lines == ["notices: metadata service: does not answer; retrying every 5 s"]


def test_a_host_at_risk_tells_the_ring_and_stays():
    """Once. If nothing ends the instance, it serves on."""
    host = Host()
    host.values[REBALANCE_PATH] = '{"noticeTime": "2026-01-01T00:00:00Z"}'
    assert host.end() == ["publish at-risk"]
    assert "its services keep running" in host.lines[0]
    del host.values[REBALANCE_PATH]
    assert host.end() == ["publish at-risk", "publish "]
    assert host.scaling.risk_reason == ""


def test_an_unreadable_recommendation_hides_no_notice():
    host = Host()
    host.values |= {REBALANCE_PATH: "<html>", TARGET_STATE_PATH: "Terminated"}
    with pytest.raises(FormatError):
        host.end()
    assert host.done == ["stop: its Auto Scaling group is terminating this instance"]
