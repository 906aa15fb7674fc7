"""Tests of `stead rollout restore`, which returns service groups to their state at a past time.

The `env` fixture wraps a simulated supervisor that runs release 1 of the service `api`.
"""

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
from supervisor.base import clock
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.features.restore.core.plan import CurrentGroup, GroupAction, GroupPlan
from supervisor.features.restore.difference import find_secrets_obstacle
from supervisor.features.restore.driver import RestoreDriver
from supervisor.features.restore.recorder import read_history
from supervisor.gossip.messages import Record
from supervisor.model.spec.spec import ServiceGroup
from tests.support.rollouts.restore_histories import run_random_restores
from tests.support.rollouts.restoring_supervisor import (
    RestoreHarness,
    Running,
    install_numbered_release,
    make_release_ident,
    restore_harness,
)
from tests.support.supervisor.secret_operator import RemoteOperator
from tests.support.supervisor.simulated_depot import SimulatedDepot
from tests.support.supervisor.simulated_programs import fails


@pytest.fixture
def env(tmp_path: Path) -> Iterator[RestoreHarness]:
    with restore_harness(tmp_path) as environment:
        environment.load("api")
        yield environment


def upgrade_both_groups(env: RestoreHarness) -> str:
    """Upgrade `api` and its dependent `admin` to release 2, and return the time before that."""
    env.load("admin", binds="api")
    past_time = env.mark_restore_point()
    env.deploy("api", 2)
    env.deploy("admin", 2, binds="api")
    return past_time


def get_releases(env: RestoreHarness) -> tuple[int, int]:
    """Return the release numbers that `api` and `admin` are running."""
    return env.running("api").release, env.running("admin").release


def test_restore_can_be_previewed_applied_and_undone(env: RestoreHarness) -> None:
    env.configure("api", 'word = "old"\nweb.domains = ["old.example.org"]\n')
    past_time = env.mark_restore_point()
    env.deploy("api", 2, body=b'word = "new"\nweb.domains = ["new.example.org"]\n')
    new, stead = env.running("api"), env.host.stead
    assert stead("rollout", "restore", "--at", past_time, "--dry-run").stdout.splitlines()[1:] == [
        "api.default: rollout on 1 host, stage 1",
        f"  release  {make_release_ident('api', 2)} → {make_release_ident('api', 1)}",
        '  config   word: "new" → "old"',
        "  routes   new.example.org/ → old.example.org/",
        "service data, group files and secret values are not restored",
    ]
    unconfirmed = stead("rollout", "restore", "--at", past_time)
    assert unconfirmed.returncode == 6  # A conflict.
    assert env.running("api") == new
    assert "--yes" in unconfirmed.stderr
    assert (
        json.loads(
            stead(
                "rollout", "restore", "api", "--at", past_time, "--yes", "--wait", "60", "--json"
            ).stdout
        )["result"]
        == "done"
    )
    assert env.running("api") == Running(1, "old", ("old.example.org",))
    for _ in range(2):  # A second undo must not redo the restore.
        assert stead("rollout", "restore", "--undo", "--yes", "--wait", "60").returncode == 0
        assert env.running("api") == new


@pytest.mark.simulation
def test_restore_to_a_time_with_unknown_state_changes_nothing(env: RestoreHarness) -> None:
    env.load("web")
    env.mark_restore_point()
    env.deploy("api", 2, wait_s=0, policy={"min_healthy_time": "3s"})
    env.host.wait(2)
    during = clock.format_timestamp(clock.wall())
    env.host.wait(3)
    env.deploy("web", 2)
    with pytest.raises(
        ConflictError,
        match=(
            r"nothing was changed: api.default: a rollout was in progress at that time; "
            r"last time before it: .*, first time after it: "
        ),
    ):
        env.restore(during)
    with pytest.raises(ConflictError, match="the group's history starts at"):
        env.restore("1h")
    assert env.running("web").release == 2
    env.restore(during, without="api")
    assert (env.running("api").release, env.running("web").release) == (2, 1)


def test_newer_group_is_kept_and_non_rolling_group_restores_only_its_configuration(
    env: RestoreHarness,
) -> None:
    env.load("cache", strategy="none")
    past_time = env.mark_restore_point()
    env.load("later")
    env.configure("cache", 'word = "new"\n')
    assert {name: row["action"] for name, row in env.difference(past_time).items()} == {
        "api": "unchanged",
        "cache": "at once",
        "later": "left as it is",
    }
    env.restore(past_time)
    assert env.running("cache") == Running(1, "first")
    env.host.load(install_numbered_release(env.host.root, "cache", 2), force=True)
    with pytest.raises(
        ConflictError,
        match=(
            "does not use the rolling strategy; on each of its hosts, run: "
            f"stead svc load {make_release_ident('cache', 1)} --force"
        ),
    ):
        env.restore(past_time)


