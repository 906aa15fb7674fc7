"""Tests for how a real supervisor keeps its service registered in ELB target groups."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ConfigError
from tests.support.aws.account.standalone import TargetGroup
from tests.support.aws.fake_aws import AwsProxy, MetadataService, query_error
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

WEB = "t/web/1.0/20260101000000"


@pytest.fixture
def group(aws: AwsProxy, imds: MetadataService) -> TargetGroup:
    imds.set_instance("i-0abc")
    return TargetGroup(aws)


@pytest.fixture
def host(tmp_path: Path, group: TargetGroup) -> Iterator[RealSupervisor]:
    root = Root(tmp_path / "root")
    install_package(root, WEB)
    with run_supervisor(root) as host:
        yield host


def list_events(group: TargetGroup) -> list[tuple[str, int]]:
    return [(event, endpoint[1]) for _, event, endpoint in group.events]


def until_healthy(host: RealSupervisor, *balancers: str) -> None:
    host.until(
        "all targets are healthy",
        lambda: (
            [
                (row["load_balancer"], row.get("ok"))
                for row in host.service_status("web")["load_balancers"]
            ]
            == [(name, True) for name in balancers]
        ),
    )


def test_targets_survive_a_supervisor_restart_and_change_only_when_the_spec_does(
    aws: AwsProxy, group: TargetGroup, host: RealSupervisor
) -> None:
    """The service process keeps running throughout."""
    pid = host.load(
        "t/web", load_balancers=["aws-target-group:web,port=81", "aws-target-group:web,port=82"]
    )["pid"]
    until_healthy(host, "aws-target-group:web,port=81", "aws-target-group:web,port=82")
    assert sorted(list_events(group)) == [
        ("healthy", 81),
        ("healthy", 82),
        ("registered", 81),
        ("registered", 82),
    ]

    # Neither a supervisor restart nor a new drain timeout registers anything again.
    group.events.clear()
    host.kill_supervisor()
    until_healthy(host, "aws-target-group:web,port=81", "aws-target-group:web,port=82")
    host.load(
        "t/web",
        force=True,
        load_balancers=["aws-target-group:web,port=81,drain=5", "aws-target-group:web,port=82"],
    )
    until_healthy(host, "aws-target-group:web,drain=5,port=81", "aws-target-group:web,port=82")
    assert list_events(group) == []

    # Removing one load balancer from the spec drains only its target.
    host.load("t/web", force=True, load_balancers=["aws-target-group:web,port=82"])
    host.until(
        "the target is drained",
        lambda: list_events(group) == [("deregistered", 81), ("drained", 81)],
    )
    until_healthy(host, "aws-target-group:web,port=82")
    assert host.service_status("web")["pid"] == pid

    host.send_command("stop", name="web")
    assert list_events(group)[-2:] == [("deregistered", 82), ("drained", 82)]


def test_denied_registration_is_reported_and_does_not_block_stopping(
    aws: AwsProxy, group: TargetGroup, host: RealSupervisor
) -> None:
    aws.rules.insert(
        0,
        lambda call: (
            query_error("AccessDenied", status=403) if call.action.endswith("Targets") else None
        ),
    )
    host.load("t/web", load_balancers=["aws-target-group:web"])
    host.until(
        "the missing permission is reported",
        lambda: (
            "allow elasticloadbalancing:RegisterTargets in the role's policy"
            in (host.service_status("web")["degraded"] or "")
        ),
    )
    assert host.service_status("web")["state"] == "ready"
    assert host.send_command("stop", name="web")["state"] == "down"
    assert any(
        "allow elasticloadbalancing:DeregisterTargets" in line["because"]
        for line in host.service_status("web")["why"]
    )


def test_load_balancer_removed_from_the_spec_is_deregistered_after_a_crash(
    group: TargetGroup, host: RealSupervisor
) -> None:
    host.load("t/web", load_balancers=["aws-target-group:web"])
    until_healthy(host, "aws-target-group:web")
    file = host.settings.specs_dir / "web.spec"
    file.write_text(re.sub(r"load_balancers = \[.*?\]\n", "", file.read_text(), flags=re.DOTALL))
    host.kill_supervisor()
    host.until(
        "the target is drained",
        lambda: list_events(group)[-2:] == [("deregistered", 80), ("drained", 80)],
    )
    assert host.service_status("web")["load_balancers"] == []


def test_a_port_that_the_package_does_not_export_is_refused(host: RealSupervisor) -> None:
    with pytest.raises(ConfigError, match="'http' is not exported by t/web"):
        host.load("t/web", load_balancers=["aws-target-group:web,port=http"])
