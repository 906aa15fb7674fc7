"""Tests for how a restarted supervisor adopts running services, in virtual time.

Services outlive the supervisor because their parent is a separate process, the holder. A spec is
the file that says which package a service should run.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.ident import Ident
from hart.root import Root
from tests.support.supervisor.real_supervisor import RECONFIGURE, install_package
from tests.support.supervisor.simulated_supervisor import simulated

WEB, WEB_2 = "t/web/1.0/20260101000000", "t/web/1.1/20260102000000"


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def test_new_supervisor_adopts_running_service_and_restarts_exited_one(root: Root) -> None:
    install_package(root, WEB)
    install_package(root, "t/db/1.0/20260101000000")
    with simulated(root) as host:
        host.load("t/web")
        host.load("t/db")
        before, db_pid = host.service_status("web"), host.service_status("db")["pid"]
        host.wait(60)
        with host.without_supervisor():
            host.exit("db", code=1)
        after = host.until_state("web", "ready")
        assert (after["pid"], after["since"]) == (before["pid"], before["since"]), (
            "the PID and the ready time must be preserved"
        )
        host.until_restarted("db", db_pid)
        assert (len(host.start_times("web")), len(host.start_times("db"))) == (1, 2)


def test_process_with_unreadable_package_is_left_running(root: Root) -> None:
    """The process is adopted once the package is readable again."""
    install_package(root, WEB)
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        package = root.package(Ident.parse(WEB))
        package.rename(package.with_name("hidden"))
        host.kill_supervisor()
        host.until(
            "the status reports the problem",
            lambda: "is left running unsupervised" in host.service_status("web")["because"],
        )
        assert host.holder.is_alive(pid)
        package.with_name("hidden").rename(package)
        assert host.until_listed("web", "ready")["pid"] == pid


def test_crash_and_config_change_during_supervisor_downtime_are_handled(root: Root) -> None:
    install_package(root, WEB, files={"hooks/reconfigure": RECONFIGURE})
    install_package(root, "t/api/1.0/20260101000000")
    with simulated(root) as host:
        web_pid, api_pid = host.load("t/web")["pid"], host.load("t/api")["pid"]
        with host.without_supervisor():
            host.exit("api", signal=9)
            user_config = root.user_config("web")
            user_config.parent.mkdir(parents=True)
            user_config.write_text('word = "meanwhile"\n')
        host.until_restarted("api", api_pid)
        host.until(
            "web has the configuration",
            # The sample service records each start and SIGHUP together with its `word` setting.
            lambda: host.recorded_events("web") == ["start first", "hup meanwhile"],
        )
        assert host.service_status("web")["pid"] == web_pid


def test_spec_corrupted_during_supervisor_downtime_is_ignored(root: Root) -> None:
    """The last valid spec still applies to a running, a crashed and a stopped service."""
    for name in ("web", "api", "db"):
        install_package(root, f"t/{name}/1.0/20260101000000")
    with simulated(root) as host:
        web_pid, api_pid = host.load("t/web", group="blue")["pid"], host.load("t/api")["pid"]
        host.load("t/db")
        host.send_command("stop", name="db")
        with host.without_supervisor():
            for name in ("web", "api", "db"):
                (root.sup / "specs" / f"{name}.spec").write_text('ident = "t/')
            host.exit("api", signal=9)
        host.until_restarted("api", api_pid)
        assert (host.until_state("web", "ready")["pid"], host.service_status("web")["group"]) == (
            web_pid,
            "web.blue",
        )
        assert "its spec file is ignored" in host.service_status("web")["because"]
        assert host.service_status("db")["state"] == "down"
        (root.sup / "specs" / "web.spec").write_text(
            'ident = "t/web"\ngroup = "blue"\nchannel = "dev"\n'
        )
        host.until(
            "the repaired spec is applied", lambda: host.service_status("web")["channel"] == "dev"
        )
        assert host.service_status("web")["pid"] == web_pid


@pytest.mark.parametrize("command", ["stop", "unload"])
def test_process_that_cannot_be_adopted_can_still_be_stopped(root: Root, command: str) -> None:
    """The state `down` is reported only after the process has exited."""
    install_package(root, WEB)
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        # With only one release installed, the supervisor could infer which one is running.
        install_package(root, WEB_2)
        # Corrupt every file that records which release is running.
        for path in (
            root.sup / "running" / "web.toml",
            root.sup / "running" / "web.previous",
            host.settings.journal,
        ):
            path.write_text("broken")
        host.kill_supervisor()
        host.until(
            "the status reports the problem",
            lambda: "is left running unsupervised" in host.service_status("web")["because"],
        )
        assert host.service_status("web")["pid"] == pid
        assert host.holder.is_alive(pid)
        assert (
            f"stead svc load {WEB.rpartition('/1.0')[0]}/VERSION --force"
            in host.service_status("web")["because"]
        )
        assert host.send_command(command, name="web")["state"] == "down"
        assert not host.holder.is_alive(pid)
        assert host.recorded_events("web") == ["start first", "term"]
        assert host.load(WEB, force=True)["state"] == "ready"
