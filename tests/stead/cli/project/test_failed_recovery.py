"""A resumed recovery is undone like its first attempt, unless the project has worked meanwhile."""

from unittest.mock import Mock

import pytest

from stead.cli.project.failed_recovery import is_recovery_on_trial
from supervisor.fleet.core.project_history import Entry
from supervisor.fleet.core.unfinished_restore import UnfinishedRestore
from supervisor.fleet.project_messages import ProjectHistory


@pytest.mark.parametrize(
    ("earlier_revision", "failures", "is_changing", "is_on_trial"),
    [
        pytest.param(0, [False], True, True, id="starting"),
        pytest.param(0, [True, True], False, True, id="failed"),
        pytest.param(0, [False], False, False, id="has worked"),
        pytest.param(0, [False, False], True, False, id="has worked, and is changing"),
        pytest.param(4, [True], False, False, id="surviving ring"),
    ],
)
def test_only_a_project_that_has_never_worked_is_on_trial(
    earlier_revision, failures, is_changing, is_on_trial
):
    connections = Mock()
    connections.read_fleet.return_value.unfinished_restore = UnfinishedRestore(
        wish="",
        at=0.0,
        revision=earlier_revision,
        generations={},
        is_recovery=True,
        backup_id="1",
        moments={},
    )
    connections.open_member.return_value.send.return_value = ProjectHistory(
        revision=len(failures),
        entries=[Entry(release="", has_failed=has_failed) for has_failed in failures],
        is_changing=is_changing,
        revertible_to=None,
    )

    assert is_recovery_on_trial(connections, "root@a") is is_on_trial
