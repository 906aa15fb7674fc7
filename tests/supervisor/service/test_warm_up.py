"""Tests for the warm-up and drain phases of a zero-downtime update, in virtual time.

During the warm-up, the new instance must stay healthy while the old one still receives all
requests. Afterwards, the old instance drains: it finishes its requests before it is stopped.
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
from tests.support.supervisor.overlap_service import WEB, WEB_2, get_serving_release
from tests.support.supervisor.real_supervisor import (
    DEFAULT_TOML,
    SERVICE_TOML,
    config_template,
    install_package,
)
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

PROBE_COMMAND = "exec = 'test -e {{pkg.svc_data_path}}/healthy'\n"
PROBES = {
    "none": "",
    "ready": f"[ready]\n{PROBE_COMMAND}deadline_s = 5\n",
    "health": f"[health]\n{PROBE_COMMAND}interval_s = 300\n",
    "both": f"{SERVICE_TOML}[health]\n{PROBE_COMMAND}interval_s = 300\n",
}


@contextmanager
def update_in_progress(
    tmp_path: Path, probes: str = "none", *, domains: bool = True, **options: float
) -> Iterator[SimulatedSupervisor]:
    """Yield a host that serves WEB and has just started an instance of WEB_2."""
    root = Root(tmp_path)
    metafiles = {
        "service.toml": f"overlap = true\n{PROBES[probes]}",
        "default.toml": f"port = 80\n{DEFAULT_TOML}",
        "EXPORTS": "port=port\n",
    }
    files = {"config/port": "{{cfg.port}}", "config/service.json": config_template()}
    install_package(root, WEB, metafiles=metafiles, files=files)
    (root.service("web") / "data").mkdir(parents=True)
    (root.service("web") / "data" / "healthy").touch()
    with simulated(root) as host:
        host.load("t/web", **options)
        if domains:
            host.apply("web.default", 1, 'web.domains = "shop.example.org"\n')
        host.wait(30)
        install_package(root, WEB_2, metafiles=metafiles, files=files)
        host.load("t/web", force=True, wait_s=0)
        host.until("two instances run", lambda: len(host.holder.running()) == 2)
        yield host


def measure_switchover(host: SimulatedSupervisor, release: str) -> float:
    """Wait until `release` serves, check that there is no downtime, and return the elapsed time."""
    seconds = 0.0
    while get_serving_release(host) != release:
        assert get_serving_release(host)
        host.wait(0.5)
        seconds += 0.5
    return seconds


@pytest.mark.parametrize("probes", PROBES)
def test_a_service_with_domains_gets_requests_ten_seconds_after_it_is_ready(
    tmp_path: Path, probes: str
) -> None:
    with update_in_progress(tmp_path, probes) as host:
        # Allow 3 s for the new instance to become ready.
        assert 10 <= measure_switchover(host, WEB_2) <= 13
        assert (
            "warm-up: the old instance keeps serving requests for 10 s"
            in host.stead("why", "web").stdout
        )


@pytest.mark.parametrize(
    ("domains", "options", "seconds"),
    [(False, {}, 0), (False, {"warm_up_s": 20}, 20), (True, {"warm_up_s": 0}, 0)],
)
def test_warm_up_time_is_configurable(
    tmp_path: Path, domains: bool, options: dict[str, float], seconds: int
) -> None:
    """Without domains there is no warm-up by default. Startup may add up to 2 s."""
    with update_in_progress(tmp_path, domains=domains, **options) as host:
        assert seconds <= measure_switchover(host, WEB_2) <= seconds + 2


@pytest.mark.parametrize("probes", PROBES)
def test_a_release_that_fails_after_five_seconds_gets_no_request(
    tmp_path: Path, probes: str
) -> None:
    with update_in_progress(tmp_path, probes) as host:
        host.wait(6)
        if probes == "none":
            # `web._next` is the name of the new instance.
            host.exit("web._next", code=1)
        else:
            (tmp_path / "svc/web/data/healthy").unlink()
        while len(host.holder.running()) == 2:
            assert get_serving_release(host) == WEB
            host.wait(0.5)
        assert host.service_status("web")["release"] == WEB


def test_warm_up_ends_early_if_old_instance_exits(tmp_path: Path) -> None:
    with update_in_progress(tmp_path) as host:
        host.wait(3)
        host.exit("web", code=1)
        host.wait(0.5)
        assert get_serving_release(host) == WEB_2


def test_rolled_back_instance_finishes_its_requests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with update_in_progress(tmp_path) as host:
        measure_switchover(host, WEB_2)
        new_pid, check_times = host.service_status("web")["pid"], list[float]()

        def has_active_requests(pid: int, _: str, wait: connections.Wait) -> bool:
            assert (pid, wait) == (new_pid, connections.Wait.FOR_ALL)
            check_times.append(clock.now())
            # The requests take 25 s, so the instance still runs after 20 s and is gone after 30 s.
            return clock.now() < check_times[0] + 25

        monkeypatch.setattr(connections, "has_active_requests", has_active_requests)
        host.load(WEB, force=True, wait_s=0)
        host.wait(20)
        assert len(host.holder.running()) == 2
        assert get_serving_release(host) == WEB
        host.wait(10)
        assert (len(host.holder.running()), get_serving_release(host)) == (1, WEB)


def test_rollback_reuses_old_instance_that_is_still_draining(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with update_in_progress(tmp_path) as host:
        old_pid = host.service_status("web")["pid"]
        monkeypatch.setattr(connections, "has_active_requests", lambda pid, *_: pid == old_pid)
        host.until(
            "the old instance is draining",
            # `earlier` is the status of the old instance.
            lambda: host.service_status("web").get("earlier", {}).get("state") == "finishing",
        )
        host.load(WEB, force=True, wait_s=0)
        assert measure_switchover(host, WEB) <= 1
        host.wait(100)
        assert (host.service_status("web")["pid"], len(host.holder.running())) == (old_pid, 1)


def test_downgrade_skips_warm_up(tmp_path: Path) -> None:
    with update_in_progress(tmp_path) as host:
        host.until("only one instance runs", lambda: len(host.holder.running()) == 1)
        host.load(WEB, force=True, wait_s=0)
        assert measure_switchover(host, WEB) <= 2


def test_restart_reports_that_it_is_waiting_for_old_instance(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with update_in_progress(tmp_path) as host:
        monkeypatch.setattr(connections, "has_active_requests", lambda *_: True)
        measure_switchover(host, WEB_2)
        with pytest.raises(
            UnavailableError,
            match=r"has not been updated yet.*waiting for the old instance to finish its requests",
        ):
            host.send_command("restart", name="web", wait_s=20)
        host.until("the service has restarted", lambda: len(host.start_times("web")) == 3)


def test_a_command_waits_for_a_long_warm_up(tmp_path: Path) -> None:
    """The restart succeeds although the warm-up is longer than the command's timeout."""
    with update_in_progress(tmp_path, warm_up_s=180) as host:
        host.wait(300)
        old_pid = host.service_status("web")["pid"]
        assert host.send_command("restart", name="web", wait_s=120)["pid"] != old_pid


def test_new_port_is_published_only_when_new_instance_takes_over(tmp_path: Path) -> None:
    """Until the new instance has proved healthy, another program might own that port."""
    with update_in_progress(tmp_path) as host:
        host.until("only one instance runs", lambda: len(host.holder.running()) == 1)
        host.apply("web.default", 2, 'port = 81\nweb.domains = "shop.example.org"\n', wait_s=0)
        host.wait(5)
        # Halfway through the 10 s warm-up, both instances run and the old port is published.
        assert (len(host.holder.running()), host.member("web").web.port) == (2, 80)
        host.wait(10)
        assert host.member("web").web.port == 81


def test_rollback_supersedes_pending_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with update_in_progress(tmp_path) as host:
        old_pid = host.service_status("web")["pid"]
        monkeypatch.setattr(connections, "has_active_requests", lambda pid, *_: pid == old_pid)
        measure_switchover(host, WEB_2)
        host.send_command("restart", name="web", wait_s=0)
        host.wait(5)
        assert host.load(WEB, force=True)["pid"] == old_pid
