import fcntl

import pytest

from stead.agent.lock import take_lock


def test_a_second_build_in_one_command_does_not_wait_for_the_first_ones_lock(tmp_path):
    path = tmp_path / "shop.lock"

    for _ in range(2):
        take_lock(str(path), "a build", pytest.fail)

    with path.open() as other, pytest.raises(BlockingIOError):
        fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
