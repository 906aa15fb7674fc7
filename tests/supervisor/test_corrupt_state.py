"""Tests for recovering from state files that a downgrade, power loss or bad disk made unreadable.

A spec (specs/NAME.spec) says what a service should run. A record (running/NAME.toml, with a
`.previous` backup) stores what it does run, and a copy of the spec. The journal is the supervisor's
log of decisions.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import FormatError
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

WEB, WEB_2 = "t/web/1.0/20260101000000", "t/web/1.1/20260102000000"


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def edit_both_spec_copies(host: SimulatedSupervisor, name: str, old: str, new: str) -> None:
    """Replace text in both copies of a service's spec. Call this while the supervisor is down."""
    for path in (
        host.root.sup / "specs" / f"{name}.spec",
        host.root.sup / "running" / f"{name}.toml",
    ):
        text = path.read_text()
        # The record embeds the spec as a string, in which quotes are escaped.
        for before, after in ((old, new), (old.replace('"', '\\"'), new.replace('"', '\\"'))):
            text = text.replace(before, after)
        assert new in text or new.replace('"', '\\"') in text
        path.write_text(text)


def test_unknown_spec_value_after_downgrade_leaves_services_unchanged(root: Root) -> None:
    """Only the unsupported setting is ignored.

    Stopped services stay stopped, and running ones keep their process and group.
    """
    install_package(root, WEB)
    install_package(root, "t/db/1.0/20260101000000")
    with simulated(root) as host:
        pid = host.load("t/web", group="prod", limits=["pids=99"])["pid"]
        host.load("t/db")
        host.send_command("stop", name="db")
        with host.without_supervisor():
            for name in ("web", "db"):
                edit_both_spec_copies(
                    host, name, 'update_strategy = "none"', 'update_strategy = "blue-green"'
                )
        web = host.until_state("web", "ready")
        assert (web["pid"], web["group"], host.service_status("db")["state"]) == (
            pid,
            "web.prod",
            "down",
        )
        assert "does not support update_strategy = 'blue-green'" in web["because"]
        assert "blue-green" in str(host.send_command("sup status")["complaints"])
        # A crash, a stop and a start all work, and preserve the unknown value.
        host.exit("web", signal=9)
        host.until(
            "the service has restarted",
            lambda: (
                host.service_status("web")["pid"] not in (pid, None)
                and host.service_status("web")["ready"]
            ),
        )
        assert host.service_status("web")["group"] == "web.prod"
        assert host.send_command("stop", name="web")["state"] == "down"
        assert host.send_command("start", name="web")["state"] == "ready"
        assert 'update_strategy = "blue-green"' in (root.sup / "specs" / "web.spec").read_text()
        # An explicit load replaces the unknown value.
        host.load("t/web", force=True, strategy="at-once")
        assert 'update_strategy = "at-once"' in (root.sup / "specs" / "web.spec").read_text()
        assert "blue-green" not in host.service_status("web")["because"]
        assert host.recorded_events("db") == ["start first", "term"]


def test_service_with_unreadable_spec_is_not_started(root: Root) -> None:
    """A running process is left alone and can be stopped.

    Repairing the file resumes supervision.
    """
    for name in ("web", "api", "db"):
        install_package(root, f"t/{name}/1.0/20260101000000")
    with simulated(root) as host:
        pids = {name: host.load(f"t/{name}", group="prod")["pid"] for name in ("web", "api")}
        host.load("t/db", group="prod")
        host.send_command("stop", name="db")
        with host.without_supervisor():
            specs = {
                name: (root.sup / "specs" / f"{name}.spec").read_text()
                for name in ("web", "api", "db")
            }
            for name in specs:
                edit_both_spec_copies(host, name, 'group = "prod"', 'group = ["prod", "blue"]')
        for name in ("web", "api"):
            host.until(
                f"{name} is reported as unsupervised",
                lambda name=name: (
                    "is left running unsupervised" in host.service_status(name)["because"]
                ),
            )  # type: ignore[misc]
            assert host.service_status(name)["pid"] == pids[name]
            assert "cannot read group = ['prod', 'blue']" in host.service_status(name)["because"]
        assert host.service_status("db")["state"] == "down"
        assert host.send_command("stop", name="web")["state"] == "down"
        assert not host.holder.is_alive(pids["web"])
        # A crashed service cannot be started again.
        host.exit("api", signal=9)
        host.until(
            "the restart is refused",
            lambda: "cannot start the service" in host.service_status("api")["because"],
        )
        with pytest.raises(FormatError, match="cannot read group"):
            host.send_command("start", name="api")
        for name in ("api", "db"):
            assert "blue" in (root.sup / "running" / f"{name}.toml").read_text()
        assert host.recorded_events("db") == ["start first", "term"]
        # Repair the spec files.
        for name, text in specs.items():
            (root.sup / "specs" / f"{name}.spec").write_text(text)
        host.until_state("api", "ready")
        assert host.service_status("api")["group"] == "api.prod"
        assert host.service_status("db")["state"] == "down"


def test_service_is_left_alone_if_both_spec_copies_are_corrupt(root: Root) -> None:
    """The supervisor neither guesses a spec nor overwrites the record, and `unload` still works."""
    for name in ("web", "db"):
        install_package(root, f"t/{name}/1.0/20260101000000")
    with simulated(root) as host:
        pid = host.load("t/web", group="prod")["pid"]
        host.load("t/db")
        host.send_command("stop", name="db")
        with host.without_supervisor():
            for name in ("web", "db"):
                edit_both_spec_copies(host, name, 'ident = "t/', 'ident = "')
            records = {
                name: (root.sup / "running" / f"{name}.toml").read_text() for name in ("web", "db")
            }
        host.until(
            "the status reports the problem",
            lambda: "the spec file cannot be read" in host.service_status("web")["because"],
        )
        assert (
            host.service_status("web")["pid"],
            host.service_status("db")["state"],
            host.service_status("db")["pid"],
        ) == (
            pid,
            "down",
            None,
        )
        assert {
            name: (root.sup / "running" / f"{name}.toml").read_text() for name in records
        } == records
        assert host.send_command("unload", name="web")["state"] == "down"
        assert not host.holder.is_alive(pid)
        assert host.recorded_events("db") == ["start first", "term"]


