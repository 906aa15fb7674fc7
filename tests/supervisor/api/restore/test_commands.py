"""`stead deploy restore` on a simulated supervisor."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from hart.ident import Ident
from steadlib.errors import ConflictError, DeniedError, LimitError, ServiceError
from steadlib.limits import RING_CONFIG_KEPT
from supervisor.api.restore.core.document import RESTORE_KEY
from supervisor.api.restore.core.plan import CurrentGroup, GroupPlan, Verdict
from supervisor.api.restore.difference import find_secrets_obstacle
from supervisor.api.restore.driver import RestoreDriver
from supervisor.api.restore.recorder import read_history
from supervisor.base import clock
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.gossip.messages import MemberHealth, Record, RecordVersion
from supervisor.model.spec.spec import ServiceGroup
from tests.support.rollouts.restore_histories import restore_moments
from tests.support.rollouts.restoring_supervisor import Running, Scene, ident, lay, scene
from tests.support.supervisor.secret_operator import Operator
from tests.support.supervisor.simulated_depot import SimulatedDepot
from tests.support.supervisor.simulated_programs import fails


@pytest.fixture
def made(tmp_path: Path) -> Iterator[Scene]:
    with scene(tmp_path) as found:
        found.load("api")
        yield found


def two_changed(made: Scene) -> str:
    """Both groups go from release 1 to 2, and the first by name is bound to the other. Returns the
    moment before.
    """
    made.load("admin", binds="api")
    at = made.moment()
    made.deploy("api", 2)
    made.deploy("admin", 2, binds="api")
    return at


def releases(made: Scene) -> tuple[int, int]:
    return made.running("api").release, made.running("admin").release


def test_the_difference_is_shown_first_then_restored_and_undone(made: Scene) -> None:
    made.configure("api", 'word = "old"\nweb.domains = ["old.example.org"]\n')
    at = made.moment()
    made.deploy("api", 2, body=b'word = "new"\nweb.domains = ["new.example.org"]\n')
    new, stead = made.running("api"), made.host.stead
    assert stead("deploy", "restore", "--at", at, "--dry-run").stdout.splitlines()[1:] == [
        "api.default: rollout on 1 host, stage 1",
        f"  release  {ident('api', 2)} → {ident('api', 1)}",
        '  config   word: "new" → "old"',
        "  routes   new.example.org/ → old.example.org/",
        "service data, group files and secret values are not restored",
    ]
    unasked = stead("deploy", "restore", "--at", at)
    assert (unasked.returncode, made.running("api")) == (6, new)
    assert "--yes" in unasked.stderr
    assert (
        json.loads(
            stead("deploy", "restore", "api", "--at", at, "--yes", "--wait", "60", "--json").stdout
        )["result"]
        == "done"
    )
    assert made.running("api") == Running(1, "old", ("old.example.org",))
    for _ in range(2):  # a repeated undo is no redo
        assert stead("deploy", "restore", "--undo", "--yes", "--wait", "60").returncode == 0
        assert made.running("api") == new


@pytest.mark.simulation
def test_a_moment_without_a_known_state_changes_nothing(made: Scene) -> None:
    made.load("web")
    made.moment()
    made.deploy("api", 2, wait_s=0, policy={"min_healthy_time": "3s"})
    made.host.wait(2)
    during = clock.format_timestamp(clock.wall())
    made.host.wait(3)
    made.deploy("web", 2)
    with pytest.raises(
        ConflictError,
        match=(
            r"nothing was changed: api.default: a rollout was in progress at that time; "
            r"last time before it: .*, first time after it: "
        ),
    ):
        made.restore(during)
    with pytest.raises(ConflictError, match="the group's history starts at"):
        made.restore("1h")
    assert made.running("web").release == 2
    made.restore(during, without="api")
    assert (made.running("api").release, made.running("web").release) == (2, 1)


def test_a_later_group_stays_and_one_that_is_not_rolling_gets_only_its_configuration(
    made: Scene,
) -> None:
    made.load("cache", strategy="none")
    at = made.moment()
    made.load("later")
    made.configure("cache", 'word = "new"\n')
    assert {name: row["action"] for name, row in made.difference(at).items()} == {
        "api": "unchanged",
        "cache": "at once",
        "later": "left as it is",
    }
    made.restore(at)
    assert made.running("cache") == Running(1, "first")
    made.host.load(lay(made.host.root, "cache", 2), force=True)
    with pytest.raises(
        ConflictError,
        match=(
            "does not use the rolling strategy; on each of its hosts, run: "
            f"stead svc load {ident('cache', 1)} --force"
        ),
    ):
        made.restore(at)


@pytest.mark.simulation
def test_a_failure_stops_later_groups_and_says_what_runs_where(made: Scene) -> None:
    at = two_changed(made)
    made.host.does("api", "run", fails(1))
    made.restore(at, wait_s=0)
    made.host.until(
        "it is rolled back", lambda: made.host.ask("deploy restore status")["result"] == "stopped"
    )
    with pytest.raises(
        ServiceError,
        match=(
            r"stopped at api.default: rolled back.*admin.default \(not begun\) runs "
            rf"{ident('admin', 2)} on 1"
        ),
    ):
        made.host.ask("deploy restore status", wait_s=1)
    with pytest.raises(ConflictError, match="--despite-quarantine"):
        made.restore(at)
    quarantine = made.host.ask("deploy status", group="api")["quarantine"]
    assert [row["release"] for row in quarantine] == [ident("api", 1)], (
        "the release that still runs is not in quarantine"
    )


@pytest.mark.simulation
def test_repeating_the_command_joins_what_is_under_way(made: Scene) -> None:
    at = two_changed(made)
    made.restore(at, wait_s=0, policy={"min_healthy_time": "3s"})
    made.host.until("the first group has it", lambda: releases(made) == (1, 2))
    made.host.kill_supervisor()
    starts = len(made.host.started("api"))
    found = made.restore(at)
    assert (found["result"], releases(made), len(made.host.started("api"))) == (
        "done",
        (1, 1),
        starts,
    )
    made.restore(undo=True)
    assert releases(made) == (2, 2)


@pytest.mark.simulation
def test_what_others_change_meanwhile_is_not_overwritten(made: Scene) -> None:
    at = two_changed(made)
    digest = made.host.ask("deploy restore difference", at=at)["digest"]
    made.configure("admin", 'word = "new"\n')
    with pytest.raises(ConflictError, match="has changed since the preview"):
        made.restore(at, digest=digest)
    made.restore(at, wait_s=0)
    with pytest.raises(ConflictError, match=r"has not reached admin\.default"):
        made.restore(at, groups="api")
    made.deploy("admin", 3, binds="api", wait_s=0, by="bob")
    with pytest.raises(ServiceError, match=r"bob@.* started a rollout"):
        made.host.ask("deploy restore status", wait_s=60)
    assert releases(made) == (1, 3)


@pytest.mark.simulation
def test_a_freeze_blocks_it_unless_it_is_urgent_and_it_replaces_a_waiting_rollout(
    made: Scene,
) -> None:
    at = made.moment()
    made.deploy("api", 2)
    made.host.ask("deploy hold")
    made.deploy("api", 3, wait_s=0, body=b'word = "new"\n')
    with pytest.raises(ConflictError, match=r"everything is frozen.*--now"):
        made.restore(at)
    made.restore(at, now=True)
    assert made.running("api") == Running(1, "first")


@pytest.mark.simulation
@pytest.mark.parametrize("promoted", ["before its rollout", "after its rollout"])
def test_the_channel_does_not_bring_the_newer_release_back(tmp_path: Path, promoted: str) -> None:
    """Also when no host knows the head of the channel during the restore. A later release is rolled
    out as usual.
    """
    depot = SimulatedDepot()
    depot.publish(ident("api", 1))
    with scene(tmp_path, depot) as made:
        made.load("api")
        at = made.moment()
        made.deploy("api", 2) if promoted == "after its rollout" else lay(made.host.root, "api", 2)
        depot.publish(ident("api", 2))
        made.host.wait(15)
        assert made.running("api").release == 2
        depot.answers = False
        made.host.kill_supervisor()
        made.restore(at)
        depot.answers = True
        made.host.wait(30)
        assert made.running("api").release == 1
        assert made.difference("", undo=True)["api"]["action"] == "rollout"
        depot.publish(lay(made.host.root, "api", 3))
        made.host.until("the channel is followed", lambda: made.running("api").release == 3)


def test_a_reader_sees_what_both_releases_declare_and_brings_back_no_secret(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PLANTED", "value")
    text = {"type": "string"}
    with scene(tmp_path, allowed_secrets=("env:PLANTED",)) as made:
        made.load(
            "api",
            schema={
                "properties": {"word": text, "pin": {**text, "secret": True}},
                "additionalProperties": True,
            },
        )
        made.configure(
            "api",
            'word = "old"\npin = "old-pin"\nother = "old-other"\n'
            'key = { secret = "env:PLANTED" }\n',
        )
        at = made.moment()
        release = lay(
            made.host.root,
            "api",
            2,
            schema={"properties": {"word": text, "pin": text}, "additionalProperties": True},
        )
        made.host.ask(
            "deploy start",
            group="api",
            release=release,
            body=b'word = "new"\n',
            replace=True,
            wait_s=60,
        )

        def then(found: dict[str, list[dict[str, list[dict[str, str]]]]]) -> list[str]:
            return [
                row["then"]
                for row in found["groups"][0]["config"]
                if not row["key"].startswith("key")
            ]

        viewer, operator = Operator(made.host, "view"), Operator(made.host, "operate")
        assert then(viewer.ask("deploy restore difference", at=at)) == ["***", "***", "old"]
        assert then(made.host.ask("deploy restore difference", at=at)) == [
            "old-other",
            "***",
            "old",
        ]
        assert then(made.host.ask("deploy restore difference", at=at, reveal=True)) == [
            "old-other",
            "old-pin",
            "old",
        ]
        for denied, command, fields in (
            (viewer, "deploy restore", {}),
            (operator, "deploy restore difference", {"reveal": True}),
        ):
            with pytest.raises(DeniedError):
                denied.ask(command, at=at, **fields)
        with pytest.raises(
            ConflictError,
            match="restoring the secret reference in key requires the administer role",
        ):
            operator.ask("deploy restore", at=at)
        shutil.rmtree(made.host.root.package(Ident.parse(ident("api", 1))))
        assert then(made.host.ask("deploy restore difference", at=at)) == ["***", "***", "***"]


@pytest.mark.simulation
def test_a_configuration_that_was_lost_with_its_host_is_stored_again(made: Scene) -> None:
    """The rollout that names it has reached the ring. Its members would prepare for ever."""
    at = made.moment()
    made.configure("api", 'word = "new"\n')
    with patch("supervisor.api.restore.driver.store_for_release", return_value=2):
        made.restore(at, wait_s=10)
    assert made.running("api") == Running(1, "first")


def test_a_secret_that_was_removed_blocks_it(tmp_path: Path) -> None:
    """Otherwise the restore would stop halfway, at this group."""
    with scene(tmp_path) as made:
        made.configure("api.default", 'key = { secret = "ring:api.default/key" }\n')
        made.configure("api.default", "", replace=True)
        group = ServiceGroup("api", "default")
        present = CurrentGroup(
            group=group, history=read_history(made.host.inside, group), members=[]
        )
        plan = GroupPlan(
            current=present, verdict=Verdict.ROLLOUT, past_state=RolloutTarget(None, 1)
        )
        assert (
            "key refers to ring:api.default/key, which no longer exists in the ring"
            in find_secrets_obstacle(made.host.inside, plan, privileged=True)
        )


def test_releases_stay_installed_for_it_and_a_missing_one_is_named_first(made: Scene) -> None:
    at, tree, first = (
        made.moment(),
        made.host.inside.installed_packages,
        Ident.parse(ident("api", 1)),
    )
    for number in (2, 3):
        made.deploy("api", number)
    made.moment()
    assert not tree.uninstall(first.family, keep_latest=1, delete_added=True).packages
    assert not made.difference(at)["api"]["notes"]
    assert tree.uninstall(first, delete_added=True).packages == (first,)
    made.moment()
    assert f"{first} is not installed on " in made.difference(at)["api"]["notes"][0]
    with patch("supervisor.api.restore.core.history.HISTORY_RELEASES", 2):
        assert (
            "is older than the releases that hosts retain"
            in made.difference(at)["api"]["notes"][-1]
        )


@pytest.mark.simulation
def test_the_history_is_longer_than_that_of_rollouts_and_configurations(made: Scene) -> None:
    made.configure("api", 'word = "old"\n')
    at = made.moment()
    for number in range(RING_CONFIG_KEPT + 1):
        made.configure("api", f'word = "w{number}"\n')
    made.host.kill_supervisor()
    assert 1 not in made.host.ask("config show", target="api")["versions"]
    made.restore(at)
    assert made.running("api") == Running(1, "old")


@pytest.mark.simulation
def test_random_moments_are_restored_exactly(tmp_path: Path) -> None:
    """benchmarks/restore/simulated.py does a thousand."""
    assert restore_moments(tmp_path, 1, changes=5, moments=3)["differed"]


@pytest.mark.simulation
def test_the_reason_of_a_failure_quotes_no_hidden_value(tmp_path: Path) -> None:
    with scene(tmp_path) as made:
        text = {"type": "string"}
        made.load(
            "api",
            schema={
                "properties": {"word": text, "python": text},
                "additionalProperties": {"type": ["integer", "boolean"]},
            },
        )
        at = made.moment()
        made.deploy("api", 2, body=b'word = "new"\n')
        own = made.host.root.user_config("api")
        own.parent.mkdir(parents=True, exist_ok=True)
        own.write_text('other = "hidden-value"\n')
        with pytest.raises(ServiceError, match="other"):
            made.restore(at)
        assert "hidden-value" not in str(Operator(made.host, "view").ask("deploy restore status"))


@pytest.mark.simulation
def test_an_operator_keeps_no_secret_that_a_rollout_is_removing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That rollout may be done before the step of its group begins."""
    monkeypatch.setenv("PLANTED", "value")
    with scene(tmp_path, allowed_secrets=("env:PLANTED",)) as made:
        made.load("api")
        made.configure("api", 'key = { secret = "env:PLANTED" }\n')
        at = made.moment()
        made.configure(
            "api", 'word = "new"\n', replace=True, wait_s=0, policy={"min_healthy_time": "3s"}
        )
        with pytest.raises(ConflictError, match="requires the administer role"):
            Operator(made.host, "operate").ask("deploy restore", at=at)


