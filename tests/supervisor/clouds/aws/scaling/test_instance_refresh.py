"""An instance refresh replaces all hosts of an Auto Scaling group under load, for example with a
new image.
"""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.aws.fake_aws import Front
from tests.support.aws.web_group import WAIT_S, WebGroup, make_impatient
from tests.support.fleet.balancer import Traffic
from tests.support.fleet.fleet import Fleet

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture(autouse=True)
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    make_impatient(monkeypatch)


def test_all_hosts_are_replaced_and_no_request_fails(tmp_path: Path, aws: Front) -> None:
    """As AWS does it with a least share of 66 %: one instance ends, another one starts in its
    place, and only then the next one ends.
    """
    with ExitStack() as stack:
        web = WebGroup(aws, tmp_path, stack)
        before = [web.launch(1) for _ in range(3)]
        watcher = web.instances.start(*web.instances.launch())
        made = Fleet([*before, watcher], [], lambda number: before[number])
        made.until("all are in service", lambda: web.in_service(*before), within_s=WAIT_S)
        after = []
        with Traffic(
            [], members=3, ports=lambda: [port for _, port in web.balancer.serving()]
        ) as traffic:
            web.scaling.refreshes.append({"InstanceRefreshId": "1", "Status": "InProgress"})
            for old in before:
                web.scale_in(old)
                after.append(web.launch(1))
                made.until(
                    "the old one has ended",
                    lambda old=old: old.process.poll() == 0,
                    within_s=WAIT_S,
                )
                made.until(
                    "the new one is in service", lambda: web.in_service(after[-1]), within_s=WAIT_S
                )
                made.until(
                    "it gets requests", lambda: len(web.balancer.serving()) == 3, within_s=WAIT_S
                )
            web.scaling.refreshes[0]["Status"] = "Successful"
        assert traffic.report.failed[:9] == [], len(traffic.report.failed)
        assert traffic.report.answered > 0
        assert traffic.report.most_away == 1
        assert {place[0] for place in web.balancer.serving()} == {
            host.root.path.name for host in after
        }
        assert {action for _, _, action in web.scaling.done} == {"CONTINUE"}
