"""The history of a project keeps its last states, and a rollback returns only to a fitting one."""

import secrets

import pytest
from msgspec.structs import replace

from steadlib.errors import ConflictError
from supervisor.fleet.core.document import BODY_MAX, Content, pack, unpack
from supervisor.fleet.core.project_history import (
    STATES_KEPT,
    Aspect,
    Command,
    Entry,
    append,
    choose_target,
    list_states,
    select_shown,
)
from supervisor.fleet.core.status_types import Checkout

FIRST = Entry(command=Command.UP, release="t/shop/1/1", digests={Aspect.HOSTS: "a"})
SECOND = replace(FIRST, release="t/shop/2/1")


def build_history(*entries):
    history = ()
    for revision, entry in enumerate(entries, 1):
        history = append(history, replace(entry, revision=revision), [])
    return history


def test_a_revision_without_a_visible_change_adds_no_state():
    assert len(build_history(FIRST, FIRST)) == 1


def test_failures_displace_no_state():
    states = [replace(FIRST, release=f"t/shop/{number}/2") for number in range(30)]
    shown = select_shown(build_history(*states, *[replace(SECOND, has_failed=True)] * 30))
    assert [state.number for state in list_states(shown)] == list(range(30, 10, -1))
    assert len(shown) == 2 * STATES_KEPT


def test_a_rollback_skips_a_change_of_the_hosts():
    history = build_history(FIRST, SECOND, replace(SECOND, digests={Aspect.HOSTS: "b"}))
    assert choose_target("shop", history, None, ()).number == 1


@pytest.mark.parametrize("number", [None, 1])
@pytest.mark.parametrize("fields", [{"binds": ("redis",)}, {"generation": 1}, {"is_built": True}])
def test_a_state_with_other_binds_other_data_or_no_build_is_refused(fields, number):
    history = build_history(replace(FIRST, **fields), SECOND)
    with pytest.raises(ConflictError):
        choose_target("shop", history, number, [SECOND.release])


def test_a_full_history_leaves_most_of_the_document_free():
    history = ()
    for revision in range(100):
        commit, file_hash = secrets.token_hex(20), secrets.token_hex(32)
        source = Checkout(by="ann", commit=commit, committed_at=1, dirty=False, file_hash=file_hash)
        entry = replace(
            FIRST,
            revision=revision,
            command=Command.SET,
            checkout=source,
            has_failed=revision % 2 > 0,
        )
        history = append(history, entry, [secrets.token_hex(50) for _ in range(50)])
    content = Content(entries=history)
    assert len(pack(content)) < BODY_MAX / 3
    assert unpack(pack(content), Content) == content