def test_a_history_that_the_ring_refuses_does_not_hold_up_the_others(made: Scene) -> None:
    ring, put = made.host.inside.ring, made.host.inside.ring.put

    async def refusing(key: str, body: bytes | None, **how: Any) -> Record:
        if key == "ring/history/api.default":
            raise LimitError("documents of the ring", "are too many")
        return await put(key, body, **how)

    with patch.object(ring, "put", refusing):
        made.load("web")
        made.deploy("api", 2)
        made.moment()
    assert "ring/history/web.default" in made.host.inside.records.keys("ring/history/")


@pytest.mark.simulation
def test_a_host_that_returns_much_later_begins_no_further_group(made: Scene) -> None:
    at = two_changed(made)
    with patch.object(RestoreDriver, "_is_driver", return_value=False):
        made.restore(at, wait_s=0)
        made.host.wait(10)
    with (
        patch("supervisor.api.restore.driver.STEP_START_TIMEOUT_S", 5),
        pytest.raises(ServiceError, match="no host started this step within 5 s"),
    ):
        made.host.ask("deploy restore status", wait_s=60)
    assert releases(made) == (2, 2)
    # the time of an earlier stage does not count
    with patch("supervisor.api.restore.driver.STEP_START_TIMEOUT_S", 2):
        made.restore(at, policy={"min_healthy_time": "3s", "deadline": "20s"})
    assert releases(made) == (1, 1)


@pytest.mark.simulation
def test_no_group_begins_after_a_restored_one_was_changed_again(made: Scene) -> None:
    at = two_changed(made)
    made.restore(at, wait_s=0, policy={"min_healthy_time": "3s"})
    made.host.until("the first group has it", lambda: releases(made) == (1, 2))
    with patch.object(RestoreDriver, "_is_driver", return_value=False):
        made.host.wait(6)
        made.deploy("api", 3, by="bob")
    with pytest.raises(ServiceError, match=r"bob@.* changed api.default after it was restored"):
        made.host.ask("deploy restore status", wait_s=60)
    assert releases(made) == (3, 2)


def test_another_host_takes_over_from_one_that_went_back_to_an_earlier_version(made: Scene) -> None:
    host, record = made.host.inside, Record(RESTORE_KEY, RecordVersion(1, 0), bytes(32), b"", b"")
    with patch.object(host.ring, "get_member_health", return_value=MemberHealth.ALIVE):
        assert RestoreDriver(host)._is_driver(record)
