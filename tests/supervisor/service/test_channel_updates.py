"""Following a channel at once: good releases and bad ones. The first test has a real depot,
supervisor and service.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import NotFoundError, TrustError
from supervisor.model.storage.record import read_record
from tests.support.supervisor.real_depot import depot
from tests.support.supervisor.real_supervisor import RUN, SERVICE_TOML, supervised
from tests.support.supervisor.simulated_depot import SimulatedDepot
from tests.support.supervisor.simulated_supervisor import simulated

ONE, TWO, THREE = "t/web/1.0/20260101000000", "t/web/1.1/20260102000000", "t/web/1.2/20260103000000"
FOLLOW = {"strategy": "at-once", "channel": "stable"}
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
def test_a_new_head_is_installed_and_started_where_its_key_is_trusted(tmp_path: Path) -> None:
    with (
        depot(tmp_path / "depot") as store,
        supervised(Root(tmp_path / "root"), "--update-period=1", f"--url={store.url}") as host,
    ):
        store.publish(ONE)
        with pytest.raises(TrustError, match="is not in") as caught:
            host.load("t/web")
        assert "stead origin key download t" in caught.value.next
        store.trusted_by(host.root)
        assert host.load("t/web", **FOLLOW)["release"] == ONE
        store.publish(TWO)
        host.until(
            "it is updated",
            lambda: (host.row("web")["release"], host.row("web")["state"]) == (TWO, "ready"),
        )
        host.until("it is proved", lambda: host.row("web")["on_trial"] is None)
        assert "updated from" in str(
            host.row("web")["update"]
        ) or "already running the latest release" in str(host.row("web")["update"])
        host.kill_supervisor()
        assert host.until_listed("web", "ready")["release"] == TWO


@pytest.mark.parametrize(
    ("bad", "because"),
    [
        ({"service.toml": NEVER_READY}, "not ready within 1 s"),
        ({"hooks/init": "#!/bin/sh\nexit 9\n"}, "the init hook exited with code 9"),
        ({"hooks/run": "#!/bin/sh\nexit 9\n"}, "exited with code 9"),
        ({"hooks/run": "#!/bin/sh\nsleep 3\nexit 9\n", "service.toml": ""}, "exited with code 9"),
        ({"hooks/install": "#!/bin/sh\nexit 9\n"}, "install"),
    ],
    ids=["never ready", "init fails", "crashes", "is ready and then crashes", "install hook fails"],
)
def test_a_bad_release_goes_back_and_is_not_tried_again(
    store: SimulatedDepot, root: Root, bad: dict[str, str], because: str
) -> None:
    """It is in quarantine until the channel moves; then the next one is taken."""
    store.publish(ONE)
    with simulated(root, depot=store, update_period_s=1) as host:
        host.load("t/web", **FOLLOW)
        store.publish(TWO, files=bad)
        host.until("it is in quarantine", lambda: host.row("web")["quarantined"] == TWO)
        row = host.until_state("web", "ready")
        assert row["release"] == ONE
        journal = (root.sup / "journal.jsonl").read_text()
        assert because in journal
        assert f"back to {ONE}" in journal or f"rejected {TWO}" in journal
        host.until(
            "it is seen again and left alone",
            lambda: "quarantined until" in (host.row("web")["update"] or ""),
        )
        assert host.row("web")["pid"] == row["pid"]
        found = host.ask("deploy status", group="web.default")
        assert (found["result"], found["to"], found["quarantine"][0]["release"]) == (
            "rolled back",
            TWO,
            TWO,
        )
        with pytest.raises(NotFoundError, match="no rollout has been started") as caught:
            host.ask("deploy history", group="web.default")
        assert "stead why web" in (caught.value.next or ""), (
            "updates of a single host are no rollouts"
        )
        store.publish(THREE)
        host.until(
            "the next one is taken",
            lambda: (host.row("web")["release"], host.row("web")["state"]) == (THREE, "ready"),
        )


def test_the_status_shows_what_a_service_that_follows_no_channel_could_have(
    store: SimulatedDepot, root: Root
) -> None:
    store.publish(ONE)
    with simulated(root, depot=store, update_period_s=1) as host:
        assert host.load("t/web", channel="stable")["release"] == ONE
        [row] = host.ask("deploy status")["groups"]
        assert (row["group"], row["result"], row["available"]) == (
            "web.default",
            "never changed",
            None,
        )
        store.publish(TWO)
        host.kill_supervisor()  # the next one asks soon, and then once an hour
        host.until("it is seen", lambda: host.ask("deploy status")["groups"][0]["available"] == TWO)
        found = host.ask("deploy status", group="web.default")
        assert f"stead svc load {TWO} --force" in found["because"]
        assert [(member["has"], member["serves"]) for member in found["rows"]] == [
            (ONE.removeprefix("t/web/"), True)
        ]


def test_a_release_that_does_not_take_the_configuration_never_stops_the_old_one(
    store: SimulatedDepot, root: Root
) -> None:
    """It is rehearsed with this host's configuration while the old release serves."""
    store.publish(ONE)
    with simulated(root, depot=store, update_period_s=1) as host:
        pid = host.load("t/web", **FOLLOW)["pid"]
        store.publish(TWO, files={"config/service.json": "{{cfg.nobody_sets_this}}"})
        host.until("it is in quarantine", lambda: host.row("web")["quarantined"] == TWO)
        assert "nobody_sets_this" in host.log()
        assert (host.row("web")["pid"], host.row("web")["restarts"]) == (pid, 0)


