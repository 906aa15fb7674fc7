"""Tests for ChannelState, the signed, versioned and expiring list of a channel's releases."""

from __future__ import annotations

import dataclasses
import hashlib
import json

import pytest

from depot.channel_state import (
    DAY_US,
    KNOWN_BEFORE,
    PAYLOAD_TYPE,
    ChannelState,
    check,
    public_part,
    read,
    sign,
)
from hart.evidence.envelope import seal
from hart.ident import Ident
from hart.keys.format import KeyName, PublicSigningKey
from steadlib.errors import FormatError, TrustError
from tests.support.depot.artifacts import KEY, OTHER_ORIGIN_KEY, RELEASE, SECOND_KEY
from tests.support.errors import raises_error
from tests.support.explanations import raises_explained

NOW = 1_800_000_000_000_000
TARGET = "x86_64-linux"
WEB, NEWER = (Ident("acme", "web", version, RELEASE) for version in ("1.9", "1.10"))
STATE = ChannelState(
    origin="acme",
    channel="stable",
    version=3,
    expires_us=NOW + DAY_US,
    lasts_days=30,
    releases={TARGET: frozenset({WEB})},
)


def get_public_key(name: KeyName) -> PublicSigningKey:
    return {KEY.key: KEY, SECOND_KEY.key: SECOND_KEY, OTHER_ORIGIN_KEY.key: OTHER_ORIGIN_KEY}[
        name
    ].public


def test_newest_returns_the_latest_matching_release() -> None:
    state = STATE.with_release(NEWER, TARGET, NOW)
    assert state.newest(Ident("acme", "web"), TARGET) == NEWER
    assert state.newest(Ident("acme", "web", "1.9"), TARGET) == WEB
    assert state.newest(Ident("acme", "web"), "aarch64-linux") is None
    assert state.without_release(NEWER, TARGET, NOW).newest(Ident("acme", "web"), TARGET) == WEB


def test_change_increments_the_version_and_renews_the_expiry() -> None:
    next_state = STATE.with_release(NEWER, TARGET, NOW)
    assert (next_state.version, next_state.expires_us, next_state.lasts_days) == (
        4,
        NOW + 30 * DAY_US,
        30,
    )


def test_sign_and_read_round_trip() -> None:
    # `following` returns a state's successor, with the given fields changed.
    state = STATE.following(NOW, revoked=frozenset({SECOND_KEY.key}))
    # A state that was read also records the key that signed it.
    assert read(sign(state, KEY), "acme", "stable", get_public_key).following(
        NOW
    ) == state.following(NOW, key=KEY.key)


@pytest.mark.parametrize("change", [b'"payload":"', b"signatures", b'"sig":"'])
def test_tampered_state_is_rejected(change: bytes) -> None:
    with pytest.raises(TrustError):
        read(sign(STATE, KEY).replace(change, b"x" + change), "acme", "stable", get_public_key)


def test_state_for_another_channel_or_from_another_origin_is_rejected() -> None:
    with pytest.raises(FormatError, match="not the requested channel"):
        read(sign(STATE, KEY), "acme", "nightly", get_public_key)
    with raises_error("trust", reason="not_signed_by_origin"):
        read(sign(STATE, OTHER_ORIGIN_KEY), "acme", "stable", get_public_key)


@pytest.mark.parametrize(
    ("received", "last_accepted", "now_us", "cause"),
    [
        (None, None, NOW, ""),  # The channel has never been signed.
        (STATE, None, NOW, ""),
        (STATE, STATE, NOW, ""),
        (None, STATE, NOW, "returned no signed state"),
        (
            STATE,
            STATE.following(NOW),
            NOW,
            "returned an older state \\(version 3\\) than the last accepted state \\(version 4\\)",
        ),
        (STATE, STATE, NOW + 3 * DAY_US, "expired 2 days ago"),
    ],
)
def test_check_rejects_missing_older_and_expired_states(
    received: ChannelState | None, last_accepted: ChannelState | None, now_us: int, cause: str
) -> None:
    if not cause:
        check(received, last_accepted, now_us, "the depot")
        return
    with pytest.raises(TrustError, match=cause) as caught:
        check(received, last_accepted, now_us, "the depot")
    # An error's `next` is its advice to the user.
    assert "running services are not affected" in caught.value.next


