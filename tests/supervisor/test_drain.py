"""Tests for draining a service before it receives the stop signal.

The supervisor runs the `lb-out` (load balancer deregistration) and `pre-stop` hooks, and then polls
the `drained` hook until it succeeds. The sample service records its start as "start first" and
SIGTERM as "term". A status explains the state in `because` and lists past decisions in `why`.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from tests.support.ring.real_ring import APP, local_ring, wait_for_ring
from tests.support.supervisor.operator import Operator
from tests.support.supervisor.real_supervisor import SERVICE_TOML, install_package
from tests.support.supervisor.simulated_supervisor import simulated

WEB = "t/web/1.0/20260101000000"
DRAINED_HOOK = (
    "#!/bin/sh\ntest -e {{sh pkg.svc_data_path}}/empty && exit 0\necho 2 are connected\nexit 1\n"
)
HOOKS = {
    **{
        f"hooks/{name}": f"#!/bin/sh\necho {name} 0 >> {{{{sh pkg.svc_data_path}}}}/notes\n"
        for name in ("lb-in", "lb-out", "pre-stop", "post-stop")
    },
    "hooks/drained": DRAINED_HOOK,
}


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def let_hook_succeed(host: Operator, name: str = "web") -> None:
    """Create the marker file that makes the sample hooks succeed."""
    (host.root.service(name) / "data" / "empty").touch()


def wait_until_draining(host: Operator, name: str = "web") -> None:
    host.until(
        "the drained hook has run",
        lambda: "2 are connected" in host.service_status(name)["because"],
    )
    assert host.service_status(name)["state"] == "draining"


def test_stop_waits_for_hooks_and_open_connections(root: Root) -> None:
    """While the service drains, its status shows the output of the `drained` hook."""
    install_package(root, WEB, files=HOOKS)
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        host.until("the service is registered", lambda: "lb-in" in host.recorded_events("web"))
        host.send_command("stop", name="web", wait_s=0)
        wait_until_draining(host)
        assert host.recorded_events("web") == ["start first", "lb-in", "lb-out", "pre-stop"]
        assert host.service_status("web")["pid"] == pid
        host.send_command("stop", name="web", wait_s=0)
        assert host.service_status("web")["state"] == "draining", "a second stop changes nothing"
        let_hook_succeed(host)
        host.until_state("web", "down")
        assert host.recorded_events("web") == [
            "start first",
            "lb-in",
            "lb-out",
            "pre-stop",
            "term",
            "post-stop",
        ]
        reasons = [line["because"] for line in host.service_status("web")["why"]]
        assert (
            "stopped by stead svc stop; waiting before the stop signal: "
            "load balancer, pre-stop hook, drained hook" in reasons
        )


def test_drain_times_out(root: Root) -> None:
    install_package(
        root,
        WEB,
        files={
            "hooks/drained": DRAINED_HOOK,
            "service.toml": SERVICE_TOML + "[drain]\ntimeout_s = 0.2\n",
        },
    )
    with simulated(root) as host:
        host.load("t/web")
        assert host.send_command("stop", name="web")["state"] == "down"
        assert host.recorded_events("web") == ["start first", "term"]
        assert any(
            "drain timed out after 0.2 s, sending the stop signal; unfinished steps: drained hook"
            in line["because"]
            for line in host.service_status("web")["why"]
        )


def test_process_killed_while_draining_is_down_without_failure(root: Root) -> None:
    install_package(root, WEB, files=HOOKS)
    with simulated(root) as host:
        host.load("t/web")
        host.send_command("stop", name="web", wait_s=0)
        wait_until_draining(host)
        host.exit("web", signal=9)
        row = host.until_state("web", "down")
        assert "was killed by SIGKILL" in row["because"]
        assert row["failures"] == 0
        assert "term" not in host.recorded_events("web")


def test_new_supervisor_resumes_drain(
    root: Root,
) -> None:
    """The drain starts over with the same process, which receives only one SIGTERM."""
    install_package(root, WEB, files=HOOKS)
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        host.send_command("stop", name="web", wait_s=0)
        wait_until_draining(host)
        host.kill_supervisor()
        wait_until_draining(host)
        assert host.service_status("web")["pid"] == pid
        let_hook_succeed(host)
        host.until_state("web", "down")
        assert [
            note for note in host.recorded_events("web") if note in ("start first", "term")
        ] == [
            "start first",
            "term",
        ]


def test_new_supervisor_abandons_drain_if_service_was_started_again(
    root: Root,
) -> None:
    """The service should be up and still runs, so it receives traffic again."""
    install_package(root, WEB, files=HOOKS)
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        host.send_command("stop", name="web", wait_s=0)
        wait_until_draining(host)
        host.send_command("start", name="web", wait_s=0)
        record = host.settings.records_dir / "web.toml"
        assert "\nserving = false" in f"\n{record.read_text()}"
        host.kill_supervisor()
        host.until_state("web", "ready")
        host.until(
            "the service serves again", lambda: "\nserving = true" in f"\n{record.read_text()}"
        )
        assert host.service_status("web")["pid"] == pid
        let_hook_succeed(host)  # Allow the service to stop during teardown.


def test_failed_load_balancer_registration_is_reported_and_retried(root: Root) -> None:
    failing_hook = (
        "#!/bin/sh\ntest -e {{sh pkg.svc_data_path}}/empty && exit 0\necho no such target\nexit 1\n"
    )
    install_package(root, WEB, files={"hooks/lb-in": failing_hook})
    with simulated(root) as host:
        host.load("t/web")
        problem = "the lb-in hook exited with code 1: no such target"
        host.until(
            "the failure is reported", lambda: host.service_status("web")["degraded"] == problem
        )
        assert host.service_status("web")["state"] == "ready", "direct clients must still be served"
        let_hook_succeed(host)
        host.until(
            "the registration succeeds", lambda: host.service_status("web")["degraded"] is None
        )


@pytest.mark.slow
def test_clients_drop_service_before_it_is_signalled(tmp_path: Path) -> None:
    """A client on another host removes the service from its configuration while it still runs."""
    with local_ring(tmp_path) as hosts:
        a, b = hosts.start("a"), hosts.start("b")
        exports = {
            "EXPORTS": "port=port\n",
            "default.toml": 'port = 7000\npython = "python3"\n',
            "hooks/drained": DRAINED_HOOK,
        }
        run_files = {
            "hooks/run": "#!/bin/sh\nexec sleep 1000\n",
            "config/service.json": "",
            "service.toml": "",
        }
        install_package(hosts.root("a"), "t/db/1/20260101000000", files={**exports, **run_files})
        install_package(hosts.root("b"), "t/app/1/20260101000000", files=APP)
        wait_for_ring(a, b)
        pid = a.load("t/db")["pid"]
        b.load("t/app", binds=["db:db.default"])
        rendered = hosts.root("b").service("app") / "config" / "app.conf"
        assert rendered.read_text().count("db=") == 1
        a.send_command("stop", name="db", wait_s=0)
        b.until("the client has dropped db", lambda: rendered.read_text().count("db=") == 0)
        row = a.service_status("db")
        assert (row["state"], row["pid"]) == ("draining", pid)
        assert "0.5 s for other hosts to be notified" in str(row["why"])
        let_hook_succeed(a, "db")
        a.until_state("db", "down")
