"""The next copy of a service shows that it lasts before it gets requests, and ends them before it
is stopped. In virtual time.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import UnavailableError
from supervisor.base import clock
from supervisor.service.run import connections
from tests.support.supervisor.overlap_service import WEB, WEB_2, serving
from tests.support.supervisor.real_supervisor import DEFAULT, SERVICE_TOML, config, lay_package
from tests.support.supervisor.simulated_supervisor import Simulated, simulated

ASKS = "exec = 'test -e {{pkg.svc_data_path}}/well'\n"
PROBES = {
    "none": "",
    "ready": f"[ready]\n{ASKS}deadline_s = 5\n",
    "health": f"[health]\n{ASKS}interval_s = 300\n",
    "both": f"{SERVICE_TOML}[health]\n{ASKS}interval_s = 300\n",
}


@contextmanager
def changing(
    tmp_path: Path, probes: str = "none", *, domains: bool = True, **options: float
) -> Iterator[Simulated]:
    """The next release has just been started."""
    root = Root(tmp_path)
    metafiles = {
        "service.toml": f"overlap = true\n{PROBES[probes]}",
        "default.toml": f"port = 80\n{DEFAULT}",
        "EXPORTS": "port=port\n",
    }
    files = {"config/port": "{{cfg.port}}", "config/service.json": config()}
    lay_package(root, WEB, metafiles=metafiles, files=files)
    (root.service("web") / "data").mkdir(parents=True)
    (root.service("web") / "data" / "well").touch()
    with simulated(root) as host:
        host.load("t/web", **options)
        if domains:
            host.apply("web.default", 1, 'web.domains = "shop.example.org"\n')
        host.wait(30)
        lay_package(root, WEB_2, metafiles=metafiles, files=files)
        host.load("t/web", force=True, wait_s=0)
        host.until("two copies run", lambda: len(host.holder.running()) == 2)
        yield host


def seconds_until(host: Simulated, release: str) -> float:
    seconds = 0.0
    while serving(host) != release:
        assert serving(host)
        host.wait(0.5)
        seconds += 0.5
    return seconds


@pytest.mark.parametrize("probes", PROBES)
def test_a_service_with_domains_gets_requests_ten_seconds_after_it_is_ready(
    tmp_path: Path, probes: str
) -> None:
    with changing(tmp_path, probes) as host:
        assert 10 <= seconds_until(host, WEB_2) <= 13
        assert (
            "warm-up: the old instance keeps serving requests for 10 s"
            in host.stead("why", "web").stdout
        )


@pytest.mark.parametrize(
    ("domains", "options", "seconds"),
    [(False, {}, 0), (False, {"warm_up_s": 20}, 20), (True, {"warm_up_s": 0}, 0)],
)
def test_the_operator_chooses_the_time(
    tmp_path: Path, domains: bool, options: dict[str, float], seconds: int
) -> None:
    with changing(tmp_path, domains=domains, **options) as host:
        assert seconds <= seconds_until(host, WEB_2) <= seconds + 2


@pytest.mark.parametrize("probes", PROBES)
def test_a_release_that_fails_after_five_seconds_gets_no_request(
    tmp_path: Path, probes: str
) -> None:
    with changing(tmp_path, probes) as host:
        host.wait(6)
        if probes == "none":
            host.exit("web._next", code=1)
        else:
            (tmp_path / "svc/web/data/well").unlink()
        while len(host.holder.running()) == 2:
            assert serving(host) == WEB
            host.wait(0.5)
        assert host.row("web")["release"] == WEB


def test_the_warm_up_ends_with_the_earlier_copy(tmp_path: Path) -> None:
    with changing(tmp_path) as host:
        host.wait(3)
        host.exit("web", code=1)
        host.wait(0.5)
        assert serving(host) == WEB_2


def test_a_copy_that_is_taken_back_answers_its_last_requests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with changing(tmp_path) as host:
        seconds_until(host, WEB_2)
        taken_back, asked = host.row("web")["pid"], list[float]()

        def answers(pid: int, _: str, behind_web_server: bool) -> bool:
            assert (pid, behind_web_server) == (taken_back, True)
            asked.append(clock.now())
            return clock.now() < asked[0] + 25

        monkeypatch.setattr(connections, "has_active_requests", answers)
        host.load(WEB, force=True, wait_s=0)
        host.wait(20)
        assert len(host.holder.running()) == 2
        assert serving(host) == WEB
        host.wait(10)
        assert (len(host.holder.running()), serving(host)) == (1, WEB)


def test_a_rollback_takes_the_earlier_copy_back_while_it_ends_its_requests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with changing(tmp_path) as host:
        first = host.row("web")["pid"]
        monkeypatch.setattr(connections, "has_active_requests", lambda pid, *_: pid == first)
        host.until(
            "it only ends a stream",
            lambda: host.row("web").get("earlier", {}).get("state") == "finishing",
        )
        host.load(WEB, force=True, wait_s=0)
        assert seconds_until(host, WEB) <= 1
        host.wait(100)
        assert (host.row("web")["pid"], len(host.holder.running())) == (first, 1)


def test_an_older_release_has_no_warm_up(tmp_path: Path) -> None:
    with changing(tmp_path) as host:
        host.until("only one copy runs", lambda: len(host.holder.running()) == 1)
        host.load(WEB, force=True, wait_s=0)
        assert seconds_until(host, WEB) <= 2


def test_a_command_says_that_its_change_waits_for_the_earlier_copy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with changing(tmp_path) as host:
        monkeypatch.setattr(connections, "has_active_requests", lambda *_: True)
        seconds_until(host, WEB_2)
        with pytest.raises(
            UnavailableError,
            match=r"has not been updated yet.*waiting for the old instance to finish its requests",
        ):
            host.ask("restart", name="web", wait_s=20)
        host.until("it is restarted", lambda: len(host.started("web")) == 3)


def test_a_command_waits_for_a_long_warm_up(tmp_path: Path) -> None:
    with changing(tmp_path, warm_up_s=180) as host:
        host.wait(300)
        before = host.row("web")["pid"]
        assert host.ask("restart", name="web", wait_s=120)["pid"] != before


def test_requests_go_to_a_new_port_only_with_the_copy_that_has_it(tmp_path: Path) -> None:
    """Another program may have that port."""
    with changing(tmp_path) as host:
        host.until("only one copy runs", lambda: len(host.holder.running()) == 1)
        host.apply("web.default", 2, 'port = 81\nweb.domains = "shop.example.org"\n', wait_s=0)
        host.wait(5)
        assert (len(host.holder.running()), host.member("web").web.port) == (2, 80)
        host.wait(10)
        assert host.member("web").web.port == 81


def test_a_rollback_takes_the_place_of_a_change_that_waits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with changing(tmp_path) as host:
        first = host.row("web")["pid"]
        monkeypatch.setattr(connections, "has_active_requests", lambda pid, *_: pid == first)
        seconds_until(host, WEB_2)
        host.ask("restart", name="web", wait_s=0)
        host.wait(5)
        assert host.load(WEB, force=True)["pid"] == first
