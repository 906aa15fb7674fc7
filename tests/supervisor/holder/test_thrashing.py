"""Tests for telling thrashing from normal memory use. tests/machines/test_up.py has a real leak."""

import pytest

from steadlib.limits import MIB
from supervisor.holder.thrashing import Reading, is_thrashing


def reading(at, *, limit=700, free=0, cache=0.1, reread=0):
    """Return a reading from sizes in MiB."""
    return Reading(at, *(int(size * MIB) for size in (limit, limit - free, cache, reread)))


def test_reading_the_last_cached_pages_again_and_again_is_thrashing():
    assert is_thrashing(reading(0), reading(1, reread=25))


HARMLESS = {
    "a database scans more than it can cache": (
        reading(0, cache=200),
        reading(1, cache=200, reread=900),
    ),
    "memory is full but little is read": (reading(0), reading(1, reread=0.5)),
    "a small cache is sufficient": (reading(0, cache=20), reading(1, cache=20, reread=5)),
    "memory has only just run out": (reading(0, free=300), reading(1, reread=25)),
    "the kernel has already killed": (reading(0), reading(1, free=600, reread=25)),
    "the readings are an hour apart": (reading(0), reading(3600, reread=25)),
    "a small limit leaves a small cache": (
        reading(0, limit=64, cache=20),
        reading(1, limit=64, cache=20, reread=100),
    ),
}


@pytest.mark.parametrize(("before", "after"), HARMLESS.values(), ids=HARMLESS)
def test_other_memory_use_is_not_thrashing(before, after):
    assert not is_thrashing(before, after)
