"""Tests for choosing the ring member that polls EC2, and for removing terminated members.

Each member publishes a record that describes its instance. A, B and C are member IDs.
The poller queries a `--join` source for new peers, and the checker looks up the instances of
unreachable members. Each task goes to the lowest ID for which it works.
"""

import pytest

from steadlib.wire import encode
from supervisor.features.clouds.aws.join.core.instances import (
    UNLISTED_TIMEOUT_S,
    MemberInstance,
    decode_record,
    find_terminated,
    is_designated_checker,
    is_designated_poller,
)
from supervisor.features.clouds.aws.join.core.polling import compute_poll_interval_s

A, B, C = (bytes([number]) * 16 for number in (1, 2, 3))


def make_instance(
    instance="i-1", *, region="eu-west-1", account="123456789012", sources=("s",), checks=True
):
    return MemberInstance(
        instance=instance,
        region=region,
        account=account,
        working_sources=sources,
        last_check_succeeded=checks,
    )


def test_instance_record_round_trips():
    assert decode_record(make_instance().write()) == make_instance()


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\xc1",
        encode([]),
        encode({"instance": "i-1"}),
        make_instance("x; reboot").write(),
        make_instance(region="").write(),
        make_instance(account="me").write(),
    ],
)
def test_invalid_instance_record_is_ignored(body):
    assert decode_record(body) is None


def test_only_the_first_member_polls_a_source():
    assert [
        is_designated_poller(
            member, {A: make_instance(), B: make_instance(), C: make_instance()}, source="s"
        )
        for member in (A, B, C)
    ] == [
        True,
        False,
        False,
    ]


def test_next_member_polls_if_the_source_fails_on_the_first():
    assert [
        is_designated_poller(
            member,
            {A: make_instance(sources=()), B: make_instance(), C: make_instance()},
            source="s",
        )
        for member in (B, C)
    ] == [True, False]


def test_pollers_are_chosen_per_region_and_account_and_checkers_per_account():
    alive_members = {
        A: make_instance(),
        B: make_instance(region="us-east-1"),
        C: make_instance(account="210987654321"),
    }
    assert all(is_designated_poller(member, alive_members, source="s") for member in alive_members)
    assert [is_designated_checker(member, alive_members) for member in alive_members] == [
        True,
        False,
        True,
    ]


def test_next_member_checks_instances_if_the_first_members_check_failed():
    assert [
        is_designated_checker(member, {A: make_instance(checks=False), B: make_instance()})
        for member in (A, B)
    ] == [
        False,
        True,
    ]
    assert [
        is_designated_checker(
            # If every member's check failed, the first member tries again.
            member,
            {A: make_instance(checks=False), B: make_instance(checks=False)},
        )
        for member in (A, B)
    ] == [True, False]


@pytest.mark.parametrize(
    ("state", "dead_s", "reason"),
    [
        ("terminated", 0, "its instance i-2 was terminated"),
        ("shutting-down", 0, "its instance i-2 was terminated"),
        ("stopped", UNLISTED_TIMEOUT_S, None),
        ("running", UNLISTED_TIMEOUT_S, None),
        (None, UNLISTED_TIMEOUT_S - 1, None),
        (None, UNLISTED_TIMEOUT_S, "AWS no longer lists its instance i-2"),
    ],
)
def test_member_is_removed_if_its_instance_is_terminated_or_long_unlisted(state, dead_s, reason):
    states = {"i-1": "running"} | ({"i-2": state} if state else {})
    assert find_terminated([(B, make_instance("i-2"), dead_s)], states, own_id="i-1") == (
        {B: reason} if reason else {}
    )


def test_credentials_of_another_account_remove_no_member():
    """If AWS does not even list this host's instance, the absence of another proves nothing."""
    assert not find_terminated(
        [(B, make_instance("i-2"), UNLISTED_TIMEOUT_S)], states={}, own_id="i-1"
    )


def test_poll_interval_backs_off_and_is_longest_once_the_ring_has_settled():
    assert [compute_poll_interval_s(tries) for tries in (0, 1, 2, 99)] == [3, 6, 12, 600]
    assert compute_poll_interval_s(0, settled=True) == 600
