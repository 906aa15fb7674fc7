"""Tests for the `at-once` update strategy, which installs a channel's latest release immediately.

A channel is a named set of releases in a depot (package server). A release that fails is rolled
back and quarantined, which means that it is not retried automatically. The first test uses real
processes, and the others are simulated.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.ident import Ident
from hart.root import Root
from supervisor.model.storage.record import read_record
from tests.support.errors import raises_error
from tests.support.supervisor.real_depot import depot
from tests.support.supervisor.real_supervisor import RUN, SERVICE_TOML, run_supervisor
from tests.support.supervisor.simulated_depot import SimulatedDepot
from tests.support.supervisor.simulated_supervisor import simulated

V1, V2, V3 = "t/web/1.0/20260101000000", "t/web/1.1/20260102000000", "t/web/1.2/20260103000000"
FOLLOW_STABLE = {"strategy": "at-once", "channel": "stable"}
NEVER_READY = SERVICE_TOML.replace("deadline_s = 60", "deadline_s = 1").replace(
    "exec = '", "exec = 'false && "
)


@pytest.fixture
def store() -> SimulatedDepot:
    return SimulatedDepot()


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


@pytest.mark.slow
def test_latest_release_is_installed_once_its_key_is_trusted(tmp_path: Path) -> None:
    with (
        depot(tmp_path / "depot") as store,
        run_supervisor(Root(tmp_path / "root"), "--update-period=1", f"--url={store.url}") as host,
    ):
        store.publish(V1)
        with raises_error("key_not_fetched") as caught:
            host.load("t/web")
        # An error's `next` is the suggested next step.
        assert "stead origin key download t" in caught.value.next
        store.install_key_in(host.root)
        assert host.load("t/web", **FOLLOW_STABLE)["release"] == V1
        store.publish(V2)
        host.until(
            "the service is updated",
            lambda: (
                (host.service_status("web")["release"], host.service_status("web")["state"])
                == (V2, "ready")
            ),
        )
        host.until(
            "the health-check period ends", lambda: host.service_status("web")["on_trial"] is None
        )
        assert "updated from" in str(
            host.service_status("web")["update"]
        ) or "already running the latest release" in str(host.service_status("web")["update"])
        host.kill_supervisor()
        assert host.until_listed("web", "ready")["release"] == V2


@pytest.mark.parametrize(
    ("broken_files", "reason"),
    [
        ({"service.toml": NEVER_READY}, "not ready within 1 s"),
        ({"hooks/init": "#!/bin/sh\nexit 9\n"}, "the init hook exited with code 9"),
        ({"hooks/run": "#!/bin/sh\nexit 9\n"}, "exited with code 9"),
        ({"hooks/run": "#!/bin/sh\nsleep 3\nexit 9\n", "service.toml": ""}, "exited with code 9"),
        ({"hooks/install": "#!/bin/sh\nexit 9\n"}, "install"),
    ],
    ids=["never ready", "init fails", "crashes", "is ready and then crashes", "install hook fails"],
)
def test_broken_release_is_rolled_back_and_quarantined(
    store: SimulatedDepot, root: Root, broken_files: dict[str, str], reason: str
) -> None:
    """The quarantine lasts until the channel has a newer release, which is then installed."""
    store.publish(V1)
    with simulated(root, depot=store, update_period_s=1) as host:
        host.load("t/web", **FOLLOW_STABLE)
        store.publish(V2, files=broken_files)
        host.until(
            "the release is quarantined", lambda: host.service_status("web")["quarantined"] == V2
        )
        row = host.until_state("web", "ready")
        assert row["release"] == V1
        journal = (root.sup / "journal.jsonl").read_text()
        assert reason in journal
        assert "internal error" not in journal
        assert f"back to {V1}" in journal or f"rejected {V2}" in journal
        host.until(
            "the next poll skips the release",
            lambda: "quarantined until" in (host.service_status("web")["update"] or ""),
        )
        assert host.service_status("web")["pid"] == row["pid"]
        status = host.send_command("deploy status", group="web.default")
        assert (status["result"], status["to"], status["quarantine"][0]["release"]) == (
            "rolled back",
            V2,
            V2,
        )
        with raises_error("not_found", thing="rollout of web.default") as caught:
            host.send_command("deploy history", group="web.default")
        assert "stead why web" in (caught.value.next or ""), "a single-host update is not a rollout"
        store.publish(V3)
        host.until(
            "the next release is running",
            lambda: (
                (host.service_status("web")["release"], host.service_status("web")["state"])
                == (V3, "ready")
            ),
        )


def test_status_shows_available_release_without_automatic_updates(
    store: SimulatedDepot, root: Root
) -> None:
    store.publish(V1)
    with simulated(root, depot=store, update_period_s=1) as host:
        assert host.load("t/web", channel="stable")["release"] == V1
        [row] = host.send_command("deploy status")["groups"]
        assert (row["group"], row["result"], row["available"]) == (
            "web.default",
            "never changed",
            None,
        )
        store.publish(V2)
        host.kill_supervisor()  # A new supervisor polls the depot right away, and then hourly.
        host.until(
            "the new release is listed",
            lambda: host.send_command("deploy status")["groups"][0]["available"] == V2,
        )
        status = host.send_command("deploy status", group="web.default")
        assert f"stead svc load {V2} --force" in status["because"]
        # `has` is the release that the member runs.
        assert [(member["has"], member["serves"]) for member in status["rows"]] == [
            (V1.removeprefix("t/web/"), True)
        ]


def test_release_with_template_error_never_stops_old_release(
    store: SimulatedDepot, root: Root
) -> None:
    """The new templates are rendered with this host's configuration while the old release runs."""
    store.publish(V1)
    with simulated(root, depot=store, update_period_s=1) as host:
        pid = host.load("t/web", **FOLLOW_STABLE)["pid"]
        store.publish(V2, files={"config/service.json": "{{cfg.nobody_sets_this}}"})
        host.until(
            "the release is quarantined", lambda: host.service_status("web")["quarantined"] == V2
        )
        assert "nobody_sets_this" in host.log()
        assert (host.service_status("web")["pid"], host.service_status("web")["restarts"]) == (
            pid,
            0,
        )


