"""Tests for restarting a service after its process or init hook fails, in virtual time.

A status lists the supervisor's decisions in `why`, each with its reason in `because`. An error's
`next` is the suggested next step. With `crash = true`, the sample service exits with code 7.
"""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ConflictError, ServiceError
from supervisor.model.lifecycle.restart_backoff import RestartBackoff
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_programs import fails
from tests.support.supervisor.simulated_supervisor import simulated

WEB, WEB_2 = "t/web/1.0/20260101000000", "t/web/1.1/20260102000000"


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def test_backoff_doubles_up_to_maximum(root: Root) -> None:
    """Jitter picks 50 to 100 percent of the nominal delay, so that hosts do not restart
    together.
    """
    install_package(root, WEB)
    with simulated(root, backoff=RestartBackoff(min_s=10, max_s=80)) as host:
        host.stub_hook("web", "run", fails(1))
        host.load("t/web", wait_s=0)
        host.until("the service has started seven times", lambda: len(host.start_times("web")) == 7)
        delays = [later - before for before, later in pairwise(host.start_times("web"))]
        for nominal, delay in zip((10, 20, 40, 80, 80, 80), delays, strict=True):
            assert nominal / 2 <= delay <= nominal + 0.1


def test_crashed_service_restarts_on_same_release(root: Root) -> None:
    """A newer installed release is used only after an explicit load."""
    install_package(root, WEB)
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        install_package(root, WEB_2)
        host.exit("web", signal=9)
        row = host.until_restarted("web", pid)
        assert (row["release"], row["restarts"], row["failures"]) == (WEB, 1, 1)
        assert any(
            "was killed by SIGKILL" in line["because"] and line["state"] == "backoff"
            for line in row["why"]
        )
        with pytest.raises(
            ConflictError, match=f"is already loaded as {WEB}; {WEB_2} is also installed"
        ) as caught:
            host.load("t/web")
        assert (
            caught.value.next
            == "to start the newer release: stead svc load t/web --force --wait 60"
        )
        assert host.load("t/web", force=True, drain_s=1)["release"] == WEB, (
            "changing options must not change the release"
        )
        # An option that this supervisor does not know also counts as a change of options.
        from_newer_client = host.send_command(
            "load", ident="t/web", force=True, options={"unknown": 1}, has_options=True, wait_s=30
        )
        assert from_newer_client["release"] == WEB
        assert host.load("t/web", force=True)["release"] == WEB_2, "an explicit load must update"
        row = host.service_status("web")
        assert (row["restarts"], row["restarts_after_failures"]) == (2, 1), (
            "an update must not count as a failure"
        )


def test_failing_init_hook_is_reported_and_retried(root: Root) -> None:
    fail_once = (
        "test -e {{pkg.svc_data_path}}/tried && exit 0\ntouch {{pkg.svc_data_path}}/tried\n"
        "echo no database yet >&2\nexit 3\n"
    )
    install_package(root, WEB, files={"hooks/init": f"#!/bin/sh\n{fail_once}"})
    with simulated(root) as host:
        row = host.load("t/web")
        assert any(
            "the init hook exited with code 3: no database yet" in line["because"]
            for line in row["why"]
        )
        assert row["hooks"]["init"] == "exited with code 0"
        assert len(host.start_times("web", "init")) == 2


def test_load_fails_with_reason_if_service_never_starts(root: Root) -> None:
    install_package(root, WEB)
    root.user_config("web").parent.mkdir(parents=True)
    root.user_config("web").write_text("crash = true\n")
    with simulated(root) as host:
        with pytest.raises(ServiceError, match="exited with code 7") as caught:
            host.load("t/web")
        assert caught.value.next == "stead svc logs web"
        assert (root.sup / "specs" / "web.spec").exists(), "a failure never deletes a spec"


def test_config_rollback_skips_backoff_delay(root: Root) -> None:
    """The error names the cause, and the previous version is tried immediately."""
    install_package(root, WEB)
    with simulated(root, backoff=RestartBackoff(min_s=1000, max_s=1000)) as host:
        host.load("t/web")
        with pytest.raises(
            ServiceError,
            match=(
                r"failed on .*: the process exited with code 7: hello from .*; "
                r"rolled back as version 2"
            ),
        ):
            host.apply("web.default", 1, "crash = true\n")
        host.until_state("web", "ready")
        assert host.start_times("web")[-1] < 60, "the restart must not wait for the 1000 s backoff"


def test_directory_in_place_of_pid_file_does_not_crash_supervisor(root: Root) -> None:
    """A service that runs as the supervisor's user can modify its own service directory."""
    install_package(root, WEB)
    with simulated(root) as host:
        host.load("t/web")
        (root.service("web") / "PID").unlink()
        (root.service("web") / "PID").mkdir()
        host.exit("web", signal=9)
        host.until("the service has restarted", lambda: host.service_status("web")["restarts"] > 0)
        (root.service("web") / "PID").rmdir()