@pytest.mark.simulation
def test_failure_stops_later_groups_and_reports_their_releases(env: RestoreHarness) -> None:
    past_time = upgrade_both_groups(env)
    env.host.stub_hook("api", "run", fails(1))
    env.restore(past_time, wait_s=0)
    env.host.until(
        "the restore has stopped",
        lambda: env.host.send_command("deploy restore status")["result"] == "stopped",
    )
    with pytest.raises(
        ServiceError,
        match=(
            r"stopped at api.default: rolled back.*admin.default \(not begun\) runs "
            rf"{make_release_ident('admin', 2)} on 1"
        ),
    ):
        env.host.send_command("deploy restore status", wait_s=1)
    with pytest.raises(ConflictError, match="--despite-quarantine"):
        env.restore(past_time)
    quarantine = env.host.send_command("deploy status", group="api")["quarantine"]
    assert [row["release"] for row in quarantine] == [make_release_ident("api", 1)], (
        "the release that still runs is not in quarantine"
    )


@pytest.mark.simulation
def test_repeated_command_attaches_to_the_running_restore(env: RestoreHarness) -> None:
    past_time = upgrade_both_groups(env)
    env.restore(past_time, wait_s=0, policy={"min_healthy_time": "3s"})
    env.host.until("the first group is restored", lambda: get_releases(env) == (1, 2))
    env.host.kill_supervisor()
    starts = len(env.host.start_times("api"))
    response = env.restore(past_time)
    assert (response["result"], get_releases(env), len(env.host.start_times("api"))) == (
        "done",
        (1, 1),
        starts,
    )
    env.restore(undo=True)
    assert get_releases(env) == (2, 2)


@pytest.mark.simulation
def test_concurrent_changes_are_not_overwritten(env: RestoreHarness) -> None:
    past_time = upgrade_both_groups(env)
    # A change between the preview and the restore.
    digest = env.host.send_command("deploy restore difference", at=past_time)["digest"]
    env.configure("admin", 'word = "new"\n')
    with pytest.raises(ConflictError, match="has changed since the preview"):
        env.restore(past_time, digest=digest)
    env.restore(past_time, wait_s=0)
    # A second restore while the first is running.
    with pytest.raises(ConflictError, match=r"has not reached admin\.default"):
        env.restore(past_time, groups="api")
    # A rollout of a group that the restore has not reached yet.
    env.deploy("admin", 3, binds="api", wait_s=0, by="bob")
    with pytest.raises(ServiceError, match=r"bob@.* started a rollout"):
        env.host.send_command("deploy restore status", wait_s=60)
    assert get_releases(env) == (1, 3)


@pytest.mark.simulation
def test_only_an_urgent_restore_overrides_a_freeze_and_replaces_a_waiting_rollout(
    env: RestoreHarness,
) -> None:
    past_time = env.mark_restore_point()
    env.deploy("api", 2)
    env.host.send_command("deploy hold")
    env.deploy("api", 3, wait_s=0, body=b'word = "new"\n')
    with pytest.raises(ConflictError, match=r"everything is frozen.*--now"):
        env.restore(past_time)
    env.restore(past_time, now=True)
    assert env.running("api") == Running(1, "first")


@pytest.mark.simulation
@pytest.mark.parametrize("promoted", ["before its rollout", "after its rollout"])
def test_channel_update_does_not_undo_a_restore(tmp_path: Path, promoted: str) -> None:
    """This holds even if the depot is unreachable during the restore.

    A later release is rolled out as usual.
    """
    depot = SimulatedDepot()
    depot.publish(make_release_ident("api", 1))
    with restore_harness(tmp_path, depot) as env:
        env.load("api")
        past_time = env.mark_restore_point()
        env.deploy("api", 2) if promoted == "after its rollout" else install_numbered_release(
            env.host.root, "api", 2
        )
        depot.publish(make_release_ident("api", 2))
        env.host.wait(15)
        assert env.running("api").release == 2
        depot.is_reachable = False
        env.host.kill_supervisor()
        env.restore(past_time)
        depot.is_reachable = True
        env.host.wait(30)
        assert env.running("api").release == 1
        assert env.difference("", undo=True)["api"]["action"] == "rollout"
        depot.publish(install_numbered_release(env.host.root, "api", 3))
        env.host.until("the channel is followed", lambda: env.running("api").release == 3)