def test_track_channel_downgrades_when_release_is_demoted(
    store: SimulatedDepot, root: Root
) -> None:
    store.publish(V1)
    store.publish(V2)
    with simulated(root, depot=store, update_period_s=1) as host:
        assert host.load("t/web", condition="track-channel", **FOLLOW_STABLE)["release"] == V2
        store.demote(V2)
        host.until(
            "the service is downgraded",
            lambda: (
                (host.service_status("web")["release"], host.service_status("web")["state"])
                == (V1, "ready")
            ),
        )


def test_unreachable_depot_leaves_service_running(store: SimulatedDepot, root: Root) -> None:
    store.publish(V1)
    with simulated(root, depot=store, update_period_s=1) as host:
        pid = host.load("t/web", **FOLLOW_STABLE)["pid"]
        store.is_reachable = False
        host.until(
            "the status shows the error",
            lambda: "cannot update" in (host.service_status("web")["update"] or ""),
        )
        assert host.service_status("web")["pid"] == pid


def test_write_error_postpones_update_and_leaves_service_running(
    store: SimulatedDepot, root: Root
) -> None:
    """The update is retried and succeeds once the file can be written."""
    store.publish(V1)
    with simulated(root, depot=store, update_period_s=1) as host:
        pid = host.load("t/web", **FOLLOW_STABLE)["pid"]
        hook_path = root.service("web") / "hooks" / "install"
        hook_path.mkdir()  # Writing the hook now fails, as it would on a full disk.
        store.publish(V2, files={"hooks/install": "#!/bin/sh\ntrue\n"})
        host.until(
            "the status shows the error",
            lambda: str(hook_path) in (host.service_status("web")["update"] or ""),
        )
        assert host.service_status("web")["pid"] == pid
        assert host.service_status("web")["quarantined"] is None
        hook_path.rmdir()
        host.until(
            "the service is updated",
            lambda: (
                (host.service_status("web")["release"], host.service_status("web")["state"])
                == (V2, "ready")
            ),
        )


@pytest.mark.slow
def test_quarantine_is_lifted_by_explicit_load_or_new_promotion(
    store: SimulatedDepot, root: Root
) -> None:
    """A new promotion counts because the channel's latest release changed in between."""
    store.publish(V1)
    with simulated(root, depot=store, update_period_s=1) as host:
        host.load("t/web", **FOLLOW_STABLE)
        store.publish(
            V2,
            files={
                "hooks/run": (
                    f"#!/bin/sh\ntest -e {root.path}/mended || exit 9\n{RUN.partition(chr(10))[2]}"
                )
            },
        )
        host.until(
            "the release is quarantined",
            lambda: (
                host.service_status("web")["quarantined"] == V2
                and host.service_status("web")["state"] == "ready"
            ),
        )
        (root.path / "mended").touch()
        # V2 works while the file `mended` exists. An explicit load lifts its quarantine.
        assert host.load("t/web/1.1", force=True)["quarantined"] is None
        assert host.load("t/web/1.0", force=True)["release"] == V1
        # Break V2 and have it quarantined again.
        (root.path / "mended").unlink()
        host.load("t/web", force=True, wait_s=0, **FOLLOW_STABLE)
        host.until(
            "the release is quarantined",
            lambda: (
                host.service_status("web")["quarantined"] == V2
                and host.service_status("web")["state"] == "ready"
            ),
        )
        (root.path / "mended").touch()
        # Removing V2 from the channel and promoting it again also lifts the quarantine.
        store.demote(V2)
        host.until("the quarantine ends", lambda: host.service_status("web")["quarantined"] is None)
        store.promote(V2)
        host.until(
            "the service is updated",
            lambda: (
                (host.service_status("web")["release"], host.service_status("web")["state"])
                == (V2, "ready")
            ),
        )


def test_newer_release_is_recorded_but_not_installed_for_pinned_service(
    store: SimulatedDepot, root: Root
) -> None:
    store.publish(V1)
    store.publish(V2)
    with simulated(root, depot=store, update_period_s=1) as host:
        host.load(V1)

        def is_recorded() -> bool:
            available = read_record(root.sup / "running", "web").available
            return available is not None and (str(available.release), available.channel) == (
                V2,
                "stable",
            )

        host.until("the newer release is recorded", is_recorded)
        assert host.service_status("web")["release"] == V1
        assert not root.package(Ident.parse_full(V2)).exists(), "V2 must not be installed"
