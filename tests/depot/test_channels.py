"""Tests for the rules on naming, deleting and changing channels (named sets of releases)."""

from __future__ import annotations

import pytest

from depot import channels
from steadlib.errors import DeniedError, FormatError, UsageError


@pytest.mark.parametrize("name", ["stable", "LTS-2024", "rc.1", "bldr-123", "a_b"])
def test_valid_channel_names_are_accepted(name: str) -> None:
    assert channels.check_name(name) == name


@pytest.mark.parametrize(
    "name", ["", ".", "..", "-x", "_latest", "a/b", "a b", "ü", "x" * 256, "a\n"]
)
def test_invalid_channel_names_are_rejected(name: str) -> None:
    """A name must be safe to use in URL paths, shell commands and tables."""
    with pytest.raises(FormatError):
        channels.check_name(name)


def test_the_two_permanent_channels_cannot_be_deleted() -> None:
    """Every origin has `stable` and `unstable`."""
    for name in channels.PERMANENT_CHANNELS:
        with pytest.raises(DeniedError):
            channels.check_delete(name)
    channels.check_delete("rc")


def test_demotion_from_unstable_is_denied() -> None:
    """`unstable` lists every published release."""
    with pytest.raises(DeniedError):
        channels.check_demote("unstable")
    channels.check_demote("stable")


@pytest.mark.parametrize(("source", "target"), [("rc", "rc"), ("stable", "unstable")])
def test_bulk_promotion_to_the_same_channel_or_unstable_is_rejected(
    source: str, target: str
) -> None:
    """Neither would have any effect."""
    with pytest.raises(UsageError):
        channels.check_promote_all(source, target)
    channels.check_promote_all("unstable", "stable")


@pytest.mark.parametrize(
    ("source", "target"), [("rc", "rc"), ("unstable", "rc"), ("rc", "unstable")]
)
def test_bulk_demotion_involving_the_same_channel_or_unstable_is_rejected(
    source: str, target: str
) -> None:
    """Demoting every release that is in `unstable` would empty the target channel."""
    with pytest.raises(UsageError):
        channels.check_demote_all(source, target)
    channels.check_demote_all("rc", "stable")


def test_a_listing_is_in_byte_order_and_hides_sandboxes() -> None:
    """The order matches the databases' collation. Sandbox channels start with `bldr-`."""
    names = ["stable", "bar", "bldr-1", "LTS-2024"]
    assert channels.list_visible_names(names, sandbox=False) == ["LTS-2024", "bar", "stable"]
    assert channels.list_visible_names(names, sandbox=True) == [
        "LTS-2024",
        "bar",
        "bldr-1",
        "stable",
    ]
