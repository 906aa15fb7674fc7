"""The plan and the result of a fleet's restore name the writes that it does not bring back."""

import pytest

from stead.plan.restore_plan import RestorePart, describe_part, describe_result
from supervisor.fleet.core.data_reports import TEXT_MAX
from supervisor.fleet.data.messages import RestoreService
from supervisor.fleet.data.obstacle_texts import describe_restore
from supervisor.model.backups.moments import describe_moment
from supervisor.model.backups.tasks import RestorePoint

COMBINED = {"backup_id": "earlier", "at": 100.0, "files_at": 150.0, "later_backup_id": "later"}


def build_part(point, **wish):
    request = RestoreService(service="db", **wish)
    return RestorePart(host="h1", request=request, subject="db", point=point)


def test_files_from_two_backups_name_the_period_that_may_be_incomplete():
    text = describe_part(build_part(RestorePoint(**COMBINED), at=150.0))
    assert f"between {describe_moment(100)} and {describe_moment(150)}" in text


def test_the_longest_description_fits_into_a_fact():
    point = RestorePoint(**COMBINED, host="h" * 64, source="s" * 200, notes=["n" * 2000])
    assert len(describe_restore(point)) <= TEXT_MAX


@pytest.mark.parametrize("is_latest", [True, False])
def test_the_end_of_the_log_names_the_cut_off_that_the_replay_has_found(is_latest):
    planned, replayed = (RestorePoint(backup_id="", at=at, is_from_log=True) for at in (100, 130))
    part = build_part(planned, is_latest=is_latest)

    assert (f"{describe_moment(100)} or later" in describe_part(part)) == is_latest
    assert describe_result(part, replayed).count(describe_moment(130)) == 1 + is_latest
