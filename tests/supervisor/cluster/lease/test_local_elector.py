"""A promise is saved even if the disk is full, in a form that every version can read."""

import errno
from unittest.mock import patch

import pytest

from steadlib import files
from steadlib.errors import StorageError
from steadlib.wire import decode, encode
from supervisor.cluster.lease.local_elector import write_promise


def fill_disk():
    error = OSError(errno.ENOSPC, "No space left on device")
    return patch.object(files.os, "fchmod", side_effect=error)


@pytest.mark.parametrize("previous", [1, 70_000, 1 << 40])
def test_a_full_disk_does_not_prevent_a_promise(tmp_path, previous):
    path = tmp_path / "db.default"
    path.write_bytes(encode(previous))
    inode = path.stat().st_ino
    with fill_disk():
        write_promise(path, previous + 1)
    assert decode(path.read_bytes(), thing="promise") == previous + 1
    assert path.stat().st_ino == inode


def test_the_first_promise_needs_space(tmp_path):
    with fill_disk(), pytest.raises(StorageError):
        write_promise(tmp_path / "db.default", 1)
