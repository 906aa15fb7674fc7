"""A long init hook: it survives the supervisor, is seen, and ends when an operator wants that."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import Supervised, lay_package, supervised
from tests.support.supervisor.simulated_supervisor import simulated

WEB = "t/web/1.0/20260101000000"
# Moves rows until it is told that there are no more, and marks the end: a second one would find the
# first one's rows.
MIGRATION = """#!/bin/sh
cd {{pkg.svc_data_path}}
trap 'echo tidy >>rows; exit 3' TERM
[ -e migrated ] && exit 0
echo begin >>rows
echo moving rows
while [ ! -e enough ]; do sleep 0.05; done
echo end >>rows
touch migrated
"""


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def begin(host: Supervised, root: Root) -> Path:
    """Load it, and wait until its hook is at work; its data."""
    data = root.service("web") / "data"
    host.load("t/web", wait_s=0)
    host.until("the migration runs", (data / "rows").exists)
    return data


@pytest.mark.slow
def test_a_migration_goes_on_while_supervisors_come_and_go(root: Root) -> None:
    """Neither killed half way nor begun twice; the next supervisor takes its result."""
    lay_package(root, WEB, files={"hooks/init": MIGRATION})
    with supervised(root) as host:
        data = begin(host, root)
        host.kill_supervisor()
        row = host.until_listed("web", "initializing")
        assert "the init hook has been running for " in row["because"]
        assert "last line: moving rows" in row["because"]
        host.kill_supervisor()
        (data / "enough").touch()
        assert host.until_listed("web", "ready")["hooks"]["init"] == "exited with code 0"
        assert (data / "rows").read_text() == "begin\nend\n"


@pytest.mark.slow
def test_a_migration_that_ended_without_a_supervisor_is_not_repeated(root: Root) -> None:
    lay_package(root, WEB, files={"hooks/init": MIGRATION.replace("[ -e migrated ] && exit 0", "")})
    with supervised(root) as host:
        data = begin(host, root)
        (data / "enough").touch()
        host.kill_supervisor()
        host.until_listed("web", "ready")
        assert (data / "rows").read_text() == "begin\nend\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    "dies", [False, True], ids=["told by its supervisor", "found by the next one"]
)
def test_a_stop_lets_the_migration_tidy_up(root: Root, dies: bool) -> None:
    lay_package(root, WEB, files={"hooks/init": MIGRATION})
    with supervised(root) as host:
        data = begin(host, root)
        if dies:
            host.kill_supervisor()
            host.until_listed("web", "initializing")
        assert host.ask("stop", name="web")["state"] == "down"
        assert (data / "rows").read_text() == "begin\ntidy\n"


def test_an_operator_can_give_the_init_hook_a_time_out(root: Root) -> None:
    """By default it has none."""
    lay_package(
        root,
        WEB,
        files={
            "hooks/init": "#!/bin/sh\nsleep 7200\n",
            "service.toml": "[timeouts]\ninit = 3600\n",
        },
    )
    with simulated(root) as host:
        host.load("t/web", wait_s=0, hook_timeouts=["init=0.5"])
        host.until("it has failed", lambda: host.row("web")["failures"] > 0)
        assert any(
            "the init hook timed out after 0.5 s" in each["because"]
            for each in host.row("web")["why"]
        )
