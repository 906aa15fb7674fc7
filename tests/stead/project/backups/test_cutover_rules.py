"""Tests of the decision to commit or roll back a cutover, the switch to restored data.

One host, the coordinator, decides from its journal and from any outcome that was already published.
`is_exchanged` means that the restored data is in place.
"""

import pytest

from stead.project.backups.cutover_rules import (
    Checkpoint,
    Journal,
    Outcome,
    decide_as_coordinator,
    undo_own_writes,
)
from supervisor.fleet.core.project_record import Restore


@pytest.mark.parametrize(
    ("state", "published", "is_ready", "outcome"),
    [
        ({"is_exchanged": True}, None, True, Outcome.COMMITTED),
        ({"is_exchanged": True}, None, False, Outcome.ROLLED_BACK),
        ({}, None, True, Outcome.ROLLED_BACK),
        ({"is_exchanged": True}, Outcome.ROLLED_BACK, True, Outcome.ROLLED_BACK),
        ({"is_exchanged": True, "outcome": "committed"}, None, False, Outcome.COMMITTED),
    ],
)
def test_cutover_commits_only_if_application_is_ready_with_restored_data(
    state, published, is_ready, outcome
) -> None:
    """An outcome that was already recorded or published is final."""
    journal = Journal(
        id="1",
        by="ann",
        coordinator="a",
        is_coordinator=True,
        load=[],
        services=[],
        groups={},
        record={},
        **state,
    )
    assert (
        decide_as_coordinator(journal, published, ready_release="a/a/1/1" if is_ready else "")
        is outcome
    )


@pytest.mark.parametrize(
    ("ready_release", "outcome"), [("a/a/1/1", Outcome.COMMITTED), ("a/a/2/2", Outcome.ROLLED_BACK)]
)
def test_cutover_commits_only_if_expected_release_is_ready(ready_release, outcome) -> None:
    journal = Journal(
        id="1",
        by="ann",
        coordinator="a",
        is_coordinator=True,
        load=[],
        services=[],
        groups={},
        record={},
        restore=Restore(id="1", backup="3f9c0a12", release="a/a/1/1"),
        is_exchanged=True,
    )
    assert decide_as_coordinator(journal, None, ready_release=ready_release) is outcome


def test_a_returning_coordinator_reverts_only_its_own_writes() -> None:
    # `checkpoint` has the settings from before the restore. Another host changed `token` later.
    checkpoint = Checkpoint(config="old", secrets={"deleted": "old", "token": "old"}, files={})
    current = Checkpoint(config="restored", secrets={"token": "later"}, files={"motd": "restored"})
    reverted = undo_own_writes(
        current, checkpoint, own_writes=["config", "secret/deleted", "file/motd"]
    )
    assert reverted == Checkpoint(
        config="old", secrets={"deleted": "old", "token": "later"}, files={}
    )
    assert undo_own_writes(current, checkpoint, own_writes=[]) == current
