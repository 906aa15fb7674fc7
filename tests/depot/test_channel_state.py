"""Signed states of channels."""

from __future__ import annotations

import pytest

from depot.channel_state import DAY_US, ChannelState, check, read, sign
from hart.ident import Ident
from hart.keys.format import KeyName, PublicSigningKey
from steadlib.errors import FormatError, TrustError
from tests.support.depot.artifacts import KEY, OTHER, RELEASE, STRANGER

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


def trust(name: KeyName) -> PublicSigningKey:
    return {KEY.key: KEY, STRANGER.key: STRANGER, OTHER.key: OTHER}[name].public


def test_a_state_says_which_release_is_the_newest() -> None:
    state = STATE.with_release(NEWER, TARGET, NOW)
    assert state.newest(Ident("acme", "web"), TARGET) == NEWER
    assert state.newest(Ident("acme", "web", "1.9"), TARGET) == WEB
    assert state.newest(Ident("acme", "web"), "aarch64-linux") is None
    assert state.without_release(NEWER, TARGET, NOW).newest(Ident("acme", "web"), TARGET) == WEB


def test_each_state_follows_the_one_before_and_lasts_as_long() -> None:
    after = STATE.with_release(NEWER, TARGET, NOW)
    assert (after.version, after.expires_us, after.lasts_days) == (4, NOW + 30 * DAY_US, 30)


def test_what_is_signed_is_read_again() -> None:
    state = STATE.following(NOW, revoked=frozenset({STRANGER.key}))
    assert read(sign(state, KEY), "acme", "stable", trust).following(NOW) == state.following(
        NOW, key=KEY.key
    )


@pytest.mark.parametrize("change", [b'"payload":"', b"signatures", b'"sig":"'])
def test_a_changed_state_is_refused(change: bytes) -> None:
    with pytest.raises(TrustError):
        read(sign(STATE, KEY).replace(change, b"x" + change), "acme", "stable", trust)


def test_a_state_is_for_one_channel_and_signed_by_its_origin() -> None:
    with pytest.raises(FormatError, match="not the requested channel"):
        read(sign(STATE, KEY), "acme", "nightly", trust)
    with pytest.raises(TrustError, match="is not signed by acme"):
        read(sign(STATE, OTHER), "acme", "stable", trust)


@pytest.mark.parametrize(
    ("found", "seen", "now_us", "cause"),
    [
        (None, None, NOW, ""),  # a channel that nobody has signed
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
def test_a_host_goes_neither_back_nor_on_without_a_state(
    found: ChannelState | None, seen: ChannelState | None, now_us: int, cause: str
) -> None:
    if not cause:
        check(found, seen, now_us, "the depot")
        return
    with pytest.raises(TrustError, match=cause) as refused:
        check(found, seen, now_us, "the depot")
    assert "running services are not affected" in refused.value.next
