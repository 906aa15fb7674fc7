"""Extraction of the tar streams that carry backups and the sources of remote builds."""

import tarfile
from pathlib import Path

import pytest

from hart.archive.tar_sink import open_tar_sink
from steadlib.errors import FormatError, UnavailableError
from tests.support.builder.tar_files import member, write_tar
from tests.support.packages.extraction import extract

LARGE = bytes(range(256)) * 2000  # This exceeds the capacity of a pipe.


def test_private_modes_times_and_links_are_kept(tmp_path: Path) -> None:
    key = member("keys/a", mode=0o4400)
    key.mtime = 1000.5
    members = [
        (member("keys", kind=tarfile.DIRTYPE, mode=0o700), b""),
        (key, LARGE),
        # A hard link to its own name must not destroy the file.
        (member("keys/a", kind=tarfile.LNKTYPE, link="keys/a"), b""),
        (member("link", kind=tarfile.SYMTYPE, link=str(tmp_path)), b""),
    ]
    extract(write_tar(tmp_path / "a.tar", members, "w").read_bytes(), root := tmp_path / "root")
    # The setuid bit is dropped.
    assert [(root / name).stat().st_mode & 0o7777 for name in ("keys", "keys/a")] == [0o700, 0o400]
    assert ((root / "keys/a").read_bytes(), (root / "keys/a").stat().st_mtime) == (LARGE, 1000.5)
    assert (root / "link").readlink() == tmp_path


def test_rejected_archive_does_not_block_the_sender(tmp_path: Path) -> None:
    members = [(member("up", kind=tarfile.SYMTYPE, link=".."), b""), (member("up/x"), LARGE)]
    with pytest.raises(FormatError, match="up/x"):
        extract(write_tar(tmp_path / "a.tar", members, "w").read_bytes(), tmp_path / "root")
    assert not (tmp_path / "x").exists()


@pytest.mark.parametrize("size", [0, 700, 2000])
def test_a_truncated_archive_is_refused(tmp_path: Path, size: int) -> None:
    """The stream is empty, ends inside the second header, or ends inside the second file."""
    data = write_tar(
        tmp_path / "a.tar", [(member("a"), b""), (member("b"), LARGE)], "w"
    ).read_bytes()
    with pytest.raises(FormatError):
        extract(data[:size], tmp_path / "root")


def test_the_error_of_the_sender_takes_precedence(tmp_path: Path) -> None:
    with pytest.raises(UnavailableError), open_tar_sink(tmp_path, thing="archive"):
        raise UnavailableError("host", "has disconnected")
