"""One real supervisor, whose service is in target groups."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ConfigError
from tests.support.aws.fake_aws import Front, MetadataService, query_error
from tests.support.aws.target_groups import TargetGroups, create_group
from tests.support.supervisor.real_supervisor import Supervised, lay_package, supervised

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

WEB = "t/web/1.0/20260101000000"


@pytest.fixture
def group(aws: Front, imds: MetadataService) -> TargetGroups:
    imds.be("i-0abc")
    create_group(aws)
    return TargetGroups(aws)


@pytest.fixture
def host(tmp_path: Path, group: TargetGroups) -> Iterator[Supervised]:
    root = Root(tmp_path / "root")
    lay_package(root, WEB)
    with supervised(root) as host:
        yield host


def names(group: TargetGroups) -> list[tuple[str, int]]:
    return [(what, place[1]) for _, what, place in group.events]


def until_healthy(host: Supervised, *named: str) -> None:
    host.until(
        "it is healthy",
        lambda: (
            [(row["load_balancer"], row.get("ok")) for row in host.row("web")["load_balancers"]]
            == [(name, True) for name in named]
        ),
    )


def test_a_new_supervisor_changes_nothing_and_a_new_spec_only_what_differs(
    aws: Front, group: TargetGroups, host: Supervised
) -> None:
    """The process stays the same."""
    pid = host.load(
        "t/web", load_balancers=["aws-target-group:web,port=81", "aws-target-group:web,port=82"]
    )["pid"]
    until_healthy(host, "aws-target-group:web,port=81", "aws-target-group:web,port=82")
    assert sorted(names(group)) == [
        ("healthy", 81),
        ("healthy", 82),
        ("registered", 81),
        ("registered", 82),
    ]

    group.events.clear()
    host.kill_supervisor()
    until_healthy(host, "aws-target-group:web,port=81", "aws-target-group:web,port=82")
    host.load(
        "t/web",
        force=True,
        load_balancers=["aws-target-group:web,port=81,drain=5", "aws-target-group:web,port=82"],
    )
    until_healthy(host, "aws-target-group:web,drain=5,port=81", "aws-target-group:web,port=82")
    assert names(group) == []

    host.load("t/web", force=True, load_balancers=["aws-target-group:web,port=82"])
    host.until("it has left", lambda: names(group) == [("deregistered", 81), ("drained", 81)])
    until_healthy(host, "aws-target-group:web,port=82")
    assert host.row("web")["pid"] == pid

    host.ask("stop", name="web")
    assert names(group)[-2:] == [("deregistered", 82), ("drained", 82)]


def test_what_aws_refuses_is_shown_and_the_service_stops_all_the_same(
    aws: Front, group: TargetGroups, host: Supervised
) -> None:
    aws.rules.insert(
        0,
        lambda call: (
            query_error("AccessDenied", status=403) if call.action.endswith("Targets") else None
        ),
    )
    host.load("t/web", load_balancers=["aws-target-group:web"])
    host.until(
        "it says so",
        lambda: (
            "allow elasticloadbalancing:RegisterTargets in the role's policy"
            in (host.row("web")["degraded"] or "")
        ),
    )
    assert host.row("web")["state"] == "ready"
    assert host.ask("stop", name="web")["state"] == "down"
    assert any(
        "allow elasticloadbalancing:DeregisterTargets" in line["because"]
        for line in host.row("web")["why"]
    )


def test_a_spec_without_load_balancers_leaves_them_also_after_a_crash(
    group: TargetGroups, host: Supervised
) -> None:
    host.load("t/web", load_balancers=["aws-target-group:web"])
    until_healthy(host, "aws-target-group:web")
    file = host.settings.specs_dir / "web.spec"
    file.write_text(re.sub(r"load_balancers = \[.*?\]\n", "", file.read_text(), flags=re.DOTALL))
    host.kill_supervisor()
    host.until("it has left", lambda: names(group)[-2:] == [("deregistered", 80), ("drained", 80)])
    assert host.row("web")["load_balancers"] == []


def test_a_port_that_the_package_does_not_export_is_refused(host: Supervised) -> None:
    with pytest.raises(ConfigError, match="'http' is not exported by t/web"):
        host.load("t/web", load_balancers=["aws-target-group:web,port=http"])