def test_track_channel_goes_back_with_the_channel(store: SimulatedDepot, root: Root) -> None:
    store.publish(ONE)
    store.publish(TWO)
    with simulated(root, depot=store, update_period_s=1) as host:
        assert host.load("t/web", condition="track-channel", **FOLLOW)["release"] == TWO
        store.demote(TWO)
        host.until(
            "it goes back",
            lambda: (host.row("web")["release"], host.row("web")["state"]) == (ONE, "ready"),
        )


def test_a_depot_that_is_gone_changes_nothing(store: SimulatedDepot, root: Root) -> None:
    store.publish(ONE)
    with simulated(root, depot=store, update_period_s=1) as host:
        pid = host.load("t/web", **FOLLOW)["pid"]
        store.answers = False
        host.until("it says so", lambda: "cannot update" in (host.row("web")["update"] or ""))
        assert host.row("web")["pid"] == pid


def test_a_disk_that_refuses_an_update_stops_nobody(store: SimulatedDepot, root: Root) -> None:
    """The supervisor goes on, the old release serves, and the update is taken when there is
    room.
    """
    store.publish(ONE)
    with simulated(root, depot=store, update_period_s=1) as host:
        pid = host.load("t/web", **FOLLOW)["pid"]
        refused = root.service("web") / "hooks" / "install"
        refused.mkdir()  # the rendered hook cannot be written there, as little as on a full disk
        store.publish(TWO, files={"hooks/install": "#!/bin/sh\ntrue\n"})
        host.until("it says so", lambda: str(refused) in (host.row("web")["update"] or ""))
        assert host.row("web")["pid"] == pid
        assert host.row("web")["quarantined"] is None
        refused.rmdir()
        host.until(
            "it is updated",
            lambda: (host.row("web")["release"], host.row("web")["state"]) == (TWO, "ready"),
        )


@pytest.mark.slow
def test_a_release_that_is_promoted_again_is_tried_again(store: SimulatedDepot, root: Root) -> None:
    """The channel had another one in between; an explicit load ends a quarantine too."""
    store.publish(ONE)
    with simulated(root, depot=store, update_period_s=1) as host:
        host.load("t/web", **FOLLOW)
        store.publish(
            TWO,
            files={
                "hooks/run": (
                    f"#!/bin/sh\ntest -e {root.path}/mended || exit 9\n{RUN.partition(chr(10))[2]}"
                )
            },
        )
        host.until(
            "it is in quarantine",
            lambda: host.row("web")["quarantined"] == TWO and host.row("web")["state"] == "ready",
        )
        (root.path / "mended").touch()
        assert host.load("t/web/1.1", force=True)["quarantined"] is None
        assert host.load("t/web/1.0", force=True)["release"] == ONE
        (root.path / "mended").unlink()
        host.load("t/web", force=True, wait_s=0, **FOLLOW)
        host.until(
            "it is in quarantine",
            lambda: host.row("web")["quarantined"] == TWO and host.row("web")["state"] == "ready",
        )
        (root.path / "mended").touch()
        store.demote(TWO)
        host.until("the quarantine ends", lambda: host.row("web")["quarantined"] is None)
        store.promote(TWO)
        host.until(
            "it is updated",
            lambda: (host.row("web")["release"], host.row("web")["state"]) == (TWO, "ready"),
        )


def test_a_newer_release_is_known_though_nothing_is_done_about_it(
    store: SimulatedDepot, root: Root
) -> None:
    store.publish(ONE)
    store.publish(TWO)
    with simulated(root, depot=store, update_period_s=1) as host:
        host.load(ONE)

        def known() -> bool:
            found = read_record(root.sup / "running", "web").available
            return found is not None and (str(found.release), found.channel) == (TWO, "stable")

        host.until("it is known", known)
        assert host.row("web")["release"] == ONE
        assert not root.package(Ident.parse_full(TWO)).exists(), "nothing is installed for that"
