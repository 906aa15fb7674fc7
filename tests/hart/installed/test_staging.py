"""Tests for staging directories, which make installing and removing a release atomic.

A release is extracted into a locked staging directory and then renamed into place. `sweep` deletes
staging directories that crashed processes left behind. `Staging.beside` creates a staging
directory, `become` renames it to the release, and `take` moves a release away for deletion.
"""

from __future__ import annotations

import errno
import os
import stat
from pathlib import Path

import pytest

from hart.installed.rename import rename_directory, sync_tree
from hart.installed.staging import STAGED, Staging, prune, remove_tree, sweep
from steadlib.files import fsync_dir
from tests.support.errors import raises_error
from tests.support.packages.building import list_entry_names, unprivileged


@pytest.fixture
def release(tmp_path: Path) -> Path:
    return tmp_path / "pkgs" / "acme" / "web" / "1.0" / "20260102030405"


def test_a_staging_directory_is_private_and_becomes_the_release(release: Path) -> None:
    with Staging.beside(release) as staging:
        assert stat.S_IMODE(staging.path.stat().st_mode) == 0o700
        assert staging.path.parent == release.parent
        assert STAGED.fullmatch(staging.path.name)
        (staging.path / "f").write_text("1")
        staging.sync()
        assert staging.become(release)
    assert (release / "f").read_text() == "1"
    assert stat.S_IMODE(release.stat().st_mode) == 0o755
    assert list_entry_names(release.parent) == [release.name]


def test_existing_release_directory_is_not_replaced(release: Path) -> None:
    """Even an empty directory is kept, and the staging directory is deleted."""
    release.mkdir(parents=True)
    with Staging.beside(release) as staging:
        (staging.path / "f").touch()
        assert not staging.become(release)
    assert list_entry_names(release) == []
    assert list_entry_names(release.parent) == [release.name]


def test_error_removes_the_staging_directory(release: Path) -> None:
    """Read-only subdirectories do not prevent the cleanup."""

    def fail() -> None:
        with Staging.beside(release) as staging:
            (staging.path / "d").mkdir(mode=0o555)
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        fail()
    assert list_entry_names(release.parent) == []


def test_sweep_removes_only_directories_of_dead_processes(release: Path) -> None:
    """A live process holds its lock. Other names, such as Habitat's temporary directories, stay."""
    with Staging.beside(release) as alive:
        dead = Staging.beside(release)
        (dead.path / "half").touch()
        os.close(dead.fd)  # Release the lock, as if the process had died.
        foreign = release.with_name(".hab-pkg-install-20260102030405Xy12Zw")
        foreign.mkdir()
        release.mkdir()
        base_dir = release.parents[3]
        assert sweep(base_dir) == [dead.path]
        assert sweep(base_dir) == []
        assert {path.name for path in release.parent.iterdir()} == {
            alive.path.name,
            foreign.name,
            release.name,
        }


def test_sweeping_prunes_parents_that_are_empty_now(release: Path) -> None:
    """A killed install of the only package leaves no empty tree."""
    os.close(Staging.beside(release).fd)
    base_dir = release.parents[3]
    assert len(sweep(base_dir)) == 1
    assert list_entry_names(base_dir) == []


def test_sweep_does_not_follow_symlinks(release: Path, tmp_path: Path) -> None:
    (tmp_path / "canary").mkdir()
    (tmp_path / "canary" / "f").touch()
    release.parent.mkdir(parents=True)
    release.with_name(f".hab-pkg-install-{release.name}-{'0' * 12}.stead").symlink_to(
        tmp_path / "canary"
    )
    assert sweep(release.parents[3]) == []
    assert (tmp_path / "canary" / "f").exists()


def test_take_renames_the_release_before_deleting_it(release: Path) -> None:
    assert Staging.take(release) is None
    release.mkdir(parents=True)
    (release / "f").touch()
    taken = Staging.take(release)
    assert taken is not None
    with taken:
        assert not release.exists()
        assert (taken.path / "f").exists()
    assert list_entry_names(release.parent) == []


def test_remove_tree_handles_read_only_directories_and_does_not_follow_symlinks(
    tmp_path: Path,
) -> None:
    (tmp_path / "canary").touch()
    tree = tmp_path / "tree"
    (tree / "a" / "b").mkdir(parents=True)
    (tree / "a" / "b" / "link").symlink_to(tmp_path / "canary")
    (tree / "a" / "b" / "dir").symlink_to(tmp_path)
    (tree / "a" / "b").chmod(0o555)
    (tree / "a").chmod(0o500)
    remove_tree(tree)
    assert list_entry_names(tmp_path) == ["canary"]


