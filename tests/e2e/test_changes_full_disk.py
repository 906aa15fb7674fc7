"""A disk that is full when its host has its turn: nothing that serves is stopped, everybody is
told, and it goes on when there is room.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.disks import fill, small_disk
from tests.support.fleet.fleet import GROUP, fleet

pytestmark = pytest.mark.slow


@pytest.fixture
def small(tmp_path: Path) -> Iterator[Path]:
    """The root of the first host, with room for its packages and for preparing."""
    with small_disk(tmp_path / "h1", "192m") as place:
        yield place


def test_a_turn_waits_for_room_on_the_disk(tmp_path: Path, small: Path) -> None:
    """The step is not taken before it is durable; the other hosts' status names host and cause."""
    with fleet(tmp_path, 2) as made:
        good = made.lay(2)
        made.watcher.ask("deploy hold", group=GROUP, by="ann")
        made.deploy(good)
        made.until(
            "both have prepared",
            lambda: [row["step"] for row in made.status()["rows"]] == ["prepared"] * 2,
        )
        hog = fill(small / "hog")
        made.watcher.ask("deploy lift", group=GROUP, by="ann")
        made.until("all are told", lambda: "no space left" in made.told())
        full = made.members[0]
        assert (full.row("web")["state"], made.status()["open"]) == ("ready", True)
        hog.unlink()
        assert made.until_over()["result"] == "done", made.told()
        assert made.all_serve(good)
