"""End-to-end test of an Auto Scaling instance refresh that replaces all hosts under load."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.aws.fake_aws import AwsProxy
from tests.support.aws.web_group import WAIT_S, WebGroup, speed_up_polling
from tests.support.fleet.balancer import Traffic
from tests.support.fleet.fleet import Fleet

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture(autouse=True)
def fast_polling(monkeypatch: pytest.MonkeyPatch) -> None:
    speed_up_polling(monkeypatch)


def test_all_hosts_are_replaced_and_no_request_fails(tmp_path: Path, aws: AwsProxy) -> None:
    """Instances are replaced one at a time, as with a minimum healthy percentage of 66."""
    with ExitStack() as stack:
        web = WebGroup(aws, tmp_path, stack)
        # Three hosts run release 1. The watcher runs no service and is not replaced.
        old_hosts = [web.launch(1) for _ in range(3)]
        watcher = web.instances.start(*web.instances.launch())
        cluster = Fleet([*old_hosts, watcher], [], lambda number: old_hosts[number])
        cluster.until("all are in service", lambda: web.in_service(*old_hosts), within_s=WAIT_S)
        new_hosts = []
        with Traffic(
            [], members=3, ports=lambda: [port for _, port in web.balancer.serving()]
        ) as traffic:
            web.scaling.group.refreshes.append({"InstanceRefreshId": "1", "Status": "InProgress"})
            for old in old_hosts:
                web.scale_in(old)
                new_hosts.append(web.launch(1))
                cluster.until(
                    "the old host has exited",
                    lambda old=old: old.process.poll() == 0,
                    within_s=WAIT_S,
                )
                cluster.until(
                    "the new host is in service",
                    lambda: web.in_service(new_hosts[-1]),
                    within_s=WAIT_S,
                )
                cluster.until(
                    "the new host receives requests",
                    lambda: len(web.balancer.serving()) == 3,
                    within_s=WAIT_S,
                )
            web.scaling.group.refreshes[0]["Status"] = "Successful"
        assert traffic.report.failed[:9] == [], len(traffic.report.failed)
        assert traffic.report.succeeded > 0
        assert traffic.report.max_unavailable <= 1  # The turn waits for a replacement that starts.
        assert {endpoint[0] for endpoint in web.balancer.serving()} == {
            host.root.path.name for host in new_hosts
        }
        assert {action for _, _, action in web.scaling.completed_actions} == {"CONTINUE"}
