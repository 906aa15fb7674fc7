"""A restore in a ring with a host of the first release."""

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


def test_what_an_older_host_has_rolled_out_is_restored_on_it(
    first_release: Path,  # noqa: F811
    tmp_path: Path,
) -> None:
    """A newer host without the service keeps the history, and the older one stores that unread."""
    port, root = free_port(), Root(tmp_path / "old")
    lay_package(root, FIRST)
    beside = [f"--listen-gossip=127.0.0.1:{free_port()}", f"--peer=127.0.0.1:{port}"]
    with (
        supervised(
            Root(tmp_path / "new"), "--own-user", "--no-mdns", f"--listen-gossip=127.0.0.1:{port}"
        ) as new,
        supervised(
            root,
            "--own-user",
            "--no-mdns",
            *beside,
            stead=(python_for(first_release, tmp_path / "python"), *STEAD),
        ) as old,
    ):
        old.load("t/web", strategy="rolling", policy={"min_healthy_time": "1s"})
        old.until(
            "it has the history", lambda: old.ask("ring records", prefix="ring/history/")["rows"]
        )
        moment = int(clock.wall()) + 1
        new.until("the moment is over", lambda: clock.wall() > moment)
        old.ask(
            "deploy start", group="web.default", release=str(lay_package(root, SECOND)), wait_s=60
        )
        old.apply("web.default", 1, 'word = "second"\n', wait_s=60)
        new.until(
            "it knows the end",
            lambda: (
                "configuration 1" in (row := new.ask("deploy status")["groups"][0])["to"]
                and row["result"] == "done"
            ),
        )
        (row,) = new.ask("deploy restore difference", at=clock.format_timestamp(moment))["groups"]
        assert any("does not report whether" in note for note in row["notes"])
        new.ask("deploy restore", at=clock.format_timestamp(moment), wait_s=60)
        assert (old.row("web")["release"], old.notes("web")[-1]) == (FIRST, "start first")
