"""Test point-in-time restore in a ring (cluster) where one host runs Stead's first release."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from supervisor.base import clock
from tests.support.ports import free_port
from tests.support.released.releases import STEAD, first_release, python_for  # noqa: F401  the fixture
from tests.support.supervisor.real_supervisor import lay_package, supervised

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

FIRST, SECOND = (f"t/web/1.0/2026010100000{number}" for number in range(2))


def test_restore_reverts_rollouts_on_an_older_host(
    first_release: Path,  # noqa: F811
    tmp_path: Path,
) -> None:
    """The newer host runs no service but records the history. The older host only replicates it."""
    port, root = free_port(), Root(tmp_path / "old")
    lay_package(root, FIRST)
    join_options = [f"--listen-gossip=127.0.0.1:{free_port()}", f"--peer=127.0.0.1:{port}"]
    with (
        supervised(
            Root(tmp_path / "new"), "--own-user", "--no-mdns", f"--listen-gossip=127.0.0.1:{port}"
        ) as new,
        supervised(
            root,
            "--own-user",
            "--no-mdns",
            *join_options,
            stead=(python_for(first_release, tmp_path / "python"), *STEAD),
        ) as old,
    ):
        old.load("t/web", strategy="rolling", policy={"min_healthy_time": "1s"})
        old.until(
            "the older host has the history",
            lambda: old.ask("ring records", prefix="ring/history/")["rows"],
        )
        restore_time = int(clock.wall()) + 1
        new.until("the restore time is in the past", lambda: clock.wall() > restore_time)
        old.ask(
            "deploy start", group="web.default", release=str(lay_package(root, SECOND)), wait_s=60
        )
        old.apply("web.default", 1, 'word = "second"\n', wait_s=60)
        new.until(
            "the newer host sees that the rollout is done",
            lambda: (
                "configuration 1" in (row := new.ask("deploy status")["groups"][0])["to"]
                and row["result"] == "done"
            ),
        )
        (row,) = new.ask("deploy restore difference", at=clock.format_timestamp(restore_time))[
            "groups"
        ]
        assert any("does not report whether" in note for note in row["notes"])
        new.ask("deploy restore", at=clock.format_timestamp(restore_time), wait_s=60)
        assert (old.row("web")["release"], old.notes("web")[-1]) == (FIRST, "start first")
