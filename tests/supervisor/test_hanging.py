"""Tests for a process that is still running but no longer responds, in virtual time."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_programs import HANGS, Program
from tests.support.supervisor.simulated_supervisor import simulated

HEALTH = "[health]\nexec = 'ask'\ninterval_s = 10\ntimeout_s = 2\nfailures = 2\n"


@pytest.mark.slow
def test_hung_process_is_restarted_only_if_restart_after_is_set(tmp_path: Path) -> None:
    """By default, the status only reports the problem and suggests a restart."""
    root = Root(tmp_path / "root")
    install_package(root, "t/web/1.0/20260101000000", files={"service.toml": HEALTH})
    with simulated(root) as host:
        host.stub_hook("web", "probe", Program())
        pid = host.load("t/web")["pid"]
        host.until(
            "the service is healthy", lambda: host.service_status("web")["health"] == "healthy"
        )
        host.stub_hook("web", "probe", HANGS)
        host.until(
            "the service is unhealthy", lambda: host.service_status("web")["health"] == "unhealthy"
        )
        assert (
            "not restarted automatically: restart_after is not set; next: stead svc restart web"
            in host.service_status("web")["because"]
        )
        host.wait(300)
        assert host.service_status("web")["pid"] == pid
        # From now on, repeated failed health checks restart the process. The load itself does not.
        assert host.load("t/web", force=True, wait_s=0, restart_after=2)["pid"] == pid
        host.until("the service is restarted", lambda: len(host.start_times("web")) == 2)
        host.stub_hook("web", "probe", Program())
        host.until(
            "the service is healthy", lambda: host.service_status("web")["health"] == "healthy"
        )
        row = host.service_status("web")
        assert (row["restarts"], row["pid"] != pid) == (1, True)
        assert any(
            "failed health checks in a row: " in decision["because"] for decision in row["why"]
        )
