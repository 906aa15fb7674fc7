"""The choice of a group's release. The state "2b" has version 2 and the settings b."""

import pytest

from hart.ident import Ident
from hart.toml import dumps
from supervisor.fleet.core.declaration import parse_spec
from supervisor.fleet.core.release_choice import (
    GroupState,
    follows_channel,
    is_going_back,
    list_candidates,
)

NEWEST = Ident.parse("t/web")


def build_release(version):
    return Ident.parse(f"t/web/{version}/20260101000000")


def build_state(text, **settings):
    version, letter = text[:-1], text[-1]
    return GroupState(
        release=build_release(version) if version else None,
        spec=dumps({"ident": "t/web", **settings}),
        config=f"word = '{letter}'",
    )


def build_history(text):
    return [build_state(item) for item in text.split()]


@pytest.mark.parametrize(
    ("history", "wanted", "needs_edit", "expected"),
    [
        pytest.param("1a", "b", False, [1, NEWEST], id="edit"),
        pytest.param("1a", "a", False, [1, NEWEST], id="no-edit"),
        pytest.param("1a", "b", True, [NEWEST, 1], id="newest-needs-the-edit"),
        pytest.param("a", "b", False, [NEWEST], id="nothing-runs"),
        pytest.param("1a 2b", "a", False, [1, 2, NEWEST], id="revert"),
        pytest.param("1a 2b", "a", True, [1, NEWEST, 2], id="revert-before-newest"),
        pytest.param("1a 2b 2c", "a", False, [1, 2, NEWEST], id="revert-of-two-edits"),
        pytest.param("1a 2a 3b", "a", False, [2, 3, NEWEST], id="revert-to-the-last-release"),
        pytest.param("1a 1b 2b", "a", False, [2, NEWEST], id="release-came-from-the-channel"),
        pytest.param("1a 2b 3b", "a", False, [3, NEWEST], id="channel-has-moved-on"),
        pytest.param("1a 2a", "a", False, [2, NEWEST], id="no-edit-after-an-update"),
    ],
)
def test_the_candidates_are_in_order_of_preference(history, wanted, needs_edit, expected):
    candidates = list_candidates(
        build_state(wanted), build_history(history), does_newest_need_edit=needs_edit
    )
    assert candidates == [item if item is NEWEST else build_release(item) for item in expected]


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"ident": str(build_release(3))}, [build_release(3)]),
        ({"ident": "t/web/3"}, [Ident.parse("t/web/3")]),
        ({"ident": "t/web/2"}, [Ident.parse("t/web/2"), build_release(2)]),
        ({"ident": "other/web"}, [Ident.parse("other/web")]),
        ({"channel": "next"}, [NEWEST, build_release(2)]),
        ({"drain": 9}, [build_release(2), NEWEST]),
    ],
)
def test_only_a_new_ident_or_channel_prefers_the_newest_release(settings, expected):
    wanted = build_state("b", **settings)
    assert list_candidates(wanted, build_history("1a 2b"), does_newest_need_edit=False) == expected


@pytest.mark.parametrize(
    "settings", [{"ident": str(build_release(2))}, {"ident": "t/web/2"}, {"channel": "next"}]
)
def test_returning_to_a_channel_prefers_its_newest_release_to_the_former_one(settings):
    """The channel may have got the hotfix, or a later release, in the meantime."""
    history = [build_state("1a"), build_state("2a", **settings)]
    candidates = list_candidates(build_state("a"), history, does_newest_need_edit=False)
    assert candidates == [NEWEST, build_release(1), build_release(2)]


@pytest.mark.parametrize(
    ("history", "wanted", "expected"),
    [
        ("9a", "10a", False),
        ("10a", "9b", True),
        ("1a", "1b", False),
        ("1a 1b", "1a", True),
        ("1a 1b", "a", True),
        ("1a 1b", "1c", False),
        pytest.param("1a 1b 1a", "1b", False, id="revert-of-a-revert"),
        pytest.param("1a 2b 1a", "2b", False, id="revert-of-a-reverted-release"),
    ],
)
def test_going_back_means_an_older_release_or_earlier_settings(history, wanted, expected):
    assert is_going_back(build_state(wanted), build_history(history)) is expected


@pytest.mark.parametrize(
    ("ident", "strategy", "expected"),
    [("t/web", "rolling", True), ("t/web", "none", False), (build_release(1), "rolling", False)],
)
def test_following_a_channel_needs_a_strategy_and_an_open_ident(ident, strategy, expected):
    spec = parse_spec(dumps({"ident": str(ident), "update_strategy": strategy}))
    assert follows_channel(spec) is expected
