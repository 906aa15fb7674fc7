"""An Auto Scaling group whose hosts come and go while a bad release is rolled out."""

from __future__ import annotations

import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.aws.fake_aws import Front
from tests.support.aws.web_group import NOTICE_S, WAIT_S, WebGroup, make_impatient
from tests.support.fleet.balancer import Traffic
from tests.support.fleet.fleet import Fleet
from tests.support.fleet.web_service import logged, stops

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
FIRST = "t/web/1.0/20260101000001"
REPLACING = {
    "SetInstanceHealth",
    "TerminateInstanceInAutoScalingGroup",
    "SetDesiredCapacity",
    "StartInstanceRefresh",
    "TerminateInstances",
}


@pytest.fixture(autouse=True)
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    make_impatient(monkeypatch)


def steps(made: Fleet) -> list[str]:
    return [row["step"] for row in made.status()["rows"]]


def test_hosts_come_and_go_while_a_bad_release_is_rolled_out(tmp_path: Path, aws: Front) -> None:
    """It works on the first host, and not on the second. Meanwhile one host is lost, a spot
    instance is taken back, one is scaled in, and a new one has both releases on its disk.
    """
    with ExitStack() as stack:
        web = WebGroup(aws, tmp_path, stack)
        began = [web.launch(1) for _ in range(5)]
        watcher = web.instances.start(*web.instances.launch())
        made = Fleet([*began, watcher], [], lambda number: began[number])
        made.until("all are in service", lambda: web.in_service(*began), within_s=WAIT_S)
        with Traffic(
            [], members=5, rate=20, ports=lambda: [port for _, port in web.balancer.serving()]
        ) as traffic:
            web.balancer.events.clear()
            bad = made.lay(2, lock=str(web.lock))
            made.deploy(bad)
            made.until(
                "the second has its turn",
                lambda: steps(made)[:2] == ["done", "switching"],
                within_s=WAIT_S,
            )
            first, second, lost, spot, surplus = (
                made.named(row["host"]) for row in made.status()["rows"]
            )

            noticed = time.monotonic()
            web.lose(lost)
            web.take_back(spot)
            web.scale_in(surplus)
            new = web.launch(1, 2)
            made.until("the new host is in service", lambda: web.in_service(new), within_s=WAIT_S)
            made.until(
                "two have ended",
                lambda: spot.process.poll() == surplus.process.poll() == 0,
                within_s=WAIT_S,
            )
            made.until(
                "the lost one is out of the balancer", lambda: web.events(lost), within_s=WAIT_S
            )
            web.lock.write_text("the second host gives up")
            found = made.until_over(within_s=WAIT_S)
            assert found["result"] == "rolled back", made.told()
            made.until("three serve", lambda: len(web.balancer.serving()) == 3, within_s=WAIT_S)

        # the limit of one unavailable host was kept, also on the way back, and only two have tried
        # the release
        out, back = ["deregistered", "drained"], ["registered", "healthy"]
        turns = [
            (what, host.root.path.name) for host in (first, second, first) for what in (*out, *back)
        ]
        assert [(what, name) for _, what, name in web.events(first, second)] == turns
        assert [
            host
            for host in (first, second, lost, spot, surplus, new)
            if "web 2 says" in logged(host.root)
        ] == [first, second]

        # the new one has had the last good state from the beginning
        assert [what for _, what, _ in web.events(new)] == back
        assert {host.row("web")["release"] for host in (first, second, new)} == {FIRST}

        # drained before the stop, and stopped before the notice ended
        for host in (spot, surplus):
            (_, left), (drained_at, drained) = [(at, what) for at, what, _ in web.events(host)]
            (stopped_at,) = stops(host.root)
            assert [left, drained] == out
            assert drained_at < stopped_at < noticed + NOTICE_S

        # another host has removed the lost one from the balancer; until then requests to it were
        # lost, and no others
        because = f"its host crashed, and instance {lost.root.path.name} is stopped or terminated"
        assert any(because in host.settings.journal.read_text() for host in (first, second, new))
        assert traffic.report.lost.keys() <= {
            place[1] for _, _, place in web.balancer.events if place[0] == lost.root.path.name
        }
        assert traffic.report.answered > 0

        # the group replaces no host because of the release
        assert {action for _, _, action in web.scaling.done} == {"CONTINUE"}
        assert (surplus.root.path.name, "stead-terminating", "CONTINUE") in web.scaling.done
        assert not REPLACING & {call.action for call in web.calls}
