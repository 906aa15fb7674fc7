"""A new copy of the backups never replaces intact data with damaged data."""

from hashlib import sha256
from pathlib import Path

import pytest

from stead.project.backups.backup_copy import update_copy
from steadlib.errors import FormatError, ServiceError


def create_repository(path, *packs):
    for name in ("snapshots", "data"):
        (path / name).mkdir(parents=True)
    (path / "config").write_text("repository")
    for pack in packs:
        (path / "data" / sha256(pack).hexdigest()).write_bytes(pack)
    return path


def read_packs(path):
    return {pack.read_bytes() for pack in (path / "data").iterdir()}


@pytest.mark.parametrize(("has_failed", "expected"), [(False, {b"new"}), (True, {b"old", b"new"})])
def test_only_a_successful_backup_removes_files_from_the_copy(tmp_path, has_failed, expected):
    copy = create_repository(tmp_path / "shop", b"old")
    download = create_repository(tmp_path / "work/shop", b"new")
    update_copy(download, copy, has_backup_failed=has_failed)
    assert read_packs(copy) == expected


def test_a_damaged_file_is_reported_and_does_not_replace_its_intact_copy(tmp_path):
    copy = create_repository(tmp_path / "shop", b"expired", b"shared")
    download = create_repository(tmp_path / "work/shop", b"shared", b"new")
    (download / "data" / sha256(b"shared").hexdigest()).write_bytes(bytes(6))
    with pytest.raises(ServiceError, match=sha256(b"shared").hexdigest()):
        update_copy(download, copy, has_backup_failed=False)
    assert read_packs(copy) == {b"expired", b"shared", b"new"}


@pytest.mark.parametrize("name", ["download", "download/data"])
def test_a_download_with_a_symlink_is_refused(tmp_path: Path, name: str) -> None:
    """A later download would be merged through the link."""
    (tmp_path / name).parent.mkdir(exist_ok=True)
    (tmp_path / name).symlink_to(tmp_path / "outside")
    with pytest.raises(FormatError):
        update_copy(tmp_path / "download", tmp_path / "copy", has_backup_failed=False)
    assert not (tmp_path / "copy").exists()
