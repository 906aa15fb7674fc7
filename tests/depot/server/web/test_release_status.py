"""Tests for predicting which release a channel serves after a promotion or demotion."""

from __future__ import annotations

import pytest

from depot.server.web.release_status import compute_status, select_pending
from hart.ident import Ident
from tests.support.depot.artifacts import RELEASE

OLD, SELECTED, NEW = (Ident("acme", "web", version, RELEASE) for version in ("1.0", "2.0", "10.0"))


@pytest.mark.parametrize(
    ("latest_releases", "is_in_channel", "yanked", "current", "if_demoted", "if_promoted"),
    [
        ([], False, False, None, None, SELECTED),
        ([OLD], False, False, OLD, OLD, SELECTED),
        ([NEW], False, False, NEW, NEW, NEW),
        ([OLD], False, True, OLD, OLD, OLD),
        ([SELECTED, OLD], True, False, SELECTED, OLD, SELECTED),
        ([NEW, SELECTED], True, False, NEW, NEW, NEW),
        ([SELECTED], True, False, SELECTED, None, SELECTED),
        ([OLD], True, True, OLD, OLD, OLD),
    ],
)
def test_status_predicts_the_effect_of_promotion_and_demotion(
    latest_releases: list[Ident],
    is_in_channel: bool,
    yanked: bool,
    current: Ident | None,
    if_demoted: Ident | None,
    if_promoted: Ident | None,
) -> None:
    status = compute_status(
        SELECTED, "stable", latest_releases, is_in_channel=is_in_channel, yanked=yanked
    )
    assert (status.current_release, status.release_if_demoted, status.release_if_promoted) == (
        current,
        if_demoted,
        if_promoted,
    )


def test_approval_is_pending_only_for_a_release_newer_than_the_channels_latest() -> None:
    approvals = {
        ("stable", str(OLD)): ("ada",),
        ("stable", str(NEW)): ("bob",),
        ("dev", str(NEW)): ("ada",),
    }
    assert select_pending(approvals, {"stable": [SELECTED]}) == {("stable", "web"): (NEW, ("bob",))}
