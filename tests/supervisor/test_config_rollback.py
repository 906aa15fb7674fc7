"""A configuration that breaks its service is rolled back, whatever the update strategy, and the
command that applied it says so.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ServiceError
from tests.support.supervisor.real_supervisor import RECONFIGURE, RUN, lay_package
from tests.support.supervisor.simulated_supervisor import simulated

IDENT, GROUP = "t/web/1.0/20260101000000", "web.default"


def test_a_service_that_does_not_start_gets_its_last_working_configuration_back(
    tmp_path: Path,
) -> None:
    root = Root(tmp_path / "root")
    lay_package(root, IDENT)
    with simulated(root) as host:
        host.load("t/web")
        host.apply(GROUP, 1, 'word = "good"', wait_s=20)
        assert (host.notes("web")[-1], host.row("web")["restarts_after_failures"]) == (
            "start good",
            0,
        ), "a change of configuration is no failure"
        for version in (2, 4):
            with pytest.raises(
                ServiceError, match=rf"code 7.*rolled back as version {version + 1}"
            ) as caught:
                host.apply(GROUP, version, "crash = true", wait_s=20)
            assert caught.value.exit_code == 11
            assert "config revert" not in (caught.value.next or "")
            seen = host.ask("config show", target="web")
            assert (seen["version"], seen["config"].get("crash")) != (version, True), (
                "at once, not when it has started again"
            )
            host.until("it works again", lambda: host.row("web")["ready"])
        assert host.notes("web")[-1] == "start good"
        with pytest.raises(ServiceError, match="rolled back"):
            host.apply(GROUP, 6, 'word = "other"\ncrash = true', wait_s=20)
        host.until("it works again", lambda: host.row("web")["ready"])
        assert host.notes("web")[-1] == "start good"


def test_a_service_that_has_never_worked_says_why_it_does_not_work_now(tmp_path: Path) -> None:
    """There is nothing to go back to. The error has the last words of the program, as that of `svc
    load` has.
    """
    root = Root(tmp_path / "root")
    lay_package(
        root, IDENT, files={"hooks/run": "#!/bin/sh\necho begun\necho 'TOKEN is not set'\nexit 1\n"}
    )
    with simulated(root) as host:
        with pytest.raises(ServiceError, match="TOKEN is not set"):
            host.load("t/web", wait_s=20)
        with pytest.raises(
            ServiceError, match=r"exited with code 1.*TOKEN is not set.*not rolled back"
        ):
            host.apply(GROUP, 1, 'word = "good"', wait_s=20)


def test_a_service_that_is_killed_while_its_configuration_is_on_trial_is_told_as_such(
    tmp_path: Path,
) -> None:
    """The document may be valid, and a person or the kernel may have killed the process: a better
    document is no advice.
    """
    root = Root(tmp_path / "root")
    lay_package(
        root,
        IDENT,
        files={"hooks/run": RUN.replace("exec", "{{#if cfg.crash}}kill -KILL $$\n{{/if}}exec", 1)},
    )
    with simulated(root) as host:
        host.load("t/web")
        with pytest.raises(ServiceError, match=r"SIGKILL.*rolled back as version 2") as caught:
            host.apply(GROUP, 1, "crash = true", wait_s=20)
        assert caught.value.next == "stead svc logs web --failed"


def test_what_worked_without_any_configuration_goes_back_to_the_defaults(tmp_path: Path) -> None:
    root = Root(tmp_path / "root")
    lay_package(root, IDENT)
    with simulated(root) as host:
        host.load("t/web")
        with pytest.raises(ServiceError, match="rolled back as version 2"):
            host.apply(GROUP, 1, "crash = true", wait_s=20)
        host.until("it works again", lambda: host.row("web")["ready"])
        assert host.notes("web")[-1] == "start first"


def test_a_reconfigure_hook_that_fails_is_a_failure_of_the_configuration(tmp_path: Path) -> None:
    root = Root(tmp_path / "root")
    hook = RECONFIGURE + "{{#if cfg.stubborn}}exit 3{{/if}}\n"
    lay_package(root, IDENT, files={"hooks/reconfigure": hook})
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        host.apply(GROUP, 1, 'word = "good"', wait_s=20)
        with pytest.raises(ServiceError, match=r"reconfigure hook.*rolled back as version 3"):
            host.apply(GROUP, 2, 'word = "bad"\nstubborn = true', wait_s=20)
        host.until("the good one is back", lambda: host.notes("web")[-1] == "hup good")
        assert host.row("web")["pid"] == pid


def test_a_service_that_rolled_before_is_rolled_back_too(tmp_path: Path) -> None:
    """Its last version had come by a rollout, which undoes its own versions only."""
    root = Root(tmp_path / "root")
    lay_package(root, IDENT)
    with simulated(root, in_ring=True) as host:
        host.load("t/web", strategy="rolling")
        host.apply(GROUP, 1, 'word = "good"', wait_s=30)
        host.until(
            "it is rolled out",
            lambda: host.notes("web")[-1] == "start good" and host.row("web")["ready"],
        )
        host.load("t/web", force=True, strategy="none")
        with pytest.raises(ServiceError, match="rolled back as version 3"):
            host.apply(GROUP, 2, "crash = true", wait_s=20)
        host.until("it works again", lambda: host.row("web")["ready"])
        assert host.notes("web")[-1] == "start good"
