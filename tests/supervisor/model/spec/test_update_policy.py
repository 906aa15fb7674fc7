"""Tests for parsing and validating the policy that controls a service's rolling updates.

The second argument of each parser only names the input in error messages. An error's `next` is its
hint. The `absent` policy says whether a rollout waits for unreachable members or skips them.
"""

import pytest

from steadlib.errors import FormatError
from supervisor.model.spec.update_policy import AbsentPolicy, Amount, Policy, read, validate_policy
from tests.support.errors import raises_error


@pytest.mark.parametrize(
    ("text", "total", "members"),
    [("1", 9, 1), ("3", 2, 3), ("25%", 9, 2), ("10%", 5, 1), ("100%", 7, 7)],
)
def test_amount_is_a_count_or_percentage_and_at_least_one(
    text: str, total: int, members: int
) -> None:
    """With zero members per batch, a rollout would never progress."""
    amount = Amount.parse(text, "max_unavailable")
    assert amount.count_for_group(total) == members
    assert str(amount) == text


@pytest.mark.parametrize("text", ["0", "-1", "101%", "%", "two", "1.5", "", "9" * 30, True, None])
def test_invalid_amount_is_rejected_with_a_hint(text: object) -> None:
    with pytest.raises(FormatError, match="not a valid member count") as caught:
        Amount.parse(text, "max_unavailable")
    assert caught.value.next


@pytest.mark.parametrize("text", ["wait", "skip-after 10m up to 10%", "skip-after 1h30m up to 2"])
def test_absent_member_policy_round_trips(text: str) -> None:
    assert str(AbsentPolicy.parse(text, "absent")) == text


@pytest.mark.parametrize(
    "text", ["skip", "skip-after", "skip-after 5s up to 10%", "skip-after 10m up to 0", 3, None]
)
def test_invalid_or_too_short_absent_policy_is_rejected(text: object) -> None:
    """Within the first minute, the member may still finish its step."""
    with pytest.raises(FormatError):
        AbsentPolicy.parse(text, "absent")


def test_policy_round_trips_and_omits_defaults() -> None:
    assert Policy().to_table() == {}
    table = {
        "canary": 1,
        "max_unavailable": "25%",
        "min_healthy_time": "30s",
        "deadline": "10m",
        "progress_deadline": "1h",
        "failure_budget": 2,
        "auto_rollback": False,
        "windows": ["mon-fri 09:00-17:00 Europe/Berlin"],
        "absent": "skip-after 10m up to 10%",
        "approve": True,
    }
    policy = read(table, "spec: update")
    assert policy.to_table() == table
    assert Policy.from_wire({**table, "of a later release": 1}, "change") == policy
    assert "25% at a time" in policy.describe()


@pytest.mark.parametrize(
    ("table", "key"),
    [
        ({"canary": -1}, "canary"),
        ({"canary": "many"}, "canary"),
        ({"failure_budget": True}, "failure_budget"),
        # The deadline must exceed the minimum healthy time, which is 10 s by default.
        ({"deadline": "5s"}, "deadline"),
        ({"min_healthy_time": "soon"}, "min_healthy_time"),
        ({"min_healthy_time": "9000d"}, "min_healthy_time"),
        ({"auto_rollback": "yes"}, "auto_rollback"),
        ({"windows": "always"}, "windows"),
        ({"windows": ["sometimes"]}, "windows"),
        ({"max_unavailabel": 1}, "max_unavailabel"),
    ],
)
def test_invalid_policy_error_names_the_key(table: dict[str, object], key: str) -> None:
    with pytest.raises(FormatError) as caught:
        read(table, "spec: update")
    assert key in str(caught.value)


def test_omitted_keys_keep_their_previous_values() -> None:
    """`svc load --force` changes only the options that it is given."""
    before = read({"canary": 2, "deadline": "10m"}, "x")
    # The canary count returns to its default of 0, and the deadline is kept.
    assert read({"canary": 0}, "x", before) == read({"deadline": "10m"}, "x")


def test_unknown_time_zone_is_rejected_from_users_but_not_peers() -> None:
    """A host without time zone data must still read the policies of other hosts."""
    table = {"windows": ["daily 01:00-02:00 Mars/Olympus"]}
    assert Policy.from_wire(table, "change").windows
    with raises_error("format", thing="time zone 'Mars/Olympus'"):
        validate_policy(read(table, "policy"), "policy")


def test_skip_after_must_be_at_least_twice_the_deadline() -> None:
    """An update and its rollback can each take one deadline."""
    assert (
        validate_policy(
            read({"deadline": "5m", "absent": "skip-after 10m up to 10%"}, "policy"), "policy"
        ).absent.after_s
        == 600
    )
    with raises_error("format", thing="policy: absent skip-after 10m up to 10%") as caught:
        validate_policy(
            read({"deadline": "6m", "absent": "skip-after 10m up to 10%"}, "policy"), "policy"
        )
    assert "skip-after 12m" in str(caught.value.next)
