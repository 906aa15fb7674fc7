"""A promise is saved even if the disk is full, in a form that every version can read."""

import errno
from unittest.mock import patch

import pytest

from steadlib import files
from steadlib.errors import FormatError, StorageError
from steadlib.wire import decode, encode
from supervisor.cluster.lease.core.note import NOTE_MAX, Note
from supervisor.cluster.lease.local_elector import Memory, read_memory, write_memory, write_promise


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


def test_a_full_disk_does_not_prevent_a_longer_note(tmp_path):
    path, memory = tmp_path / "db.default", Memory(3, Note(1 << 62, 1 << 62, "x" * NOTE_MAX, 7))
    write_memory(path, Memory())
    size = path.stat().st_size
    with fill_disk():
        write_memory(path, memory)
    assert (read_memory(path), path.stat().st_size) == (memory, size)


def test_a_damaged_note_is_not_used(tmp_path):
    path = tmp_path / "db.default"
    write_memory(path, Memory(note=Note(text="copies=1")))
    path.write_bytes(path.read_bytes().replace(b"copies=1", b"copies=2"))
    with pytest.raises(FormatError):
        read_memory(path)
