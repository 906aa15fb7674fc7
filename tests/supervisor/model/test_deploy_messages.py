"""Tests for decoding rollout and secret replies from both current and older Stead versions."""

from steadlib.messages import to_plain
from supervisor.model.messages.config import StoredSecret
from supervisor.model.messages.deploy import GetRollout

RELEASE = "me/web/1.0.0/20260101000000"
# An older version sends only descriptive text. `because` shows that a user requested the rollback,
# and `from` names no release.
OLD_REPLY = {
    "group": "web.default",
    "change": "ab",
    "result": "rolled back",
    "because": "h1: rollback by ann",
    "from": "configuration 2",
    "desired": f"{RELEASE} with configuration 2",
}


def test_text_is_ignored_if_the_reply_has_the_fields() -> None:
    rollout = GetRollout.read_reply(
        {**OLD_REPLY, "from_release": RELEASE, "desired_release": "", "is_manual_rollback": False}
    )
    assert (rollout.from_release, rollout.desired_release, rollout.is_manual_rollback) == (
        RELEASE,
        "",
        False,
    )


def test_group_without_a_rollout_omits_the_rollout_keys() -> None:
    rollout = GetRollout.read_reply(
        {"group": "web.default", "result": "never changed", "open": False, "rows": []}
    )
    assert not {"revision", "from", "desired", "blocked_by", "ended"} & to_plain(rollout).keys()


def test_readers_of_a_secret_are_recognized_by_id() -> None:
    member = "ab" * 16
    assert StoredSecret("key", hosts=["any words"], by="ann", members=[member]).is_readable_by(
        member
    )
    assert not StoredSecret("key", hosts=["h1 (abababab)"], by="ann", members=[]).is_readable_by(
        member
    )
