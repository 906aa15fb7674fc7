"""A process that is there and does not answer any more. In virtual time."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import lay_package
from tests.support.supervisor.simulated_programs import HANGS, Program
from tests.support.supervisor.simulated_supervisor import simulated

HEALTH = "[health]\nexec = 'ask'\ninterval_s = 10\ntimeout_s = 2\nfailures = 2\n"


@pytest.mark.slow
def test_a_hung_process_is_restarted_where_an_operator_asks_for_it(tmp_path: Path) -> None:
    """By default it is shown, with the command that helps."""
    root = Root(tmp_path / "root")
    lay_package(root, "t/web/1.0/20260101000000", files={"service.toml": HEALTH})
    with simulated(root) as host:
        host.does("web", "probe", Program())
        pid = host.load("t/web")["pid"]
        host.until("it is healthy", lambda: host.row("web")["health"] == "healthy")
        host.does("web", "probe", HANGS)
        host.until("it is unhealthy", lambda: host.row("web")["health"] == "unhealthy")
        assert (
            "not restarted automatically: restart_after is not set; next: stead svc restart web"
            in host.row("web")["because"]
        )
        host.wait(300)
        assert host.row("web")["pid"] == pid
        assert host.load("t/web", force=True, wait_s=0, restart_after=2)["pid"] == pid
        host.until("it is restarted", lambda: len(host.started("web")) == 2)
        host.does("web", "probe", Program())
        host.until("it is healthy", lambda: host.row("web")["health"] == "healthy")
        row = host.row("web")
        assert (row["restarts"], row["pid"] != pid) == (1, True)
        assert any("failed health checks in a row: " in each["because"] for each in row["why"])
