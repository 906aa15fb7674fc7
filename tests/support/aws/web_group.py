"""An Auto Scaling group that runs a service behind a target group, with real supervisors."""

from __future__ import annotations

import json
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from hart.root import Root
from supervisor.features.clouds.aws.scaling.core.notices import SPOT_ACTION_PATH
from tests.support.aws.account.standalone import (
    NEVER_UNHEALTHY,
    ScalingGroup,
    TargetGroup,
    passes_health_check,
)
from tests.support.aws.fake_aws import AwsProxy, Call
from tests.support.aws.instances import Instances, crash
from tests.support.fleet.web_service import assign_port, install_web_release
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import RealSupervisor

NOTICE_S = 120  # The Spot interruption notice period, also used as the lifecycle hook timeout.
WAIT_S = 120.0


def speed_up_polling(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the polling intervals, and allow a busy machine more time to join the ring.

    The patches reach the supervisors because they are forked from the test process.
    """
    monkeypatch.setattr("supervisor.cluster.census_sync.FIRST_JOIN_WAIT_S", WAIT_S)
    monkeypatch.setattr("supervisor.features.clouds.aws.scaling.auto_scaling.NOTICE_POLL_S", 0.5)
    monkeypatch.setattr(
        "supervisor.features.target_watch.stale_target_cleanup.CLEANUP_INTERVAL_S", 2.0
    )
    monkeypatch.setattr("supervisor.features.clouds.aws.scaling.core.launch.LAUNCH_SETTLED_S", 1.0)


class WebGroup:
    """Instances that run the `web` service.

    Each host's root directory is named after its instance ID.
    """

    def __init__(self, aws: AwsProxy, path: Path, stack: ExitStack) -> None:
        self.calls: list[Call] = []
        aws.rules.append(self.calls.append)
        self.instances = Instances(aws, path, stack)
        self.scaling = ScalingGroup(aws, heartbeat_s=NOTICE_S)
        self.balancer = TargetGroup(
            aws, healthy=passes_health_check, drain_s=1.0, **NEVER_UNHEALTHY
        )
        self.lock = path / "lock"

    def launch(self, *releases: int) -> RealSupervisor:
        """Launch an instance with the given releases preinstalled."""
        instance, address = self.instances.launch()
        self.scaling.launch(instance, self.instances.metadata[instance], address=address)
        root = Root(self.instances.path / instance)
        for number in releases:
            install_web_release(root, number, lock=str(self.lock) if number == 2 else "")
        assign_port(root, free_port())
        host = self.instances.start(instance, address, "--auto-scaling")
        policy = {"min_healthy_time": "1s", "deadline": "2m"}
        host.load(
            "t/web",
            wait_s=0,
            strategy="rolling",
            policy=policy,
            load_balancers=["aws-target-group:web,port=port"],
        )
        return host

    def in_service(self, *hosts: RealSupervisor) -> bool:
        return all(self.scaling.states[host.root.path.name] == "InService" for host in hosts)

    def events(self, *hosts: RealSupervisor) -> list[tuple[float, str, str]]:
        """Return the load balancer's events for these hosts as (time, event, instance ID)."""
        names = {host.root.path.name for host in hosts}
        return [
            (at, event, endpoint[0])
            for at, event, endpoint in self.balancer.events
            if endpoint[0] in names
        ]

    def interrupt_spot(self, host: RealSupervisor) -> None:
        """Send the host a Spot interruption notice."""
        end = datetime.now(UTC) + timedelta(seconds=NOTICE_S)  # noqa: TID251  AWS's clock
        notice = {"action": "terminate", "time": end.strftime("%Y-%m-%dT%H:%M:%SZ")}
        self.instances.metadata[host.root.path.name].values[SPOT_ACTION_PATH] = json.dumps(notice)

    def scale_in(self, host: RealSupervisor) -> None:
        self.scaling.terminate(host.root.path.name, self.instances.metadata[host.root.path.name])

    def terminate_abruptly(self, host: RealSupervisor) -> None:
        """Terminate the host's instance without notice."""
        crash(host)
        self.instances.terminate(host.root.path.name)