def test_prune_stops_at_a_non_empty_directory_and_at_the_base(tmp_path: Path) -> None:
    (tmp_path / "top" / "a" / "b").mkdir(parents=True)
    (tmp_path / "top" / "a" / "f").touch()
    prune(tmp_path / "top" / "a" / "b", tmp_path / "top")
    assert list_entry_names(tmp_path / "top" / "a") == ["f"]
    (tmp_path / "top" / "a" / "f").unlink()
    prune(tmp_path / "top" / "a", tmp_path / "top")
    assert list_entry_names(tmp_path / "top") == []


@pytest.mark.parametrize("syscall", ["renameat2", None])
def test_renaming_never_replaces(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, syscall: str | None
) -> None:
    """This holds both for renameat2 and for the fallback."""
    if syscall is None:
        monkeypatch.setattr("hart.installed.rename.LIBC", object())
    for name in ("a", "taken"):
        (tmp_path / name).mkdir()
        (tmp_path / name / name).touch()
    with pytest.raises(FileExistsError):
        rename_directory(tmp_path / "a", tmp_path / "taken")
    rename_directory(tmp_path / "a", tmp_path / "b")
    assert list_entry_names(tmp_path) == ["b", "taken"]
    with pytest.raises(FileNotFoundError):
        rename_directory(tmp_path / "a", tmp_path / "c")


@pytest.mark.parametrize("has_syncfs", [True, False])
def test_sync_tree_flushes_each_file_only_without_syncfs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_syncfs: bool
) -> None:
    if not has_syncfs:
        monkeypatch.setattr("hart.installed.rename.LIBC", object())
    (tmp_path / "d").mkdir()
    (tmp_path / "d/f").write_text("1")
    (tmp_path / "d/broken").symlink_to("nowhere")
    flushed_inodes = []
    monkeypatch.setattr(os, "fsync", lambda fd: flushed_inodes.append(os.fstat(fd).st_ino))
    fd = os.open(tmp_path, os.O_RDONLY)
    try:
        sync_tree(fd, tmp_path)
    finally:
        os.close(fd)
    expected = [] if has_syncfs else ["d/f", "d", "."]
    assert flushed_inodes == [(tmp_path / name).stat().st_ino for name in expected]


def test_sync_tree_reports_a_failure_of_syncfs(tmp_path: Path) -> None:
    with pytest.raises(OSError, check=lambda error: error.errno == errno.EBADF):
        sync_tree(-1, tmp_path)


def test_parents_removed_by_another_install_are_created_again(
    release: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A failed or second install removes the empty parents, also while another one creates them."""
    name_directory, pruned = release.parent.parent, []

    def fsync_and_prune_once(path: Path) -> None:
        fsync_dir(path)
        if path == name_directory.parent and not pruned:
            pruned.append(path)
            prune(name_directory, release.parents[3])

    monkeypatch.setattr("steadlib.files.fsync_dir", fsync_and_prune_once)
    with Staging.beside(release) as staging:
        assert staging.path.is_dir()
    assert pruned


def test_uncreatable_parent_is_reported() -> None:
    """A permanent failure must not be retried forever as if it were a race."""
    with raises_error("not_found", thing="/proc/nothing"):
        Staging.beside(Path("/proc/nothing/acme/web/1.0/20260102030405"))


def test_remove_tree_deletes_inaccessible_directories(tmp_path: Path) -> None:
    """Install hooks can leave such directories. The test drops root, which ignores permissions."""
    base_dir = tmp_path / "top"
    for mode in (0o000, 0o300, 0o500):
        (base_dir / f"{mode:o}" / "inner").mkdir(parents=True)
        (base_dir / f"{mode:o}" / "inner" / "f").touch()
    (base_dir / "link").symlink_to(tmp_path / "kept")
    (tmp_path / "kept").mkdir(mode=0o500)
    with unprivileged(tmp_path):
        for mode in (0o000, 0o300, 0o500):
            (base_dir / f"{mode:o}" / "inner").chmod(mode)
            (base_dir / f"{mode:o}").chmod(mode)
        base_dir.chmod(0o000)
        remove_tree(base_dir)
    assert list_entry_names(tmp_path) == ["kept"]
    assert stat.S_IMODE((tmp_path / "kept").stat().st_mode) == 0o500
