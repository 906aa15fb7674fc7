"""An Auto Scaling group that runs a service behind a target group, with real supervisors."""

from __future__ import annotations

import json
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from hart.root import Root
from supervisor.clouds.aws.scaling.core.notices import SPOT_ACTION_PATH
from tests.support.aws.fake_aws import Call, Front
from tests.support.aws.instances import Instances, crash
from tests.support.aws.scaling_group import Group
from tests.support.aws.target_groups import TargetGroups, accepts, create_group
from tests.support.fleet.web_service import give_port, lay_web
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import Supervised

NOTICE_S = 120  # of a spot instance, and here of the terminating lifecycle hook
WAIT_S = 120.0


def make_impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Supervisors that look often, and wait for the ring as long as a busy machine needs. They are
    forks of the tests.
    """
    monkeypatch.setattr("supervisor.cluster.census_sync.FIRST_JOIN_WAIT_S", WAIT_S)
    monkeypatch.setattr("supervisor.clouds.aws.scaling.auto_scaling.NOTICE_POLL_S", 0.5)
    monkeypatch.setattr("supervisor.cluster.balancers.stale_target_cleanup.CLEANUP_INTERVAL_S", 2.0)
    monkeypatch.setattr("supervisor.clouds.aws.scaling.core.launch.LAUNCH_SETTLED_S", 1.0)


class WebGroup:
    """The service `web` on the instances of the group. A host's root has the name of its
    instance.
    """

    def __init__(self, aws: Front, path: Path, stack: ExitStack) -> None:
        self.calls: list[Call] = []
        aws.rules.append(self.calls.append)
        create_group(aws)
        self.instances = Instances(aws, path, stack, stead=())
        self.scaling = Group(aws, heartbeat_s=NOTICE_S)
        self.balancer = TargetGroups(aws, healthy=accepts, drain_s=1.0, slow=True)
        self.lock = path / "lock"

    def launch(self, *releases: int) -> Supervised:
        """A new instance whose image has these releases."""
        instance, address = self.instances.launch()
        self.scaling.launch(instance, self.instances.metadata[instance], address=address)
        root = Root(self.instances.path / instance)
        for number in releases:
            lay_web(root, number, lock=str(self.lock) if number == 2 else "")
        give_port(root, free_port())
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

    def in_service(self, *hosts: Supervised) -> bool:
        return all(self.scaling.states[host.root.path.name] == "InService" for host in hosts)

    def events(self, *hosts: Supervised) -> list[tuple[float, str, str]]:
        """What the balancer has done with these: when, what, and the instance."""
        names = {host.root.path.name for host in hosts}
        return [
            (at, what, place[0]) for at, what, place in self.balancer.events if place[0] in names
        ]

    def take_back(self, host: Supervised) -> None:
        """The notice of a spot instance."""
        end = datetime.now(UTC) + timedelta(seconds=NOTICE_S)  # noqa: TID251  AWS's clock
        notice = {"action": "terminate", "time": end.strftime("%Y-%m-%dT%H:%M:%SZ")}
        self.instances.metadata[host.root.path.name].values[SPOT_ACTION_PATH] = json.dumps(notice)

    def scale_in(self, host: Supervised) -> None:
        self.scaling.terminate(host.root.path.name, self.instances.metadata[host.root.path.name])

    def lose(self, host: Supervised) -> None:
        crash(host)
        self.instances.terminate(host.root.path.name)
