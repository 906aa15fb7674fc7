"""The revision to which `stead rollback` returns, and the hosts that it keeps."""

import pytest

from stead.cli.fleet.rollback import choose_target, list_earlier_secrets, with_hosts
from stead.files.fleet_file import parse_fleet_file
from supervisor.fleet.core.status_types import Checkout, FleetRevision
from tests.support.errors import raises_error


def build_history(text):
    """Return a revision for each word: a letter for its file, its release, and `!` if it failed.

    Equal words have the same commit. `r` marks a revert, which is a commit of its own.
    """
    return [
        FleetRevision(
            revision=number,
            by="ann",
            at=number,
            summary="",
            checkout=Checkout(
                by="ann", commit=word.strip("!"), committed_at=0, dirty=False, file_hash=word[0]
            ),
            releases={"api": word[1]},
            has_failed=word.endswith("!"),
        )
        for number, word in enumerate(text.split(), start=1)
    ]


@pytest.mark.parametrize(
    ("history", "expected"),
    [
        pytest.param("a1 b1", 1, id="another file"),
        pytest.param("a1 a2", 1, id="another release"),
        pytest.param("a1 a2 a2", 1, id="the same state twice"),
        pytest.param("a1 a2! a3", 1, id="a failed revision is skipped"),
        pytest.param("a1 a2 a3!", 2, id="the last revision has failed"),
        pytest.param("a1 a2 a3 a2", 1, id="a second rollback goes further"),
        pytest.param("a1 a2 a1r", 2, id="a revert is undone"),
        pytest.param("a1 a2! a3 a2", 3, id="a state that failed at first"),
    ],
)
def test_the_default_is_the_last_good_revision_before_the_present_state(history, expected):
    assert choose_target(build_history(history), None, {}).revision == expected


@pytest.mark.parametrize("history", ["", "a1", "a1!", "a1! a2", "a1 a2 a1"])
def test_a_rollback_needs_an_earlier_good_revision(history):
    with raises_error("conflict", thing="the fleet"):
        choose_target(build_history(history), None, {})


def test_a_number_selects_any_recorded_revision():
    history = build_history("a1 a2! a3")
    assert choose_target(history, 2, {}) is history[1]
    with raises_error("not_found", thing="revision 4"):
        choose_target(history, 4, {})


def test_a_rollback_keeps_the_present_hosts_with_the_roles_that_existed():
    earlier = {"hosts": {"kept": ["web"], "removed": ["web"]}}
    hosts = {"kept": ["jobs"], "added": ["jobs", "web"]}
    present = parse_fleet_file({"hosts": hosts, "role": {"jobs": {}, "web": {}}}, "fleet.toml")
    assert with_hosts(earlier, present) == {"hosts": {"kept": ["web"], "added": ["web"]}}


def test_a_rollback_leaves_the_role_of_a_lost_host_with_its_successor():
    earlier = {"hosts": {"spare": ["web"], "lost": ["db"]}}
    hosts = {"spare": ["web", "db"]}
    present = parse_fleet_file({"hosts": hosts, "role": {"db": {}, "web": {}}}, "fleet.toml")
    assert with_hosts(earlier, present) == {"hosts": hosts}


def test_a_rollback_undoes_the_last_rotation_and_a_second_one_the_previous():
    key = "db.default:password"
    history = build_history("a1 a1 a1 a1")
    for revision, replaced_version in zip(history[1:], (0, 10, 20), strict=True):
        revision.replaced_secrets = {key: replaced_version}

    assert choose_target(history[:3], None, {key: 20}).revision == 2
    assert list_earlier_secrets(history[:3], history[1]) == {key: 10}
    assert choose_target(history, None, {key: 10}).revision == 1
    assert list_earlier_secrets(history, history[0]) == {key: 0}
