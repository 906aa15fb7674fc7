"""Table-driven tests for the gossip protocol's timeouts, retransmit limits and probe schedule."""

import pytest

from supervisor.gossip.formulas import (
    expected_confirmations,
    nack_timeout_s,
    probe_stride,
    push_pull_scale,
    retransmit_limit,
    suspicion_s_max,
    suspicion_s_min,
    suspicion_timeout_s,
)
from supervisor.gossip.presets import LAN, LOCAL, PRESETS, WAN, Preset


@pytest.mark.parametrize(
    ("ring_size", "preset", "shortest", "longest"),
    [
        (1, LAN, 2.0, 4.0),
        (2, LAN, 2.18, 4.36),
        (3, LAN, 2.29, 13.7),
        (10, LAN, 2.6, 15.6),
        (1024, LAN, 3.81, 22.8),
        (100, WAN, 21.0, 126.0),
    ],
)
def test_suspicion_timeout_grows_logarithmically_with_ring_size(
    ring_size: int, preset: Preset, shortest: float, longest: float
) -> None:
    assert suspicion_s_min(ring_size, preset) == pytest.approx(shortest, abs=0.01)
    assert suspicion_s_max(ring_size, preset) == pytest.approx(longest, abs=0.1)


@pytest.mark.parametrize(
    ("confirmations", "expected_count", "timeout_s"),
    [
        (0, 3, 24.0),
        (1, 3, 14.0),
        (2, 3, 8.15),
        (3, 3, 4.0),
        (9, 3, 4.0),
        (0, 1, 24.0),
        (1, 1, 4.0),
        (0, 0, 24.0),
    ],
)
def test_each_confirmation_shortens_a_suspicion_less_than_the_one_before(
    confirmations: int, expected_count: int, timeout_s: float
) -> None:
    assert suspicion_timeout_s(
        confirmations, expected_count, min_s=4.0, max_s=24.0
    ) == pytest.approx(timeout_s, abs=0.01)


@pytest.mark.parametrize(
    ("ring_size", "expected"), [(1, 0), (2, 0), (3, 1), (4, 2), (5, 3), (1024, 3)]
)
def test_expected_confirmations_are_limited_by_ring_size(ring_size: int, expected: int) -> None:
    """The suspect and its first accuser do not count."""
    assert expected_confirmations(ring_size, maximum=3) == expected


@pytest.mark.parametrize(
    ("ring_size", "sends"),
    [(1, 4), (9, 4), (10, 8), (99, 8), (100, 12), (1000, 16), (1024, 16), (10_000, 20)],
)
def test_retransmit_limit_grows_logarithmically_with_ring_size(ring_size: int, sends: int) -> None:
    """The limit is the multiplier times the number of decimal digits in the ring size."""
    assert retransmit_limit(ring_size, multiplier=4) == sends


@pytest.mark.parametrize(
    ("ring_size", "scale"),
    [(1, 1), (32, 1), (33, 2), (64, 2), (65, 3), (128, 3), (1024, 6), (10_000, 10)],
)
def test_push_pull_interval_grows_with_each_doubling_of_the_ring(
    ring_size: int, scale: int
) -> None:
    assert push_pull_scale(ring_size) == scale


@pytest.mark.parametrize("ring_size", [2, 3, 5, 64, 1024])
def test_each_member_is_probed_once_per_epoch_and_never_by_itself(ring_size: int) -> None:
    """In each epoch (probe period), every member probes the one that is a stride ahead of it."""
    for epoch in range(1, 200):
        step = probe_stride(epoch, ring_size)
        assert 1 <= step < ring_size
        assert len({(index + step) % ring_size for index in range(ring_size)}) == ring_size


def test_strides_are_spread_over_the_ring() -> None:
    """Within one epoch per peer, a member probes most of its peers, even at high epoch numbers."""
    for first in (1, 10**12):
        assert len({probe_stride(epoch, 64) for epoch in range(first, first + 63)}) > 32


@pytest.mark.parametrize("preset", PRESETS.values(), ids=lambda preset: preset.name)
def test_nack_is_sent_before_the_probe_period_ends(preset: Preset) -> None:
    assert preset.ack_timeout_s + nack_timeout_s(preset) < preset.period_s


@pytest.mark.parametrize("preset", PRESETS.values(), ids=lambda preset: preset.name)
def test_preset_timings_are_consistent(preset: Preset) -> None:
    """A suspect needs two gossip rounds and one probe period to refute a suspicion."""
    assert PRESETS[preset.name] is preset
    assert suspicion_s_min(2, preset) > preset.period_s + 2 * preset.gossip_interval_s
    assert preset.forget_departed_s < preset.forget_s
    assert preset.retry_dead_s < preset.push_pull_interval_s
    assert LOCAL.gossip_interval_s < LAN.gossip_interval_s < WAN.gossip_interval_s
