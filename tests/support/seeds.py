"""The seeds of the slow randomized tests.

By default, these tests run few seeds. For a longer search, multiply their number:

    STEAD_TEST_SEED_MULTIPLIER=20 make test-depot
"""

import os


def scale_seeds(seeds: range) -> range:
    """Extend a range of seeds to STEAD_TEST_SEED_MULTIPLIER times its length.

    Use the result to parametrize a test, so that each seed or batch has its own timeout.
    """
    multiplier = int(os.environ.get("STEAD_TEST_SEED_MULTIPLIER") or 1)
    assert multiplier >= 1, "STEAD_TEST_SEED_MULTIPLIER must be at least 1"
    return range(seeds.start, seeds.start + multiplier * len(seeds) * seeds.step, seeds.step)
