"""A damaged backup does not keep `stead apply` from reading an earlier one."""

import pytest

from steadlib.errors import UnavailableError
from supervisor.backups.worker.restoring import read_first_intact
from supervisor.model.backups.tasks import NewestBackup, SavedGroup


def read(moment):
    if moment is None:
        raise UnavailableError("the backups", "damaged")
    return NewestBackup(at=moment, has_data=True, group=SavedGroup())


@pytest.mark.parametrize(
    ("snapshots", "moment", "problem"), [([3, 2], 3, ""), ([None, 2, 1], 2, "damaged")]
)
def test_the_newest_intact_backup_is_read(snapshots, moment, problem):
    backup = read_first_intact(snapshots, read)
    assert (backup.at, backup.problem) == (moment, problem)


def test_the_error_has_advice_if_no_backup_is_intact():
    with pytest.raises(UnavailableError) as caught:
        read_first_intact([None, None], read)
    assert caught.value.next
