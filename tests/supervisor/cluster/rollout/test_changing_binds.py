"""Tests for releases that add or remove a bind (a dependency on another service group).

Each release uses only the binds that it declares, so binds change and roll back with the release.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ConfigError, ServiceError
from tests.support.supervisor.overlap_service import WEB, WEB_2, WEB_3, get_serving_release
from tests.support.supervisor.real_supervisor import DEFAULT_TOML, install_package
from tests.support.supervisor.simulated_depot import SimulatedDepot
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

pytestmark = pytest.mark.slow

GROUP = "web.default"
BINDS = ["db:db.default"]
NEEDS_DB = {"BINDS": "db=port\n", "config/db": "{{bind.db.first.cfg.port}}"}


@pytest.fixture
def depot() -> SimulatedDepot:
    return SimulatedDepot()


@pytest.fixture
def host(tmp_path: Path, depot: SimulatedDepot) -> Iterator[SimulatedSupervisor]:
    root = Root(tmp_path)
    exports = {"EXPORTS": "port=port\n", "default.toml": f"{DEFAULT_TOML}port = 5432\n"}
    install_package(root, "t/db/1.0/20260101000000", metafiles=exports)
    install_package(root, WEB)
    with simulated(root, in_ring=True, depot=depot, update_period_s=5) as host:
        host.load("t/db")
        yield host


def test_a_bind_is_added_without_a_restart_and_follows_the_release(
    host: SimulatedSupervisor,
) -> None:
    host.load("t/web", strategy="rolling", policy={"min_healthy_time": "1s"})
    host.load("t/web", force=True, binds=BINDS)
    assert len(host.start_times("web")) == 1
    install_package(host.root, WEB_2, files=NEEDS_DB)
    host.send_command("deploy start", group=GROUP, release=WEB_2, wait_s=60)
    assert (host.root.service("web") / "config/db").read_text() == "5432"
    host.send_command("deploy rollback", group=GROUP, wait_s=60)
    assert get_serving_release(host) == WEB


def test_a_release_with_a_missing_bind_is_refused_until_the_bind_is_added(
    host: SimulatedSupervisor,
) -> None:
    host.load("t/web", strategy="rolling", policy={"min_healthy_time": "1s"})
    install_package(host.root, WEB_2, files=NEEDS_DB)
    with pytest.raises(ServiceError, match="--bind db:"):
        host.send_command("deploy start", group=GROUP, release=WEB_2, wait_s=60)
    assert len(host.start_times("web")) == 1
    host.load("t/web", force=True, binds=BINDS)
    host.send_command("deploy retry", group=GROUP, wait_s=60)
    assert get_serving_release(host) == WEB_2


def test_an_unused_bind_does_not_delay_the_start(host: SimulatedSupervisor) -> None:
    host.load("t/web", strategy="rolling", binds=["cache:absent.default"])
    assert get_serving_release(host) == WEB


def test_a_service_without_updates_refuses_an_undeclared_bind(host: SimulatedSupervisor) -> None:
    with pytest.raises(ConfigError):
        host.load("t/web", binds=BINDS)


def test_at_once_keeps_the_reason_for_a_quarantine_until_the_bind_is_added(
    host: SimulatedSupervisor, depot: SimulatedDepot
) -> None:
    host.load("t/web", strategy="at-once")
    depot.publish(WEB_2, files=NEEDS_DB)
    host.until("the release is quarantined", lambda: host.service_status("web")["quarantined"])
    host.kill_supervisor()
    host.wait(15)
    assert "--bind db:" in host.service_status("web")["update"]
    host.load("t/web", force=True, binds=BINDS)
    host.until("the release serves", lambda: get_serving_release(host) == WEB_2)


def test_a_local_rollback_keeps_a_bind_that_was_added_in_advance(
    host: SimulatedSupervisor, depot: SimulatedDepot
) -> None:
    host.load("t/web", strategy="at-once")
    host.wait(15)
    host.load("t/web", force=True, binds=BINDS)
    depot.publish(WEB_2, files={**NEEDS_DB, "hooks/run": "#!/bin/sh\nexit 9\n"})
    host.until(
        "the release is rolled back",
        lambda: host.service_status("web")["quarantined"] and get_serving_release(host) == WEB,
    )
    depot.publish(WEB_3, files=NEEDS_DB)
    host.until("the fixed release serves", lambda: get_serving_release(host) == WEB_3)
