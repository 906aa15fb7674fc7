"""Tests for a long-running init hook, the script that runs before a service starts."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor
from tests.support.supervisor.simulated_supervisor import simulated

WEB = "t/web/1.0/20260101000000"
# A fake migration that runs until the file `finish` exists. It logs its progress to `rows`, so a
# second run would be visible there.
MIGRATION = """#!/bin/sh
cd {{pkg.svc_data_path}}
trap 'echo cleanup >>rows; exit 3' TERM
[ -e migrated ] && exit 0
echo moving rows
echo begin >>rows
while [ ! -e finish ]; do sleep 0.05; done
echo end >>rows
touch migrated
"""


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def start_migration(host: RealSupervisor, root: Root) -> Path:
    """Load the service, wait until the migration runs, and return the data directory."""
    data = root.service("web") / "data"
    host.load("t/web", wait_s=0)
    host.until("the migration runs", (data / "rows").read_text)
    return data


@pytest.mark.slow
def test_migration_survives_supervisor_crashes(root: Root) -> None:
    """The hook is neither killed nor started twice, and the new supervisor collects its result."""
    install_package(root, WEB, files={"hooks/init": MIGRATION})
    with run_supervisor(root) as host:
        data = start_migration(host, root)
        host.kill_supervisor()
        row = host.until_listed("web", "initializing")
        assert "the init hook has been running for " in row["because"]
        assert "last line: moving rows" in row["because"]
        host.kill_supervisor()
        (data / "finish").touch()
        assert host.until_listed("web", "ready")["hooks"]["init"] == "exited with code 0"
        assert (data / "rows").read_text() == "begin\nend\n"


@pytest.mark.slow
def test_migration_that_finishes_during_supervisor_crash_is_not_repeated(root: Root) -> None:
    install_package(
        root, WEB, files={"hooks/init": MIGRATION.replace("[ -e migrated ] && exit 0", "")}
    )
    with run_supervisor(root) as host:
        data = start_migration(host, root)
        # Pause the supervisor, so that it cannot collect the result before it is killed.
        pid = host.send_command("sup status")["pid"]
        os.kill(pid, signal.SIGSTOP)
        try:
            (data / "finish").touch()
            host.until("the migration finishes", (data / "migrated").exists)
        finally:
            host.kill_supervisor(pid)
        host.until_listed("web", "ready")
        assert (data / "rows").read_text() == "begin\nend\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    "kills_supervisor", [False, True], ids=["same supervisor", "new supervisor"]
)
def test_stop_lets_migration_clean_up(root: Root, kills_supervisor: bool) -> None:
    install_package(root, WEB, files={"hooks/init": MIGRATION})
    with run_supervisor(root) as host:
        data = start_migration(host, root)
        if kills_supervisor:
            host.kill_supervisor()
            host.until_listed("web", "initializing")
        assert host.send_command("stop", name="web")["state"] == "down"
        assert (data / "rows").read_text() == "begin\ncleanup\n"


def test_operator_can_override_init_hook_timeout(root: Root) -> None:
    """The hook has no timeout unless the package or the operator sets one."""
    install_package(
        root,
        WEB,
        files={
            "hooks/init": "#!/bin/sh\nsleep 7200\n",
            "service.toml": "[timeouts]\ninit = 3600\n",
        },
    )
    with simulated(root) as host:
        host.load("t/web", wait_s=0, hook_timeouts=["init=0.5"])
        host.until("the hook has failed", lambda: host.service_status("web")["failures"] > 0)
        assert any(
            "the init hook timed out after 0.5 s" in decision["because"]
            for decision in host.service_status("web")["why"]
        )
