"""Tests for backing up the extra files in a depot's data directory, such as certificates and
keys.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from depot.server.storage import data_files
from depot.server.storage.data_files import choose_owner, copy_extra_files, list_extra_files
from tests.support.errors import raises_error
from tests.support.packages.building import unprivileged

KEY = "secrets/depot-20260102030405.box.key"


def write_files(directory: Path, **files: str) -> Path:
    """Create files in `directory`. The keyword `a__b` stands for the path a/b."""
    for name, text in files.items():
        path = directory / name.replace("__", "/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    return directory


def read_files(directory: Path) -> dict[str, str]:
    return {name: (directory / name).read_text() for name in list_extra_files(directory)}


def test_extra_files_are_copied_with_mode_and_mtime(
    tmp_path: Path,
) -> None:
    """Locks, caches, the database and package files are skipped or copied separately."""
    source, target = tmp_path / "a", tmp_path / "b"
    write_files(
        source,
        LOCK="",
        tmp__upload="x",
        patches__p="x",
        blobs__aa__b="x",
        evidence__aa__b="x",
        tls__key="secret",
        notes="hello",
    )
    for name in (
        "depot.sqlite",
        "depot.sqlite-wal",
        "storage.json",
        "backup.json",
        ".notes.0123456789ab.tmp",
    ):
        (source / name).write_text("x")
    (source / "tls/key").chmod(0o640)
    os.utime(source / "tls/key", (1_000_000_000, 1_000_000_000))
    target.mkdir()
    # The result lists the files that could not be copied.
    assert copy_extra_files(source, target) == []
    assert read_files(target) == {"tls/key": "secret", "notes": "hello"}
    status = (target / "tls/key").stat()
    assert (status.st_mode & 0o777, status.st_mtime) == (0o640, 1_000_000_000)


def test_newer_file_wins(tmp_path: Path) -> None:
    """A backup gets a renewed certificate, and a restore does not bring back the old one."""
    depot, backup = write_files(tmp_path / "a", cert="old"), tmp_path / "b"
    backup.mkdir()
    os.utime(depot / "cert", (1, 1))
    copy_extra_files(depot, backup)
    (depot / "cert").write_text("renewed")
    copy_extra_files(backup, depot)
    assert (depot / "cert").read_text() == "renewed"
    copy_extra_files(depot, backup)
    assert (backup / "cert").read_text() == "renewed"


def test_encryption_key_is_never_overwritten(tmp_path: Path) -> None:
    """Data encrypted with the old key would become unreadable."""
    source, target = (
        write_files(tmp_path / "a", **{KEY.replace("/", "__"): "one"}),
        write_files(tmp_path / "b", **{KEY.replace("/", "__"): "one"}),
    )
    (target / KEY).chmod(0o400)  # mounted read-only
    copy_extra_files(source, target)
    (source / KEY).write_text("two")
    with raises_error("conflict", thing=f"{tmp_path}/b/secrets/depot-20260102030405.box.key"):
        copy_extra_files(source, target)
    assert (target / KEY).read_text() == "one"


def test_a_secret_that_kubernetes_mounts_is_copied_as_a_file(tmp_path: Path) -> None:
    """Kubernetes mounts a secret as a symlink into a directory whose name changes on each
    update.
    """
    source, target = tmp_path / "a", tmp_path / "b"
    write_files(source, **{"secrets__..2026__" + KEY.partition("/")[2]: "key"})
    (source / "secrets/..data").symlink_to("..2026")
    (source / KEY).symlink_to("..data/" + KEY.partition("/")[2])
    target.mkdir()
    copy_extra_files(source, target)
    assert read_files(target) == {KEY: "key"}
    assert not (target / KEY).is_symlink()


def test_skipped_files_are_reported_and_the_rest_is_copied(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(data_files, "EXTRA_FILE_MAX", 10)
    source, target = write_files(tmp_path / "a", large="x" * 11, small="x"), tmp_path / "b"
    (source / "lost").symlink_to("nowhere")
    (source / "folder").symlink_to(tmp_path)
    os.mkfifo(source / "pipe")
    target.mkdir()
    assert [
        line.removeprefix(f"{source}/").partition(":")[0]
        for line in copy_extra_files(source, target)
    ] == [
        "folder",
        "large",
        "lost",
        "pipe",
    ]
    assert read_files(target) == {"small": "x"}


@pytest.mark.skipif(
    os.geteuid() != 0, reason="only root makes a directory that its user cannot read"
)
def test_unreadable_directory_does_not_stop_the_copy(tmp_path: Path) -> None:
    """A backup runs as the depot's user, and root may keep something in the data directory."""
    source, target = (
        write_files(tmp_path / "a", tls__private__key="x", tls__zz="x", notes="x"),
        tmp_path / "b",
    )
    target.mkdir()
    with unprivileged(tmp_path):
        (source / "tls/private").chmod(0)
        skipped = copy_extra_files(source, target)
        assert read_files(target) == {"notes": "x", "tls/zz": "x"}
    assert skipped == [f"{source}/tls/private: cannot be read by this user"]


@pytest.mark.parametrize(
    ("owner", "mode", "expected"),
    [
        # Owners are (UID, GID) pairs. None means that the copy gets the target directory's owner.
        ((7, 7), 0o600, None),  # same owner as the directory
        ((0, 7), 0o640, (0, 8)),  # root's certificate, which the server's group may read
        ((0, 7), 0o600, None),  # the server could not read it
        ((0, 0), 0o644, (0, 0)),
    ],
)
def test_file_ownership_is_mapped_to_the_target_depot(
    owner: tuple[int, int], mode: int, expected: tuple[int, int] | None
) -> None:
    """The source depot runs as UID and GID 7, and the target as 8."""

    def status(user: int, group: int, mode: int = 0o700) -> os.stat_result:
        return os.stat_result((mode, 0, 0, 1, user, group, 0, 0, 0, 0))

    assert choose_owner(status(*owner, mode), status(7, 7), status(8, 8)) == expected