def test_unprivileged_roles_can_neither_see_nor_restore_secrets(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A viewer only sees values that the schemas of both releases declare as not secret."""
    monkeypatch.setenv("PLANTED", "value")
    text = {"type": "string"}
    with restore_harness(tmp_path, allowed_secrets=("env:PLANTED",)) as env:
        env.load(
            "api",
            schema={
                "properties": {"word": text, "pin": {**text, "secret": True}},
                "additionalProperties": True,
            },
        )
        env.configure(
            "api",
            'word = "old"\npin = "old-pin"\nother = "old-other"\n'
            'key = { secret = "env:PLANTED" }\n',
        )
        past_time = env.mark_restore_point()
        release = install_numbered_release(
            env.host.root,
            "api",
            2,
            schema={"properties": {"word": text, "pin": text}, "additionalProperties": True},
        )
        env.host.send_command(
            "deploy start",
            group="api",
            release=release,
            body=b'word = "new"\n',
            replace=True,
            wait_s=60,
        )

        def list_past_values(
            response: dict[str, list[dict[str, list[dict[str, str]]]]],
        ) -> list[str]:
            return [
                row["then"]
                for row in response["groups"][0]["config"]
                if not row["key"].startswith("key")
            ]

        # The values belong to `other` (undeclared), `pin` (secret in release 1) and `word`.
        viewer, operator = RemoteOperator(env.host, "view"), RemoteOperator(env.host, "operate")
        assert list_past_values(viewer.send_command("deploy restore difference", at=past_time)) == [
            "***",
            "***",
            "old",
        ]
        assert list_past_values(
            env.host.send_command("deploy restore difference", at=past_time)
        ) == [
            "old-other",
            "***",
            "old",
        ]
        assert list_past_values(
            env.host.send_command("deploy restore difference", at=past_time, reveal=True)
        ) == [
            "old-other",
            "old-pin",
            "old",
        ]
        for denied, command, fields in (
            (viewer, "deploy restore", {}),
            (operator, "deploy restore difference", {"reveal": True}),
        ):
            with pytest.raises(DeniedError):
                denied.send_command(command, at=past_time, **fields)
        with pytest.raises(
            ConflictError,
            match="restoring the secret reference in key requires the administer role",
        ):
            operator.send_command("deploy restore", at=past_time)
        # Without the old release's schema, every value is hidden.
        shutil.rmtree(env.host.root.package(Ident.parse(make_release_ident("api", 1))))
        assert list_past_values(
            env.host.send_command("deploy restore difference", at=past_time)
        ) == [
            "***",
            "***",
            "***",
        ]


@pytest.mark.simulation
def test_a_configuration_that_was_lost_with_its_host_is_stored_again(env: RestoreHarness) -> None:
    """The rollout was replicated but its configuration was not, so members would wait forever."""
    past_time = env.mark_restore_point()
    env.configure("api", 'word = "new"\n')
    with patch("supervisor.features.restore.driver.store_for_release", return_value=2):
        env.restore(past_time, wait_s=10)
    assert env.running("api") == Running(1, "first")


def test_deleted_secret_blocks_the_restore(tmp_path: Path) -> None:
    """Otherwise the restore would stop halfway, at this group."""
    with restore_harness(tmp_path) as env:
        env.configure("api.default", 'key = { secret = "ring:api.default/key" }\n')
        env.configure("api.default", "", replace=True)
        group = ServiceGroup("api", "default")
        present = CurrentGroup(
            group=group, history=read_history(env.host.internals, group), members=[]
        )
        plan = GroupPlan(
            current=present,
            verdict=GroupAction.ROLLOUT,
            past_state=RolloutTarget(release=None, config=1),
        )
        assert (
            "key refers to ring:api.default/key, which no longer exists in the ring"
            in find_secrets_obstacle(env.host.internals, plan, privileged=True)
        )


def test_past_releases_stay_installed_and_the_preview_reports_missing_ones(
    env: RestoreHarness,
) -> None:
    past_time, tree, first = (
        env.mark_restore_point(),
        env.host.internals.installed_packages,
        Ident.parse(make_release_ident("api", 1)),
    )
    for number in (2, 3):
        env.deploy("api", number)
    env.mark_restore_point()
    # A bulk uninstall spares the releases in the history, but an explicit one does not.
    assert not tree.uninstall(first.family, keep_latest=1, delete_added=True).packages
    assert not env.difference(past_time)["api"]["notes"]
    assert tree.uninstall(first, delete_added=True).packages == (first,)
    env.mark_restore_point()
    assert f"{first} is not installed on " in env.difference(past_time)["api"]["notes"][0]
    with patch("supervisor.features.restore.core.history.HISTORY_RELEASES", 2):
        assert (
            "is older than the releases that hosts retain"
            in env.difference(past_time)["api"]["notes"][-1]
        )


@pytest.mark.simulation
def test_restore_reaches_further_back_than_the_configuration_history(env: RestoreHarness) -> None:
    env.configure("api", 'word = "old"\n')
    past_time = env.mark_restore_point()
    for number in range(RING_CONFIG_KEPT + 1):
        env.configure("api", f'word = "w{number}"\n')
    env.host.kill_supervisor()
    assert 1 not in env.host.send_command("config show", target="api")["versions"]
    env.restore(past_time)
    assert env.running("api") == Running(1, "old")


@pytest.mark.simulation
def test_random_moments_are_restored_exactly(tmp_path: Path) -> None:
    """benchmarks/restore/simulated.py runs the same check a thousand times."""
    # The helper asserts that each restore is exact. At least one must have had something to change.
    assert run_random_restores(tmp_path, 1, changes=5, moments=3)["differed"]


@pytest.mark.simulation
def test_failure_reason_does_not_leak_hidden_values(tmp_path: Path) -> None:
    with restore_harness(tmp_path) as env:
        text = {"type": "string"}
        env.load(
            "api",
            schema={
                "properties": {"word": text, "python": text},
                "additionalProperties": {"type": ["integer", "boolean"]},
            },
        )
        past_time = env.mark_restore_point()
        env.deploy("api", 2, body=b'word = "new"\n')
        user_toml = env.host.root.user_config("api")
        user_toml.parent.mkdir(parents=True, exist_ok=True)
        user_toml.write_text('other = "hidden-value"\n')
        with pytest.raises(ServiceError, match="other"):
            env.restore(past_time)
        assert "hidden-value" not in str(
            RemoteOperator(env.host, "view").send_command("deploy restore status")
        )


@pytest.mark.simulation
def test_operator_cannot_restore_a_secret_that_a_rollout_is_removing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The rollout may finish before the restore reaches that group."""
    monkeypatch.setenv("PLANTED", "value")
    with restore_harness(tmp_path, allowed_secrets=("env:PLANTED",)) as env:
        env.load("api")
        env.configure("api", 'key = { secret = "env:PLANTED" }\n')
        past_time = env.mark_restore_point()
        env.configure(
            "api", 'word = "new"\n', replace=True, wait_s=0, policy={"min_healthy_time": "3s"}
        )
        with pytest.raises(ConflictError, match="requires the administer role"):
            RemoteOperator(env.host, "operate").send_command("deploy restore", at=past_time)


def test_failure_to_store_one_history_does_not_block_other_groups(env: RestoreHarness) -> None:
    ring, put = env.host.internals.ring, env.host.internals.ring.put

    async def put_or_fail(key: str, body: bytes | None, **options: Any) -> Record:
        if key == "ring/history/api.default":
            raise LimitError("documents of the ring", "are too many")
        return await put(key, body, **options)

    with patch.object(ring, "put", put_or_fail):
        env.load("web")
        env.deploy("api", 2)
        env.mark_restore_point()
    assert "ring/history/web.default" in env.host.internals.records.keys("ring/history/")


@pytest.mark.simulation
def test_step_that_is_not_started_in_time_fails_the_restore(env: RestoreHarness) -> None:
    """While `_is_driver` returns False, no host advances the restore."""
    past_time = upgrade_both_groups(env)
    with patch.object(RestoreDriver, "_is_driver", return_value=False):
        env.restore(past_time, wait_s=0)
        env.host.wait(10)
    with (
        patch("supervisor.features.restore.driver.STEP_START_TIMEOUT_S", 5),
        pytest.raises(ServiceError, match="no host started this step within 5 s"),
    ):
        env.host.send_command("deploy restore status", wait_s=60)
    assert get_releases(env) == (2, 2)
    # Time spent in an earlier stage does not count toward the timeout.
    with patch("supervisor.features.restore.driver.STEP_START_TIMEOUT_S", 2):
        env.restore(past_time, policy={"min_healthy_time": "3s", "deadline": "20s"})
    assert get_releases(env) == (1, 1)


@pytest.mark.simulation
def test_restore_stops_if_a_restored_group_is_changed_again(env: RestoreHarness) -> None:
    past_time = upgrade_both_groups(env)
    env.restore(past_time, wait_s=0, policy={"min_healthy_time": "3s"})
    env.host.until("the first group is restored", lambda: get_releases(env) == (1, 2))
    with patch.object(RestoreDriver, "_is_driver", return_value=False):
        env.host.wait(6)
        env.deploy("api", 3, by="bob")
    with pytest.raises(ServiceError, match=r"bob@.* changed api.default after it was restored"):
        env.host.send_command("deploy restore status", wait_s=60)
    assert get_releases(env) == (3, 2)