@pytest.mark.slow
def test_job_with_unknown_time_zone_waits_and_reports_it(root: Root) -> None:
    """The job keeps its schedule and is not started as a long-running service."""
    install_package(root, WEB)
    with simulated(root) as host:
        host.load("t/web", cron="0 3 1 1 *", time_zone="Europe/Berlin")
        with host.without_supervisor():
            edit_both_spec_copies(host, "web", "Europe/Berlin", "Europe/Atlantis")
        host.until(
            "the status reports the problem",
            lambda: (
                "time zone 'Europe/Atlantis' is not in this host's time zone database"
                in host.service_status("web")["because"]
            ),
        )
        row = host.service_status("web")
        assert (row["schedule"], row["desired"], row["pid"]) == (
            "cron 0 3 1 1 * (Europe/Atlantis)",
            "up",
            None,
        )
        assert host.recorded_events("web") == []
        host.load("t/web", force=True, time_zone="Europe/Berlin")
        host.until_state("web", "scheduled")


def test_empty_record_falls_back_to_backup(root: Root) -> None:
    """The newest installed release might be known to be broken, so the previous one must start."""
    install_package(root, WEB)
    with simulated(root) as host:
        host.load("t/web")
    install_package(root, WEB_2)
    (root.sup / "running" / "web.toml").write_text("")
    with simulated(root) as host:
        assert host.until_listed("web", "ready")["release"] == WEB
        assert "using the previous version of the record" in host.log()


def test_release_is_recovered_from_journal_or_explicit_load_without_backup(root: Root) -> None:
    """The supervisor never guesses which release to start."""
    install_package(root, WEB)
    with simulated(root) as host:
        host.load("t/web")
    install_package(root, WEB_2)
    record = root.sup / "running" / "web.toml"
    record.with_suffix(".previous").unlink()
    # The record is zeroed and has no backup, but the journal names the release.
    record.write_bytes(bytes(400))
    with simulated(root) as host:
        assert host.until_listed("web", "ready")["release"] == WEB
        assert f"assuming that the service ran {WEB}" in host.log()
    # Without the journal too, the service stays down until a load names the release.
    for path in (record, record.with_suffix(".previous"), host.settings.journal):
        path.write_text("")
    for _ in range(2):  # The loss is remembered across restarts.
        with simulated(root) as host:
            host.until(
                "the status reports the problem",
                lambda: (
                    "the release that the service ran is unknown"
                    in host.service_status("web")["because"]
                ),
            )
            assert (host.service_status("web")["state"], host.service_status("web")["release"]) == (
                "down",
                None,
            )
    with simulated(root) as host:
        assert host.load("t/web/1.0", force=True)["release"] == WEB


def test_read_error_on_state_file_does_not_prevent_startup(root: Root) -> None:
    """This simulates a bad disk block."""
    install_package(root, WEB)
    install_package(root, "t/db/1.0/20260101000000")
    with simulated(root) as host:
        host.load("t/web")
        host.load("t/db")
        host.load("t/web", name="tick", every="1h")
    for path in (root.sup / "running" / "web.toml", root.sup / "jobs" / "tick.toml"):
        path.unlink(missing_ok=True)
        path.symlink_to(path.name)  # A symlink loop makes reads fail even for root.
    with simulated(root) as host:
        assert host.until_listed("db", "ready")
        assert host.until_listed("web", "ready")["release"] == WEB
        host.until_state("tick", "scheduled")


def test_explicit_load_identifies_release_of_unsupervised_process(root: Root) -> None:
    """The process is adopted without a restart."""
    install_package(root, WEB)
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        install_package(root, WEB_2)
        for path in (
            root.sup / "running" / "web.toml",
            root.sup / "running" / "web.previous",
            host.settings.journal,
        ):
            path.write_text("")
        host.kill_supervisor()
        host.until(
            "the status reports the problem",
            lambda: "is left running unsupervised" in host.service_status("web")["because"],
        )
        host.load("t/web/1.0", force=True, wait_s=0)
        assert (host.until_state("web", "ready")["pid"], host.service_status("web")["release"]) == (
            pid,
            WEB,
        )


def test_member_without_record_uses_release_of_its_group(root: Root) -> None:
    """The group's last rollout determines the release, even if a newer one is installed."""
    for ident in (WEB, WEB_2):
        install_package(root, ident)
    with simulated(root, in_ring=True) as host:
        host.load(WEB, wait_s=20)
        host.load("t/web", force=True, strategy="rolling", policy={"min_healthy_time": "0s"})
        host.send_command("deploy start", group="web.default", release=WEB_2, by="ann")
        host.until(
            "the rollout finishes",
            lambda: (
                host.service_status("web")["release"] == WEB_2
                and not host.send_command("deploy status", group="web.default")["open"]
            ),
        )
    install_package(root, "t/web/1.2/20260103000000")
    for path in (
        root.sup / "running" / "web.toml",
        root.sup / "running" / "web.previous",
        host.settings.journal,
    ):
        path.write_text("")
    with simulated(root, in_ring=True) as host:
        assert host.until_listed("web", "ready")["release"] == WEB_2
