"""What each part of a restore does, and when the lead keeps the restore or returns from it."""

import pytest

from supervisor.fleet.core.data_reports import (
    FIRST_GENERATION,
    Generation,
    PendingRestore,
    RestoreSource,
    format_restore_token,
    format_return_token,
)
from supervisor.fleet.core.restore_rules import (
    ChangeStanding,
    PartAction,
    PartSituation,
    Watch,
    WatchedGroup,
    decide_part,
    judge_watch,
)
from supervisor.model.backups.tasks import RestorePoint, Stage

ID = "0123456789abcdef"
BEFORE = FIRST_GENERATION
RESTORED = Generation(1, f"replaced-{ID}@3f9c0a12")
RETURNED = Generation(2, format_return_token(ID))
PENDING = PendingRestore(id=ID, lead="db", lead_host="a", base=BEFORE, token=RESTORED.token)
OPEN, UNDONE, ENDED = ChangeStanding.OPEN, ChangeStanding.UNDONE, ChangeStanding.ENDED
WAIT, BEGIN, RETURN, FINISH = PartAction
LOST_LEAD = {"is_lead_reachable": False, "is_lead_active": False}


@pytest.mark.parametrize(
    ("known", "lead_known", "others", "action"),
    [
        (BEFORE, BEFORE, {"is_lead_active": False}, WAIT),
        (BEFORE, BEFORE, {"is_lead": True, "is_lead_active": False}, FINISH),
        (BEFORE, RESTORED, LOST_LEAD, BEGIN),
        (BEFORE, BEFORE, {"change": OPEN}, BEGIN),
        (BEFORE, RESTORED, {"change": UNDONE}, FINISH),
        (BEFORE, RESTORED, {"is_staged": False}, FINISH),
        (Generation(1, "moved"), RESTORED, {}, FINISH),
        (BEFORE, RETURNED, {}, FINISH),
        (RESTORED, RESTORED, {}, WAIT),
        (RESTORED, RESTORED, LOST_LEAD, WAIT),
        (RESTORED, RESTORED, {"is_lead_active": False}, FINISH),
        (RESTORED, RETURNED, {}, RETURN),
        (RESTORED, RETURNED, {"has_switched": False}, WAIT),
        (RESTORED, RESTORED, {"change": ENDED}, WAIT),
        (RESTORED, RESTORED, {"change": ENDED, **LOST_LEAD}, WAIT),
        (RESTORED, RESTORED, {"change": ENDED, "elapsed_s": 86400, **LOST_LEAD}, FINISH),
        (RESTORED, RESTORED, {"change": UNDONE}, WAIT),
        (RESTORED, RESTORED, {"change": UNDONE, **LOST_LEAD}, RETURN),
        (RESTORED, RESTORED, {"change": UNDONE, "is_taken_over": True, **LOST_LEAD}, FINISH),
        (RESTORED, RESTORED, {"change": OPEN, "elapsed_s": 86400}, FINISH),
        (RETURNED, RETURNED, {"has_switched": False}, WAIT),
        (RETURNED, RETURNED, {}, FINISH),
    ],
)
def test_a_part_follows_its_lead_or_its_change(known, lead_known, others, action):
    seen = PartSituation(pending=PENDING, known=known, lead_known=lead_known, **others)
    assert decide_part(seen) is action


@pytest.mark.parametrize(
    ("web", "times", "is_kept", "returns"),
    [
        ({"is_serving": True}, {"serving_s": 10}, True, False),
        ({"is_serving": True}, {"serving_s": 9}, False, False),
        ({"is_serving": True}, {"absent_s": {"web": 30}}, False, True),
        ({"is_serving": True, "is_migrating": True}, {"serving_s": 10}, False, False),
        ({"is_serving": True, "failure": "fails"}, {"serving_s": 10}, False, True),
        ({}, {"starting_s": 299}, False, False),
        ({}, {"starting_s": 300}, False, True),
    ],
)
def test_a_restore_stays_once_everything_serves(web, times, is_kept, returns):
    db = WatchedGroup(name="db", is_part=True, is_serving=True)
    result = judge_watch(Watch(groups=(db, WatchedGroup(name="web", **web)), **times))
    assert (result.is_kept, bool(result.failure)) == (is_kept, returns)


@pytest.mark.parametrize(
    ("at", "point", "source"),
    [
        (None, {"backup_id": "3f9c0a12"}, RestoreSource(backup_id="3f9c0a12")),
        (1800000000.25, {"is_from_log": True}, RestoreSource(at=1800000000.25)),
        (100.5, {"backup_id": "3f9c0a12", "later_backup_id": "77aa"}, RestoreSource(at=100.5)),
        (float("inf"), {"backup_id": "3f9c0a12"}, None),
        (None, {"backup_id": "3f9c0a12", "is_foreign": True}, None),
    ],
)
def test_a_generation_remembers_what_was_restored(at, point, source):
    chosen = RestorePoint(**{"backup_id": "", "at": 0.0} | point)
    token = format_restore_token(ID, Stage(service="db", at=at), chosen, is_recovery=True)
    generation = Generation(1, token)
    assert (generation.restore_id, generation.source, generation.is_recovery) == (ID, source, True)
    assert len(token) <= 64  # A directory's mark keeps no more.
