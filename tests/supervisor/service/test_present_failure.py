"""Tests that a service reports why it fails now, and since when it has been failing."""

from __future__ import annotations

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_programs import Program, fails
from tests.support.supervisor.simulated_supervisor import simulated

WEB = "t/web/1.0/20260101000000"


@pytest.fixture
def root(tmp_path):
    return Root(tmp_path / "root")


def test_cause_follows_the_latest_failure_and_keeps_the_start_of_the_outage(root):
    install_package(root, WEB)
    with simulated(root) as host:
        host.load("t/web")
        host.wait(60)
        host.stub_hook("web", "run", fails(3, "ValueError: earlier"))
        host.exit("web", signal=15)
        since = host.member("web").failure.since
        host.wait(30)
        assert "ValueError: earlier" in host.member("web").failure.reason
        assert "SIGTERM" not in host.member("web").failure.reason

        host.stub_hook("web", "run", fails(4, "a.b.Missing: second\nHINT: create it"))
        host.wait(30)
        assert "a.b.Missing: second" in host.member("web").failure.reason
        assert host.member("web").failure.since == since


def test_unhealthy_service_shows_its_latest_check_and_the_time_of_its_recovery(root):
    install_package(root, WEB, files={"service.toml": "[health]\nexec = 'true'\n"})
    with simulated(root) as host:
        host.load("t/web")
        host.wait(60)
        ready_since = host.service_status("web")["since"]
        host.stub_hook("web", "probe", fails(1, "first"))
        host.wait(60)
        unhealthy_since = host.service_status("web")["since"]
        host.stub_hook("web", "probe", fails(1, "second"))
        host.wait(60)
        assert "second" in host.member("web").failure.reason
        assert "second" in host.service_status("web")["because"]
        assert host.service_status("web")["since"] == unhealthy_since

        host.stub_hook("web", "probe", Program())
        host.wait(60)
        assert host.member("web").failure is None
        assert ready_since < unhealthy_since < host.service_status("web")["since"]
