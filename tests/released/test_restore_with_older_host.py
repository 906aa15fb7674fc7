"""Test rollout restore in a ring (cluster) where one host runs Stead's first release."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from supervisor.base import clock
from tests.support.ports import free_port
from tests.support.released.releases import STEAD, first_release, write_python_wrapper  # noqa: F401  the fixture
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

FIRST, SECOND = (f"t/web/1.0/2026010100000{number}" for number in range(2))


def test_restore_reverts_rollouts_on_an_older_host(
    first_release: Path,  # noqa: F811
    tmp_path: Path,
) -> None:
    """The newer host runs no service but records the history. The older host only replicates it."""
    port, root = free_port(), Root(tmp_path / "old")
    install_package(root, FIRST)
    join_options = [f"--listen-gossip=127.0.0.1:{free_port()}", f"--peer=127.0.0.1:{port}"]
    with (
        run_supervisor(
            Root(tmp_path / "new"), "--own-user", "--no-mdns", f"--listen-gossip=127.0.0.1:{port}"
        ) as new,
        run_supervisor(
            root,
            "--own-user",
            "--no-mdns",
            *join_options,
            stead=(write_python_wrapper(first_release, tmp_path / "python"), *STEAD),
        ) as old,
    ):
        old.load("t/web", strategy="rolling", policy={"min_healthy_time": "1s"})
        old.until(
            "the older host has the history",
            lambda: old.send_command("ring records", prefix="ring/history/")["rows"],
        )
        restore_time = int(clock.wall()) + 1
        new.until("the restore time is in the past", lambda: clock.wall() > restore_time)
        old.send_command(
            "deploy start",
            group="web.default",
            release=str(install_package(root, SECOND)),
            wait_s=60,
        )
        old.apply("web.default", 1, 'word = "second"\n', wait_s=60)
        new.until(
            "the newer host sees that the rollout is done",
            lambda: (
                "configuration 1" in (row := new.send_command("deploy status")["groups"][0])["to"]
                and row["result"] == "done"
            ),
        )
        (row,) = new.send_command(
            "deploy restore difference", at=clock.format_timestamp(restore_time)
        )["groups"]
        # The preview warns that the older host reports less information.
        assert any("does not report whether" in note for note in row["notes"])
        new.send_command("deploy restore", at=clock.format_timestamp(restore_time), wait_s=60)
        # The service has restarted with the first release and the default setting, word = "first".
        assert (old.service_status("web")["release"], old.recorded_events("web")[-1]) == (
            FIRST,
            "start first",
        )
