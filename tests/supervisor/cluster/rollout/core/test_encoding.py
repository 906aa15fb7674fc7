"""Every field of a rollout's records survives encoding, and text from other hosts is bounded."""

from dataclasses import replace

import pytest
from msgspec import structs

from steadlib import limits
from steadlib.limits import ROLLOUT_ID_MAX, ROLLOUT_REASON_MAX
from steadlib.wire import decode, encode
from supervisor.cluster.rollout.core import document
from supervisor.cluster.rollout.core.alarms import (
    Alarm,
    AlarmState,
    RolloutAlarmReading,
    find_alarm_blocker,
    find_alarm_failure,
    format_alarms,
)
from supervisor.cluster.rollout.core.document import (
    HOST_NAME_MAX,
    Mode,
    QuarantinedRelease,
    Result,
    RolloutOutcome,
    RosterEntry,
)
from supervisor.cluster.rollout.core.steps import MemberReport, RevisionId, RolloutStep
from supervisor.cluster.rollout.core.target import ANY_STATE, RolloutTarget
from supervisor.gossip.records.records import content_hash
from supervisor.model.groups.config import HASH_BYTES
from supervisor.model.groups.packed_rollout import PACKED
from supervisor.model.traffic.tally import Tally
from tests.support.explanations import assert_mentions, raises_explained
from tests.support.rollouts.decision_inputs import DONE, IDS, NEW, OLD, OTHER, ROLLOUT
from tests.support.rollouts.records import make_rollout_record
from tests.support.time_zone import five_hours_behind_utc

HASH, OTHER_HASH = "aa" * HASH_BYTES, "bb" * HASH_BYTES


def make_rollout(excess=0):
    """Return a rollout that sets every field, with texts that are `excess` bytes too long."""
    name, reason = "n" * (HOST_NAME_MAX + excess), "r" * (ROLLOUT_REASON_MAX + excess)
    return replace(
        ROLLOUT,
        id="i" * ROLLOUT_ID_MAX,
        attempt=2,
        target=RolloutTarget(NEW.release, 2, HASH),
        base=RolloutTarget(None, 1, OTHER_HASH),
        roster=(RosterEntry(IDS[0], name, 3),),
        mode=Mode.PAUSED,
        urgent=True,
        result=Result.DONE,
        outcomes=(RolloutOutcome(IDS[0], name, RolloutStep.FAILED, reason),),
        skipped=(RolloutOutcome(IDS[1], name, document.SKIPPED, reason),),
        left_out=(RolloutOutcome(IDS[2], name, document.LEFT_OUT, reason),),
        unnamed_count=4,
        quarantine=(
            QuarantinedRelease(OLD.release, reason, 1.0, by_restore=True),
            QuarantinedRelease(OTHER.release, reason, 2.0, by_command=True),
        ),
        author="n" * (limits.GROUP_AUTHOR_MAX + excess),
        proposal_reason=reason,
        command_reason=reason,
        alarm_reason=reason,
        replaced_steps_summary=reason,
        proposed_at=5.0,
        ended_at=6.0,
        channel_head=NEW.release,
        replaced_ids=("w" * ROLLOUT_ID_MAX,),
        base_proven=True,
        base_never_served=True,
        previous_revision=3,
    )


def make_report(excess=0):
    reason = "r" * (ROLLOUT_REASON_MAX + excess)
    return structs.replace(
        DONE,
        revision_id=RevisionId(5, bytes(16)),
        rollout_id="i" * ROLLOUT_ID_MAX,
        reason=reason,
        turn_began_at=3.0,
        earlier_failure=(str(OTHER.release), reason),
        failed=True,
        is_failure_inherited=True,
        initialized=True,
        never_served=True,
        fails_with_base=True,
        in_health_check_period=True,
        traffic=Tally(is_final=True),
    )


def make_reading(excess=0):
    text_max = limits.ROLLOUT_ALARM_TEXT_MAX
    alarm = Alarm("n" * text_max, AlarmState.ALARM, 1.0, "r" * (text_max + excess))
    return RolloutAlarmReading(
        rollout_id="x", read_at=2.0, alarms=(alarm,), read_error="r" * (ROLLOUT_REASON_MAX + excess)
    )


def read_rollout(body):
    record = make_rollout_record(body)
    rollout = document.read(record, ROLLOUT.group)
    assert rollout.revision_id == (5, content_hash(record))
    return replace(rollout, revision_id=ROLLOUT.revision_id)


def read_report(body):
    return MemberReport.parse(body, "the report")


def lengthen_texts(value):
    if isinstance(value, dict):
        return {key: lengthen_texts(item) for key, item in value.items()}
    if isinstance(value, list):
        return [lengthen_texts(item) for item in value]
    return value * 2 if isinstance(value, str) and value.startswith(("nn", "rr")) else value


def damage(value, fields):
    return encode(decode(value.body(), thing="body") | fields)


@pytest.mark.parametrize(
    ("make", "read"),
    [
        (make_rollout, read_rollout),
        (make_report, read_report),
        (make_reading, RolloutAlarmReading.parse),
    ],
)
def test_all_fields_round_trip_and_both_sides_truncate_texts(make, read):
    body = make().body()
    assert read(body) == make()
    assert make(excess=1).body() == body
    assert read(encode(lengthen_texts(decode(body, thing="body")))) == make()


def test_configuration_hashes_round_trip():
    rollout = read_rollout(make_rollout().body())
    assert (rollout.target.config_hash, rollout.base.config_hash) == (HASH, OTHER_HASH)


def test_a_failed_rollout_is_stored_as_a_rollback_without_the_hosts_that_it_left_out():
    failed = replace(make_rollout(), result=Result.FAILED)
    assert decode(failed.body(), thing="body")["result"] == Result.ROLLED_BACK
    assert read_rollout(failed.body()) == replace(failed, left_out=(), unnamed_count=0)


