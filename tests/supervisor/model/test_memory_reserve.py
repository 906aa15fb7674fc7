"""Tests for dividing a host's memory between applications and a reserve for the system."""

import pytest

from steadlib.errors import UsageError
from steadlib.limits import GIB, MIB
from supervisor.model.memory_reserve import compute_shared_memory, parse_reserve


@pytest.mark.parametrize(
    ("total_mib", "shared_mib"), [(470, 235), (1000, 714), (8000, 7504), (64_000, 62_976)]
)
def test_the_default_reserve_grows_with_the_host_within_bounds(total_mib, shared_mib) -> None:
    """The reserve is 256 MiB plus 3% of the total, but at most half of the total or 1 GiB.

    Applications share the rest.
    """
    assert compute_shared_memory(total_mib * MIB, reserve=None) == shared_mib * MIB


def test_an_operator_can_choose_the_reserve_or_turn_it_off() -> None:
    """Without a reserve, applications have no shared limit (None)."""
    assert compute_shared_memory(4 * GIB, parse_reserve("1G", total=4 * GIB)) == 3 * GIB
    assert compute_shared_memory(4 * GIB, parse_reserve("0", total=4 * GIB)) is None


@pytest.mark.parametrize("text", ["much", "512", "-1G", "4GiB"])
def test_a_reserve_that_is_probably_a_mistake_is_refused(text) -> None:
    """A bare 512 means bytes, and 4GiB would leave nothing for applications."""
    with pytest.raises(UsageError):
        parse_reserve(text, total=4 * GIB)
