"""Tests for automatically rolling back a configuration that breaks its service.

The rollback is stored as a new version, and the command that applied the change reports it. An
error's `next` is the suggested next step. The sample service records each start and SIGHUP with its
`word` setting (default "first"), and exits with code 7 if `crash` is set.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ServiceError
from tests.support.errors import raises_error
from tests.support.supervisor.real_supervisor import RECONFIGURE, RUN, install_package
from tests.support.supervisor.simulated_supervisor import simulated

IDENT, GROUP = "t/web/1.0/20260101000000", "web.default"


def test_failed_start_restores_last_working_configuration(
    tmp_path: Path,
) -> None:
    root = Root(tmp_path / "root")
    install_package(root, IDENT)
    with simulated(root) as host:
        host.load("t/web")
        host.apply(GROUP, 1, 'word = "good"', wait_s=20)
        assert (
            host.recorded_events("web")[-1],
            host.service_status("web")["restarts_after_failures"],
        ) == (
            "start good",
            0,
        ), "a configuration restart must not count as a failure"
        # The rollbacks take the version numbers 3 and 5.
        for version in (2, 4):
            with pytest.raises(
                ServiceError, match=rf"code 7.*rolled back as version {version + 1}"
            ) as caught:
                host.apply(GROUP, version, "crash = true", wait_s=20)
            assert caught.value.exit_code == 11  # The service failed.
            assert "config revert" not in (caught.value.next or "")
            current = host.send_command("config show", target="web")
            assert (current["version"], current["config"].get("crash")) != (version, True), (
                "the rollback must be visible before the restart"
            )
            host.until("the service is ready again", lambda: host.service_status("web")["ready"])
        assert host.recorded_events("web")[-1] == "start good"
        with raises_error("config_rolled_back", version=6):
            host.apply(GROUP, 6, 'word = "other"\ncrash = true', wait_s=20)
        host.until("the service is ready again", lambda: host.service_status("web")["ready"])
        assert host.recorded_events("web")[-1] == "start good"


def test_service_that_never_worked_is_not_rolled_back(tmp_path: Path) -> None:
    """There is no working version to restore. As with `svc load`, the error quotes the output."""
    root = Root(tmp_path / "root")
    install_package(
        root, IDENT, files={"hooks/run": "#!/bin/sh\necho begun\necho 'TOKEN is not set'\nexit 1\n"}
    )
    with simulated(root) as host:
        with pytest.raises(ServiceError, match="TOKEN is not set"):
            host.load("t/web", wait_s=20)
        with pytest.raises(
            ServiceError, match=r"exited with code 1.*TOKEN is not set.*not rolled back"
        ):
            host.apply(GROUP, 1, 'word = "good"', wait_s=20)


def test_kill_after_config_change_suggests_checking_logs(
    tmp_path: Path,
) -> None:
    """A user or the kernel may have killed the process, so the configuration could be valid."""
    root = Root(tmp_path / "root")
    install_package(
        root,
        IDENT,
        files={"hooks/run": RUN.replace("exec", "{{#if cfg.crash}}kill -KILL $$\n{{/if}}exec", 1)},
    )
    with simulated(root) as host:
        host.load("t/web")
        with pytest.raises(ServiceError, match=r"SIGKILL.*rolled back as version 2") as caught:
            host.apply(GROUP, 1, "crash = true", wait_s=20)
        assert caught.value.next == "stead svc logs web --failed"


def test_first_configuration_is_rolled_back_to_defaults(tmp_path: Path) -> None:
    root = Root(tmp_path / "root")
    install_package(root, IDENT)
    with simulated(root) as host:
        host.load("t/web")
        with pytest.raises(ServiceError, match="rolled back as version 2"):
            host.apply(GROUP, 1, "crash = true", wait_s=20)
        host.until("the service is ready again", lambda: host.service_status("web")["ready"])
        assert host.recorded_events("web")[-1] == "start first"


def test_failing_reconfigure_hook_triggers_rollback(tmp_path: Path) -> None:
    root = Root(tmp_path / "root")
    hook = RECONFIGURE + "{{#if cfg.stubborn}}exit 3{{/if}}\n"
    install_package(root, IDENT, files={"hooks/reconfigure": hook})
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        host.apply(GROUP, 1, 'word = "good"', wait_s=20)
        with pytest.raises(ServiceError, match=r"reconfigure hook.*rolled back as version 3"):
            host.apply(GROUP, 2, 'word = "bad"\nstubborn = true', wait_s=20)
        host.until(
            "the good version is reloaded", lambda: host.recorded_events("web")[-1] == "hup good"
        )
        assert host.service_status("web")["pid"] == pid


def test_rollback_works_after_switching_away_from_rolling_strategy(tmp_path: Path) -> None:
    """The last good version came from a rollout, and a rollout reverts only its own versions."""
    root = Root(tmp_path / "root")
    install_package(root, IDENT)
    with simulated(root, in_ring=True) as host:
        host.load("t/web", strategy="rolling")
        host.apply(GROUP, 1, 'word = "good"', wait_s=30)
        host.until(
            "the rollout finishes",
            lambda: (
                host.recorded_events("web")[-1] == "start good"
                and host.service_status("web")["ready"]
            ),
        )
        host.load("t/web", force=True, strategy="none")
        with pytest.raises(ServiceError, match="rolled back as version 3"):
            host.apply(GROUP, 2, "crash = true", wait_s=20)
        host.until("the service is ready again", lambda: host.service_status("web")["ready"])
        assert host.recorded_events("web")[-1] == "start good"
