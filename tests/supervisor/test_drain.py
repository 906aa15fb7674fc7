"""Services that drain before they stop. What is waited for is an answer, never a time."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from tests.support.ring.real_ring import APP, rack, until_together
from tests.support.supervisor.operator import Operator
from tests.support.supervisor.real_supervisor import SERVICE_TOML, lay_package
from tests.support.supervisor.simulated_supervisor import simulated

WEB = "t/web/1.0/20260101000000"
ASKED = (
    "#!/bin/sh\ntest -e {{sh pkg.svc_data_path}}/empty && exit 0\necho 2 are connected\nexit 1\n"
)
HOOKS = {
    **{
        f"hooks/{name}": f"#!/bin/sh\necho {name} 0 >> {{{{sh pkg.svc_data_path}}}}/notes\n"
        for name in ("lb-in", "lb-out", "pre-stop", "post-stop")
    },
    "hooks/drained": ASKED,
}


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def empty(host: Operator, name: str = "web") -> None:
    """Nobody is connected any more."""
    (host.root.service(name) / "data" / "empty").touch()


def until_asked(host: Operator, name: str = "web") -> None:
    host.until("it is asked", lambda: "2 are connected" in host.row(name)["because"])
    assert host.row(name)["state"] == "draining"


def test_a_stop_waits_for_balancer_hook_and_those_who_are_connected(root: Root) -> None:
    """The signal comes when nobody is left, and status says meanwhile who is."""
    lay_package(root, WEB, files=HOOKS)
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        host.until("it is behind its balancer", lambda: "lb-in" in host.notes("web"))
        host.ask("stop", name="web", wait_s=0)
        until_asked(host)
        assert host.notes("web") == ["start first", "lb-in", "lb-out", "pre-stop"]
        assert host.row("web")["pid"] == pid
        host.ask("stop", name="web", wait_s=0)
        assert host.row("web")["state"] == "draining", "a second stop changes nothing"
        empty(host)
        host.until_state("web", "down")
        assert host.notes("web") == [
            "start first",
            "lb-in",
            "lb-out",
            "pre-stop",
            "term",
            "post-stop",
        ]
        told = [line["because"] for line in host.row("web")["why"]]
        assert (
            "stopped by stead svc stop; waiting before the stop signal: "
            "load balancer, pre-stop hook, drained hook" in told
        )


def test_a_drain_that_does_not_end_is_ended_by_its_timeout(root: Root) -> None:
    lay_package(
        root,
        WEB,
        files={"hooks/drained": ASKED, "service.toml": SERVICE_TOML + "[drain]\ntimeout_s = 0.2\n"},
    )
    with simulated(root) as host:
        host.load("t/web")
        assert host.ask("stop", name="web")["state"] == "down"
        assert host.notes("web") == ["start first", "term"]
        assert any(
            "drain timed out after 0.2 s, sending the stop signal; unfinished steps: drained hook"
            in line["because"]
            for line in host.row("web")["why"]
        )


def test_a_process_that_is_killed_while_it_drains_is_down(root: Root) -> None:
    lay_package(root, WEB, files=HOOKS)
    with simulated(root) as host:
        host.load("t/web")
        host.ask("stop", name="web", wait_s=0)
        until_asked(host)
        host.exit("web", signal=9)
        row = host.until_state("web", "down")
        assert "was killed by SIGKILL" in row["because"]
        assert (row["failures"], "term" in host.notes("web")) == (0, False)


def test_a_supervisor_that_is_killed_while_a_service_drains_leaves_it_to_the_next_one(
    root: Root,
) -> None:
    """Which begins the drain again: the same process, told once."""
    lay_package(root, WEB, files=HOOKS)
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        host.ask("stop", name="web", wait_s=0)
        until_asked(host)
        host.kill_supervisor()
        until_asked(host)
        assert host.row("web")["pid"] == pid
        empty(host)
        host.until_state("web", "down")
        assert [note for note in host.notes("web") if note in ("start first", "term")] == [
            "start first",
            "term",
        ]


def test_a_drain_that_nobody_wants_any_more_is_over_with_the_supervisor_that_began_it(
    root: Root,
) -> None:
    """The next one finds a service that is to be up and is: others are sent there again."""
    lay_package(root, WEB, files=HOOKS)
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        host.ask("stop", name="web", wait_s=0)
        until_asked(host)
        host.ask("start", name="web", wait_s=0)
        record = host.settings.records_dir / "web.toml"
        assert "\nserving = false" in f"\n{record.read_text()}"
        host.kill_supervisor()
        host.until_state("web", "ready")
        host.until("others are told", lambda: "\nserving = true" in f"\n{record.read_text()}")
        assert host.row("web")["pid"] == pid
        empty(host)  # for the end of this test


def test_a_balancer_that_does_not_take_it_is_told_again_and_status_says_why(root: Root) -> None:
    refuses = (
        "#!/bin/sh\ntest -e {{sh pkg.svc_data_path}}/empty && exit 0\necho no such target\nexit 1\n"
    )
    lay_package(root, WEB, files={"hooks/lb-in": refuses})
    with simulated(root) as host:
        host.load("t/web")
        trouble = "the lb-in hook exited with code 1: no such target"
        host.until("it says so", lambda: host.row("web")["degraded"] == trouble)
        assert host.row("web")["state"] == "ready", "it serves those who find it"
        empty(host)
        host.until("it is in", lambda: host.row("web")["degraded"] is None)


@pytest.mark.slow
def test_others_leave_a_service_before_it_is_told_to_end(tmp_path: Path) -> None:
    """The consumer on another host has rendered without it while it still answers; alone in its
    ring nobody is waited for.
    """
    with rack(tmp_path) as hosts:
        a, b = hosts.start("a"), hosts.start("b")
        exports = {
            "EXPORTS": "port=port\n",
            "default.toml": 'port = 7000\npython = "python3"\n',
            "hooks/drained": ASKED,
        }
        run = {
            "hooks/run": "#!/bin/sh\nexec sleep 1000\n",
            "config/service.json": "",
            "service.toml": "",
        }
        lay_package(hosts.root("a"), "t/db/1/20260101000000", files={**exports, **run})
        lay_package(hosts.root("b"), "t/app/1/20260101000000", files=APP)
        until_together(a, b)
        pid = a.load("t/db")["pid"]
        b.load("t/app", binds=["db:db.default"])
        rendered = hosts.root("b").service("app") / "config" / "app.conf"
        assert rendered.read_text().count("db=") == 1
        a.ask("stop", name="db", wait_s=0)
        b.until("nobody is sent there", lambda: rendered.read_text().count("db=") == 0)
        row = a.row("db")
        assert (row["state"], row["pid"]) == ("draining", pid)
        assert "0.5 s for other hosts to be notified" in str(row["why"])
        empty(a, "db")
        a.until_state("db", "down")
