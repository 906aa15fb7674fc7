"""Tests for the detection of thrashing. tests/machines/test_up.py tests a real leak."""

from functools import reduce

import pytest

from steadlib.limits import MIB
from supervisor.holder.thrashing import Reading, add_reading, is_thrashing


def observe(times=range(4), *, limit=700, free=0, cache=0.1, reread=25, faults=2000):
    """Return readings, by default of a leak. Sizes are in MiB, and the last two are per second."""
    sizes = [int(size * MIB) for size in (limit, limit - free, cache)]
    return [Reading(at, *sizes, int(at * reread * MIB), int(at * faults)) for at in times]


THRASHING = {
    "three seconds": observe(),
    "after normal use": observe(range(5), free=300) + observe(range(5, 9)),
    "frequent starts cause additional readings": observe([step / 4 for step in range(13)]),
}
HARMLESS = {
    "a database maps more than it can cache": observe(cache=200, reread=900),
    "a full host reads a large file": observe(cache=25, reread=100, faults=5),
    "a small cache is sufficient": observe(cache=20, reread=5),
    "a small limit leaves a small cache": observe(limit=64, cache=20, reread=100),
    "only two seconds": observe(range(3)),
    "several services start at once": observe([0, 0.02, 0.04, 0.06]),
    "the kernel has already killed": observe(range(3)) + observe([3], free=600),
    "hourly readings": observe([0, 3600, 7200, 10800], reread=0.01, faults=1),
}


@pytest.mark.parametrize("readings", THRASHING.values(), ids=THRASHING)
def test_lasting_faults_without_room_for_a_cache_are_thrashing(readings):
    assert is_thrashing(reduce(add_reading, readings, ()))


@pytest.mark.parametrize("readings", HARMLESS.values(), ids=HARMLESS)
def test_other_memory_use_is_not_thrashing(readings):
    assert not is_thrashing(reduce(add_reading, readings, ()))
