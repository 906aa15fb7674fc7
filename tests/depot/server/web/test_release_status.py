"""Tests for predicting which release a channel serves after a promotion or demotion."""

from __future__ import annotations

import pytest

from depot.server.web.release_status import compute_status, select_pending
from hart.ident import Ident
from tests.support.depot.artifacts import RELEASE

# SELECTED is the release to promote or demote. A channel serves its newest release that is not
# yanked (withdrawn).
OLD, SELECTED, NEW = (Ident("acme", "web", version, RELEASE) for version in ("1.0", "2.0", "10.0"))


@pytest.mark.parametrize(
    ("latest_releases", "is_in_channel", "yanked", "current", "if_demoted", "if_promoted"),
    [
        # SELECTED is not in the channel. Promoting it has an effect unless the channel has a newer
        # one.
        ([], False, False, None, None, SELECTED),
        ([OLD], False, False, OLD, OLD, SELECTED),
        ([NEW], False, False, NEW, NEW, NEW),
        # Promoting a yanked release has no effect.
        ([OLD], False, True, OLD, OLD, OLD),
        # SELECTED is in the channel. Demoting it has an effect only if it is the newest release.
        ([SELECTED, OLD], True, False, SELECTED, OLD, SELECTED),
        ([NEW, SELECTED], True, False, NEW, NEW, NEW),
        ([SELECTED], True, False, SELECTED, None, SELECTED),
        # SELECTED is in the channel but yanked, so it is never served.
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
    # The keys are (channel, release), and the values are the approvers.
    approvals = {
        ("stable", str(OLD)): ("ada",),
        ("stable", str(NEW)): ("bob",),
        ("dev", str(NEW)): ("ada",),
    }
    # `stable` serves 2.0, so only 10.0 is pending. `dev` is not among the requested channels.
    assert select_pending(approvals, {"stable": [SELECTED]}) == {("stable", "web"): (NEW, ("bob",))}