def test_heads_are_the_newest_release_of_each_package() -> None:
    api = Ident("acme", "api", "2", RELEASE)
    state = STATE.with_release(NEWER, TARGET, NOW).with_release(api, TARGET, NOW)
    assert state.heads(TARGET) == [api, NEWER]
    assert state.heads("aarch64-linux") == []


@pytest.mark.parametrize(("seen_id", "follows"), [("ours", True), ("fork", False), ("", True)])
def test_a_state_follows_only_itself_and_its_ancestors(seen_id: str, follows: bool) -> None:
    seen = dataclasses.replace(STATE, id=seen_id)
    successor = dataclasses.replace(STATE, version=4, id="next", before={3: "ours"})
    assert dataclasses.replace(STATE, id="ours").follows(seen) is follows
    assert successor.follows(seen) is follows


def test_the_last_promotion_decides_whether_a_release_is_private() -> None:
    state = STATE.with_release(NEWER, TARGET, NOW, private=True)
    assert state.private == {NEWER}
    assert not state.with_release(NEWER, TARGET, NOW).private


def read_stable(data: bytes) -> ChannelState:
    return read(data, "acme", "stable", get_public_key)


def test_the_public_part_is_the_same_state_without_private_releases() -> None:
    first = read_stable(sign(STATE, KEY))
    state = first.with_release(NEWER, "arm", NOW, private=True)
    signed = sign(state, KEY)
    full, public = read_stable(signed), read_stable(public_part(signed))
    assert (full, full.before, len(full.id)) == (state, {3: first.id}, 32)
    assert (public.idents, public.private, public.before) == ({WEB}, set(), full.before)
    assert public.id == full.id != first.id
    assert public_part(sign(state.without_release(NEWER, "arm", NOW), KEY)) is None
    assert state.without_release(WEB, "unknown", NOW).idents == {WEB, NEWER}


def test_a_state_without_an_id_is_identified_by_its_payload() -> None:
    fields = {"origin": "acme", "channel": "stable", "version": 1, "expires_us": 2, "lasts_days": 3}
    payload = json.dumps(fields | {"releases": {}, "revoked": [str(OTHER_ORIGIN_KEY.key)]}).encode()
    state = read_stable(seal(PAYLOAD_TYPE, payload, KEY))
    assert state.id == hashlib.blake2b(payload, digest_size=16).hexdigest()
    assert not state.revoked, "an origin can revoke only its own keys"


def test_a_state_records_only_its_latest_predecessors() -> None:
    state = dataclasses.replace(STATE, version=99, id="id", before=dict.fromkeys(range(99), "id"))
    assert list(state.following(NOW).before) == list(range(100 - KNOWN_BEFORE, 100))


def test_a_release_that_is_newer_than_the_signature_needs_no_listing() -> None:
    state = STATE.following(DAY_US * 10_957)  # This is 1 January 2000.
    same_second, later = (Ident("acme", "web", "2", f"2000010100000{second}") for second in (0, 1))
    assert state.offers(later, "arm")
    assert not state.offers(same_second, TARGET)
    assert state.with_release(same_second, TARGET, NOW).offers(same_second, TARGET)


@pytest.mark.parametrize(
    ("received", "code", "fields"),
    [
        (None, "trust", {"reason": "unsigned"}),
        (dataclasses.replace(STATE, version=2), "trust", {"reason": "older_state"}),
        (dataclasses.replace(STATE, id="fork"), "trust", {"reason": "forked_state"}),
        (dataclasses.replace(STATE, expires_us=NOW), "channel_state_expired", {}),
    ],
)
def test_a_refused_state_names_its_channel_and_depot(received, code, fields) -> None:
    with raises_explained(code, "acme", "stable", "depot.test", **fields):
        check(received, dataclasses.replace(STATE, id="ours"), NOW, "depot.test")


@pytest.mark.parametrize(
    ("changes", "key", "code"),
    [
        ({}, OTHER_ORIGIN_KEY, "trust"),
        ({"channel": "nightly"}, KEY, "format"),
        ({"releases": {TARGET: {WEB.family}}}, KEY, "format"),
        ({"releases": {TARGET: {Ident("other", "web", "1", RELEASE)}}}, KEY, "format"),
    ],
)
def test_a_state_with_foreign_content_is_explained(changes, key, code) -> None:
    with raises_explained(code, "acme", "stable", has_advice=code == "trust"):
        read_stable(sign(dataclasses.replace(STATE, **changes), key))
