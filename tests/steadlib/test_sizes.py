"""Tests for formatting byte counts with binary units."""

import pytest

from steadlib.limits import GIB, KIB, MIB
from steadlib.sizes import format_size


@pytest.mark.parametrize(
    ("size", "text"),
    [
        (1023, "1023 bytes"),
        (KIB, "1 KiB"),
        (1536, "1.5 KiB"),
        (500 * MIB, "500 MiB"),
        (3 * GIB // 2, "1.5 GiB"),
        (20_000 * GIB, "19.5 TiB"),
    ],
)
def test_size_is_formatted_with_the_largest_fitting_unit(size: int, text: str) -> None:
    assert format_size(size) == text


def test_a_precise_size_has_four_significant_digits() -> None:
    assert format_size(1280 << 20, precise=True) == "1.25 GiB"
    assert format_size(2 << 40, precise=True) == "2 TiB"
