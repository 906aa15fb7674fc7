"""What hosts get from a channel before and after a change."""

from __future__ import annotations

import pytest

from depot.server.web.release_status import compute_status, select_pending
from hart.ident import Ident
from tests.support.depot.artifacts import RELEASE

OLD, NOW, NEW = (Ident("acme", "web", version, RELEASE) for version in ("1.0", "2.0", "10.0"))


@pytest.mark.parametrize(
    ("top", "inside", "yanked", "now", "without", "promoted"),
    [
        ([], False, False, None, None, NOW),
        ([OLD], False, False, OLD, OLD, NOW),
        ([NEW], False, False, NEW, NEW, NEW),
        ([OLD], False, True, OLD, OLD, OLD),
        ([NOW, OLD], True, False, NOW, OLD, NOW),
        ([NEW, NOW], True, False, NEW, NEW, NEW),
        ([NOW], True, False, NOW, None, NOW),
        ([OLD], True, True, OLD, OLD, OLD),
    ],
)
def test_a_release_knows_what_its_promotion_and_demotion_change(
    top: list[Ident],
    inside: bool,
    yanked: bool,
    now: Ident | None,
    without: Ident | None,
    promoted: Ident | None,
) -> None:
    at = compute_status(NOW, "stable", top, is_in_channel=inside, yanked=yanked)
    assert (at.current_release, at.release_if_demoted, at.release_if_promoted) == (
        now,
        without,
        promoted,
    )


def test_a_release_waits_while_it_is_newer_than_what_is_there() -> None:
    waiting = {
        ("stable", str(OLD)): ("ada",),
        ("stable", str(NEW)): ("bob",),
        ("dev", str(NEW)): ("ada",),
    }
    assert select_pending(waiting, {"stable": [NOW]}) == {("stable", "web"): (NEW, ("bob",))}