def test_only_the_first_reasons_are_stored_in_full():
    kept = limits.ROLLOUT_REASONS_KEPT
    steps = [
        RolloutStep.DONE,
        RolloutStep.REVERTED,
        RolloutStep.WITHDRAWN,
        *[RolloutStep.FAILED] * kept,
    ]
    rollout = replace(
        ROLLOUT, outcomes=tuple(RolloutOutcome(IDS[0], "h1", step, "r" * 99) for step in steps)
    )
    lengths = [len(outcome.reason) for outcome in read_rollout(rollout.body()).outcomes]
    assert lengths == [0, 99, 0, *[99] * (kept - 1), document.SHORT_REASON_MAX]


@pytest.mark.parametrize(
    "fields",
    [
        {"id": ""},
        {"id": "i" * (ROLLOUT_ID_MAX + 1)},
        {"attempt": True},
        {"why": "r" * (2 * ROLLOUT_REASON_MAX + 1)},
        {"result": "unknown"},
        {"policy": 1},
        {PACKED: 1},
        {"target": [None]},
        {"base": [None, "1"]},
        {"left_out": 1},
        {"roster": 1},
        {"roster": [[IDS[0], 1]]},
        {"roster": [[IDS[0], "h1", -1]]},
        {"roster": [[IDS[0], "h1", True]]},
        {"roster": [[IDS[0], "h1"]] * 2},
        {"outcomes": [[b"", "h1", "done", ""]]},
        {"outcomes": [[IDS[0], "h1", 1, ""]]},
        {"quarantine": 1},
        {"quarantine": [[1, "", 1]]},
        {"quarantine": [[str(NEW.release), 1, 1]]},
        {"quarantine": [[str(NEW.release), "", ""]]},
    ],
)
def test_a_malformed_rollout_is_explained(fields):
    body = damage(ROLLOUT, fields)
    with raises_explained("format", ROLLOUT.group, has_advice="result" in fields) as caught:
        read_rollout(body)
    assert document.read_or_none(make_rollout_record(body), ROLLOUT.group) == (
        None,
        str(caught.value),
    )


@pytest.mark.parametrize(
    "fields",
    [
        {"mark": 1},
        {"mark": [1]},
        {"mark": ["1", b""]},
        {"mark": [1, ""]},
        {"mark": [1, bytes(17)]},
        {"change": 1},
        {"change": "i" * (ROLLOUT_ID_MAX + 1)},
        {"attempt": "1"},
        {"because": 1},
        {"step": "unknown"},
    ],
)
def test_a_malformed_report_is_explained(fields):
    with raises_explained("format", thing="the report", has_advice=False):
        read_report(damage(DONE, fields))


def test_oversized_records_are_refused():
    padding = {"padding": [bytes(limits.RING_FACT_MAX)] * 9}
    with raises_explained("limit", ROLLOUT.group, has_advice=False):
        read_rollout(damage(ROLLOUT, padding))
    with raises_explained("limit", thing="the report", has_advice=False):
        read_report(damage(DONE, padding))
    assert RolloutAlarmReading.parse(damage(make_reading(), padding)) is None


def test_invalid_optional_fields_are_ignored():
    fields = {
        "after": "3",
        "left_out_count": -1,
        "replaced": [1, "i" * (ROLLOUT_ID_MAX + 1)],
        "base_hash": HASH,
    }
    assert read_rollout(damage(ROLLOUT, fields)).body() == ROLLOUT.body()
    assert read_report(damage(DONE, {"bad": ["no ident", ""]})) == DONE


def test_states_differ_by_their_hashes_only_if_both_have_one():
    plain, hashed, rival = (RolloutTarget(NEW.release, 1, text) for text in ("", HASH, OTHER_HASH))
    assert hashed == plain == rival != hashed
    assert plain.config_id != replace(plain, config=2).config_id
    filled = plain.with_hash_from([plain, replace(rival, config=2), hashed])
    for state in (filled, ANY_STATE.with_defaults(hashed), hashed.with_defaults(rival)):
        assert (state, state.config_hash) == (hashed, HASH)
    assert plain.with_hash_from([]).config_hash == ""


def test_each_state_has_its_own_description():
    states = [
        ANY_STATE,
        RolloutTarget(None, 0),
        RolloutTarget(None, 7),
        NEW,
        replace(NEW, config=7),
    ]
    assert len(set(map(str, states))) == len(states)
    assert_mentions(" ".join(map(str, states)), NEW.release, 7)
    assert str(NEW) == str(NEW.release)


def test_a_reading_is_news_unless_only_its_time_differs():
    reading = make_reading()
    assert reading.has_same_content(structs.replace(reading, read_at=9))
    assert not reading.has_same_content(None)
    for change in ({"rollout_id": "y"}, {"alarms": ()}, {"read_error": ""}):
        assert not reading.has_same_content(structs.replace(reading, **change))


@five_hours_behind_utc()
def test_an_alarm_is_shown_with_its_name_time_and_reason():
    alarm = Alarm("errors", AlarmState.ALARM, 61.0, "too many")
    reading = RolloutAlarmReading(rollout_id="x", read_at=99, alarms=(alarm,))
    assert_mentions(find_alarm_failure(reading, 60), "errors", "00:01:01", "too many")
    assert find_alarm_failure(reading, 61) == format_alarms(None) == ""
    assert_mentions(format_alarms(reading), "errors", AlarmState.ALARM)
    assert_mentions(find_alarm_blocker(("errors",), None), "errors")
    assert "errors" not in find_alarm_blocker(("errors", "latency"), None)
