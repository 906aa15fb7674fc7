"""Services whose files cannot be read: files as a downgrade, a loss of power or a bad disk leaves
them.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import FormatError
from tests.support.supervisor.real_supervisor import lay_package
from tests.support.supervisor.simulated_supervisor import Simulated, simulated

WEB, WEB_2 = "t/web/1.0/20260101000000", "t/web/1.1/20260102000000"


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def replaced(host: Simulated, name: str, old: str, new: str) -> None:
    """Another text in both places where a spec is kept, while no supervisor runs."""
    for path in (
        host.root.sup / "specs" / f"{name}.spec",
        host.root.sup / "running" / f"{name}.toml",
    ):
        text = path.read_text()
        for before, after in ((old, new), (old.replace('"', '\\"'), new.replace('"', '\\"'))):
            text = text.replace(before, after)
        assert new in text or new.replace('"', '\\"') in text
        path.write_text(text)


def test_after_a_downgrade_every_service_is_as_it_was(root: Root) -> None:
    """A word of a later version costs that word: what was stopped stays stopped, what runs keeps
    its process and its group.
    """
    lay_package(root, WEB)
    lay_package(root, "t/db/1.0/20260101000000")
    with simulated(root) as host:
        pid = host.load("t/web", group="prod", limits=["pids=99"])["pid"]
        host.load("t/db")
        host.ask("stop", name="db")
        with host.without_supervisor():
            for name in ("web", "db"):
                replaced(host, name, 'update_strategy = "none"', 'update_strategy = "blue-green"')
        web = host.until_state("web", "ready")
        assert (web["pid"], web["group"], host.row("db")["state"]) == (pid, "web.prod", "down")
        assert "does not support update_strategy = 'blue-green'" in web["because"]
        assert "blue-green" in str(host.ask("sup status")["complaints"])
        host.exit("web", signal=9)
        host.until(
            "it is started again",
            lambda: host.row("web")["pid"] not in (pid, None) and host.row("web")["ready"],
        )
        assert host.row("web")["group"] == "web.prod"
        assert host.ask("stop", name="web")["state"] == "down"
        assert host.ask("start", name="web")["state"] == "ready"
        assert 'update_strategy = "blue-green"' in (root.sup / "specs" / "web.spec").read_text()
        host.load("t/web", force=True, strategy="at-once")
        assert 'update_strategy = "at-once"' in (root.sup / "specs" / "web.spec").read_text()
        assert "blue-green" not in host.row("web")["because"]
        assert host.notes("db") == ["start first", "term"]


def test_nothing_is_started_with_a_spec_that_cannot_be_read(root: Root) -> None:
    """What runs stays as it is and can be stopped; when the file is mended all goes on."""
    for name in ("web", "api", "db"):
        lay_package(root, f"t/{name}/1.0/20260101000000")
    with simulated(root) as host:
        pids = {name: host.load(f"t/{name}", group="prod")["pid"] for name in ("web", "api")}
        host.load("t/db", group="prod")
        host.ask("stop", name="db")
        with host.without_supervisor():
            specs = {
                name: (root.sup / "specs" / f"{name}.spec").read_text()
                for name in ("web", "api", "db")
            }
            for name in specs:
                replaced(host, name, 'group = "prod"', 'group = ["prod", "blue"]')
            records = {name: (root.sup / "running" / f"{name}.toml").read_text() for name in specs}
        for name in ("web", "api"):
            host.until(
                f"{name} is found",
                lambda name=name: "is left running unsupervised" in host.row(name)["because"],
            )  # type: ignore[misc]
            assert host.row(name)["pid"] == pids[name]
            assert "cannot read group = ['prod', 'blue']" in host.row(name)["because"]
        assert host.row("db")["state"] == "down"
        assert host.ask("stop", name="web")["state"] == "down"
        assert not host.holder.is_alive(pids["web"])
        host.exit("api", signal=9)
        host.until(
            "it is not started again",
            lambda: "cannot start the service" in host.row("api")["because"],
        )
        with pytest.raises(FormatError, match="cannot read group"):
            host.ask("start", name="api")
        assert {
            name: (root.sup / "running" / f"{name}.toml").read_text() for name in ("api", "db")
        }.keys() <= records.keys()
        assert host.notes("db") == ["start first", "term"]
        for name, text in specs.items():
            (root.sup / "specs" / f"{name}.spec").write_text(text)
        host.until_state("api", "ready")
        assert host.row("api")["group"] == "api.prod"
        assert host.row("db")["state"] == "down"


def test_both_copies_of_a_spec_torn(root: Root) -> None:
    """No spec is invented: nothing is started or overwritten, what runs is left alone, and `unload`
    stops it.
    """
    for name in ("web", "db"):
        lay_package(root, f"t/{name}/1.0/20260101000000")
    with simulated(root) as host:
        pid = host.load("t/web", group="prod")["pid"]
        host.load("t/db")
        host.ask("stop", name="db")
        with host.without_supervisor():
            for name in ("web", "db"):
                replaced(host, name, 'ident = "t/', 'ident = "')
            records = {
                name: (root.sup / "running" / f"{name}.toml").read_text() for name in ("web", "db")
            }
        host.until(
            "it is found", lambda: "the spec file cannot be read" in host.row("web")["because"]
        )
        assert (host.row("web")["pid"], host.row("db")["state"], host.row("db")["pid"]) == (
            pid,
            "down",
            None,
        )
        assert {
            name: (root.sup / "running" / f"{name}.toml").read_text() for name in records
        } == records
        assert host.ask("unload", name="web")["state"] == "down"
        assert not host.holder.is_alive(pid)
        assert host.notes("db") == ["start first", "term"]


@pytest.mark.slow
def test_a_job_in_a_time_zone_that_the_host_has_lost_waits_and_says_so(root: Root) -> None:
    """It is not run as a service, keeps its schedule, and the others are not concerned."""
    lay_package(root, WEB)
    with simulated(root) as host:
        host.load("t/web", cron="0 3 1 1 *", time_zone="Europe/Berlin")
        with host.without_supervisor():
            replaced(host, "web", "Europe/Berlin", "Europe/Atlantis")
        host.until(
            "it says so",
            lambda: (
                "time zone 'Europe/Atlantis' is not in this host's time zone database"
                in host.row("web")["because"]
            ),
        )
        row = host.row("web")
        assert (row["schedule"], row["desired"], row["pid"]) == (
            "cron 0 3 1 1 * (Europe/Atlantis)",
            "up",
            None,
        )
        assert host.notes("web") == []
        host.load("t/web", force=True, time_zone="Europe/Berlin")
        host.until_state("web", "scheduled")


def test_a_record_that_a_loss_of_power_has_emptied_brings_no_other_release(root: Root) -> None:
    """The newest installed one may be in quarantine; what ran before does."""
    lay_package(root, WEB)
    with simulated(root) as host:
        host.load("t/web")
    lay_package(root, WEB_2)
    (root.sup / "running" / "web.toml").write_text("")
    with simulated(root) as host:
        assert host.until_listed("web", "ready")["release"] == WEB
        assert "using the previous version of the record" in host.log()


def test_a_record_without_a_copy_is_told_by_the_journal_or_by_a_person(root: Root) -> None:
    """No release is started by guess."""
    lay_package(root, WEB)
    with simulated(root) as host:
        host.load("t/web")
    lay_package(root, WEB_2)
    record = root.sup / "running" / "web.toml"
    record.with_suffix(".previous").unlink()
    record.write_bytes(bytes(400))
    with simulated(root) as host:
        assert host.until_listed("web", "ready")["release"] == WEB
        assert f"assuming that the service ran {WEB}" in host.log()
    for path in (record, record.with_suffix(".previous"), host.settings.journal):
        path.write_text("")
    for _ in range(2):  # it is not forgotten that something was lost
        with simulated(root) as host:
            host.until(
                "it says so",
                lambda: "the release that the service ran is unknown" in host.row("web")["because"],
            )
            assert (host.row("web")["state"], host.row("web")["release"]) == ("down", None)
    with simulated(root) as host:
        assert host.load("t/web/1.0", force=True)["release"] == WEB


def test_a_record_that_the_disk_does_not_give_concerns_one_service(root: Root) -> None:
    """As a bad block does: the supervisor starts, and so do the others."""
    lay_package(root, WEB)
    lay_package(root, "t/db/1.0/20260101000000")
    with simulated(root) as host:
        host.load("t/web")
        host.load("t/db")
        host.load("t/web", name="tick", every="1h")
    for path in (root.sup / "running" / "web.toml", root.sup / "jobs" / "tick.toml"):
        path.unlink(missing_ok=True)
        path.symlink_to(path.name)  # reading it fails, whoever asks
    with simulated(root) as host:
        assert host.until_listed("db", "ready")
        assert host.until_listed("web", "ready")["release"] == WEB
        host.until_state("tick", "scheduled")


def test_a_person_says_which_release_runs_where_nothing_else_does(root: Root) -> None:
    """The process is taken over as it is."""
    lay_package(root, WEB)
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        lay_package(root, WEB_2)
        for path in (
            root.sup / "running" / "web.toml",
            root.sup / "running" / "web.previous",
            host.settings.journal,
        ):
            path.write_text("")
        host.kill_supervisor()
        host.until(
            "it says so", lambda: "is left running unsupervised" in host.row("web")["because"]
        )
        host.load("t/web/1.0", force=True, wait_s=0)
        assert (host.until_state("web", "ready")["pid"], host.row("web")["release"]) == (pid, WEB)


def test_a_member_without_its_record_takes_the_release_of_its_group(root: Root) -> None:
    """The group's last rollout says which one is good; the newest that is installed was only
    prepared.
    """
    for ident in (WEB, WEB_2):
        lay_package(root, ident)
    with simulated(root, in_ring=True) as host:
        host.load(WEB, wait_s=20)
        host.load("t/web", force=True, strategy="rolling", policy={"min_healthy_time": "0s"})
        host.ask("deploy start", group="web.default", release=WEB_2, by="ann")
        host.until(
            "it is rolled out",
            lambda: (
                host.row("web")["release"] == WEB_2
                and not host.ask("deploy status", group="web.default")["open"]
            ),
        )
    lay_package(root, "t/web/1.2/20260103000000")
    for path in (
        root.sup / "running" / "web.toml",
        root.sup / "running" / "web.previous",
        host.settings.journal,
    ):
        path.write_text("")
    with simulated(root, in_ring=True) as host:
        assert host.until_listed("web", "ready")["release"] == WEB_2
