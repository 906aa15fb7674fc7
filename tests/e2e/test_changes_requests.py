"""Requests that come while a rollout goes back: they start afterwards, and the way back waits for
no lost host.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from steadlib.errors import ConflictError
from tests.support.aws.instances import crash
from tests.support.fleet.fleet import GROUP, fleet

pytestmark = pytest.mark.slow

FIRST = "t/web/1.0/20260101000001"


def test_configuration_that_comes_during_a_way_back_starts_afterwards(tmp_path: Path) -> None:
    """One host is lost in its turn. The others serve the last good release meanwhile, and the
    request is not lost.
    """
    with fleet(tmp_path, 3, deadline="20s", min_healthy_time="0.5s") as made:
        bad = made.lay(2, fails="sickens", after_s=4.0)
        made.deploy(bad)
        made.until(
            "the second has its turn",
            lambda: [row["step"] for row in made.status()["rows"]][:2] == ["done", "switching"],
        )
        lost = made.named(made.status()["rows"][1]["host"])
        crash(lost)
        living = [host for host in made.members if host is not lost]
        made.until("it goes back", lambda: made.status(living[0])["result"] == "turning back")

        said = living[0].ask(
            "config apply", group=GROUP, body=b'word = "later"\n', by="ann", wait_s=0
        )
        assert said["change"]["result"] == "turning back"
        assert said["change"]["next"].startswith("configuration 1, requested by ann@")
        with pytest.raises(ConflictError, match="is quarantined"):
            living[1].ask("deploy start", group=GROUP, release=bad, by="bob")
        made.until(
            "the living serve the first release",
            lambda: {host.row("web")["release"] for host in living} == {FIRST},
        )
        made.until("they are ready", lambda: all(host.row("web")["ready"] for host in living))

        made.until(
            "the request has begun", lambda: made.status()["to"] == f"{FIRST} with configuration 1"
        )
        assert made.status()["next"] is None
        made.boot(lost)
        assert made.until_over()["result"] == "done", made.told()
        assert made.all_serve(FIRST)
        assert [
            host.ask("config show", target=GROUP)["config"]["word"] for host in made.members
        ] == ["later"] * 3
        history = made.watcher.ask("deploy history", group=GROUP)["rows"]
        assert [row["result"] for row in history] == ["done", "rolled back"]
