"""What the next supervisor makes of the processes, specs and records that it finds. In virtual
time.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.ident import Ident
from hart.root import Root
from tests.support.supervisor.real_supervisor import RECONFIGURE, lay_package
from tests.support.supervisor.simulated_supervisor import simulated

WEB, WEB_2 = "t/web/1.0/20260101000000", "t/web/1.1/20260102000000"


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def test_the_next_supervisor_finds_the_process_and_what_has_ended_meanwhile(root: Root) -> None:
    """Nothing is started twice, and what ended without a supervisor is started again."""
    lay_package(root, WEB)
    lay_package(root, "t/db/1.0/20260101000000")
    with simulated(root) as host:
        host.load("t/web")
        host.load("t/db")
        before, db = host.row("web"), host.row("db")["pid"]
        host.wait(60)
        with host.without_supervisor():
            host.exit("db", code=1)
        after = host.until_state("web", "ready")
        assert (after["pid"], after["since"]) == (before["pid"], before["since"]), (
            "it is ready since it became ready"
        )
        host.until_again("db", db)
        assert (len(host.started("web")), len(host.started("db"))) == (1, 2)


def test_a_process_whose_package_cannot_be_read_is_left_alone(root: Root) -> None:
    """It is taken over when the package is back."""
    lay_package(root, WEB)
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        package = root.package(Ident.parse(WEB))
        package.rename(package.with_name("hidden"))
        host.kill_supervisor()
        host.until(
            "it says so", lambda: "is left running unsupervised" in host.row("web")["because"]
        )
        assert host.holder.is_alive(pid)
        package.with_name("hidden").rename(package)
        assert host.until_listed("web", "ready")["pid"] == pid


def test_what_changed_while_the_supervisor_was_dead_is_done(root: Root) -> None:
    """A service that died meanwhile is started, and configuration that changed meanwhile is
    applied.
    """
    lay_package(root, WEB, files={"hooks/reconfigure": RECONFIGURE})
    lay_package(root, "t/api/1.0/20260101000000")
    with simulated(root) as host:
        web, api = host.load("t/web")["pid"], host.load("t/api")["pid"]
        with host.without_supervisor():
            host.exit("api", signal=9)
            user = root.user_config("web")
            user.parent.mkdir(parents=True)
            user.write_text('word = "meanwhile"\n')
        host.until_again("api", api)
        host.until(
            "web has the configuration",
            lambda: host.notes("web") == ["start first", "hup meanwhile"],
        )
        assert host.row("web")["pid"] == web


def test_a_spec_that_is_broken_while_the_supervisor_dies_changes_nothing(root: Root) -> None:
    """What was wanted before is still wanted: of a process that runs, of one that died meanwhile,
    and of one that was down.
    """
    for name in ("web", "api", "db"):
        lay_package(root, f"t/{name}/1.0/20260101000000")
    with simulated(root) as host:
        web, api = host.load("t/web", group="blue")["pid"], host.load("t/api")["pid"]
        host.load("t/db")
        host.ask("stop", name="db")
        with host.without_supervisor():
            for name in ("web", "api", "db"):
                (root.sup / "specs" / f"{name}.spec").write_text('ident = "t/')
            host.exit("api", signal=9)
        host.until_again("api", api)
        assert (host.until_state("web", "ready")["pid"], host.row("web")["group"]) == (
            web,
            "web.blue",
        )
        assert "its spec file is ignored" in host.row("web")["because"]
        assert host.row("db")["state"] == "down"
        (root.sup / "specs" / "web.spec").write_text(
            'ident = "t/web"\ngroup = "blue"\nchannel = "dev"\n'
        )
        host.until("it is mended", lambda: host.row("web")["channel"] == "dev")
        assert host.row("web")["pid"] == web


@pytest.mark.parametrize("command", ["stop", "unload"])
def test_what_cannot_be_taken_over_can_still_be_stopped(root: Root, command: str) -> None:
    """`down` is only said of a process that is gone."""
    lay_package(root, WEB)
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        lay_package(root, WEB_2)  # else the only release would be known to be the one that runs
        for path in (
            root.sup / "running" / "web.toml",
            root.sup / "running" / "web.previous",
            host.settings.journal,
        ):
            path.write_text("broken")
        host.kill_supervisor()
        host.until(
            "it says so", lambda: "is left running unsupervised" in host.row("web")["because"]
        )
        assert (host.row("web")["pid"], host.holder.is_alive(pid)) == (pid, True)
        assert (
            f"stead svc load {WEB.rpartition('/1.0')[0]}/VERSION --force"
            in host.row("web")["because"]
        )
        assert host.ask(command, name="web")["state"] == "down"
        assert not host.holder.is_alive(pid)
        assert host.notes("web") == ["start first", "term"]
        assert host.load(WEB, force=True)["state"] == "ready"
