"""A move onto a share or off it ends with the service's latest files."""

import os
import shutil
from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ConflictError
from supervisor.backups.shares import mounting
from supervisor.backups.worker import sharing
from supervisor.model.backups.tasks import ShareAction, UseShare


@pytest.fixture
def data_dir(tmp_path, monkeypatch):
    """Return the data directory of a host on which nothing needs root or restic."""

    def copy(task, target, *, is_stopped):
        shutil.rmtree(target, ignore_errors=True)
        shutil.copytree(directory, target, symlinks=True)

    root = Root(tmp_path / "root")
    directory = root.service("web") / "data"
    directory.mkdir(parents=True)
    monkeypatch.setattr(sharing, "ROOT", root)
    monkeypatch.setattr(sharing, "_copy", copy)
    for name in ("_empty_data_dir", "renumber_user", "sync_file_system"):
        monkeypatch.setattr(sharing, name, lambda *_: None)
    monkeypatch.setattr(mounting, "attach", lambda *_: None)
    monkeypatch.setattr(os, "chown", lambda *_, **__: None)
    return directory


@pytest.fixture
def share(tmp_path):
    directory = tmp_path / "shop.files/web"
    (directory / "hosts").mkdir(parents=True)
    for member_id in "ab":
        (directory / "hosts" / member_id).write_text("challenge")
    return directory


def use(share, action, member_id="a", share_id="", *, adds_files=False):
    task = UseShare(
        service="web",
        action=action,
        directory=str(share),
        share_id=share_id,
        member_id=member_id,
        challenge="challenge",
        key="",
        adds_files=adds_files,
    )
    return sharing.use_share(task)


def test_the_last_copy_off_a_share_relies_on_no_cached_attributes(data_dir, share, monkeypatch):
    refreshed, cached = set(), []

    def call(purpose, function, *arguments, original=mounting.call):
        if function == "statx" and arguments[2] & mounting.AT_STATX_FORCE_SYNC:
            refreshed.add(Path(arguments[1]))
        return original(purpose, function, *arguments)

    def copy(task, target, *, is_stopped):
        cached.append({data_dir, *data_dir.rglob("*")} - refreshed)
        target.mkdir()

    (data_dir / "uploads").mkdir()
    (data_dir / "uploads/1").touch()
    (data_dir / "link").symlink_to("missing")
    monkeypatch.setattr(mounting, "call", call)
    monkeypatch.setattr(sharing, "_copy", copy)
    use(share, ShareAction.MOVE_OUT)
    assert cached == [set()]


def read_files(share):
    return {path.name: path.read_text() for path in (share / "data").iterdir()}


def test_a_repeated_move_has_the_changes_since_one_that_was_not_recorded(data_dir, share):
    for name in ("changed", "deleted"):
        (data_dir / name).write_text("old")
    use(share, ShareAction.MOVE_IN)
    (data_dir / "changed").write_text("new")
    (data_dir / "deleted").unlink()
    use(share, ShareAction.COPY_IN)
    use(share, ShareAction.MOVE_IN)
    use(share, ShareAction.ATTACH, adds_files=True)
    assert read_files(share) == {"changed": "new"}


def test_a_move_that_was_not_recorded_adds_no_files(data_dir, share):
    (data_dir / "1").write_text("own")
    use(share, ShareAction.MOVE_IN)
    use(share, ShareAction.ATTACH, member_id="b")
    use(share, ShareAction.ATTACH)
    assert read_files(share) == {}


def test_a_repeated_move_keeps_the_files_that_another_host_may_use(data_dir, share):
    (data_dir / "1").write_text("first")
    use(share, ShareAction.MOVE_IN, member_id="b")
    use(share, ShareAction.ATTACH, member_id="b", adds_files=True)
    use(share, ShareAction.MOVE_IN)
    (data_dir / "1").unlink()
    use(share, ShareAction.MOVE_IN)
    use(share, ShareAction.ATTACH, adds_files=True)
    assert read_files(share) == {"1": "first"}


@pytest.mark.parametrize("renames", range(5))
def test_an_interrupted_move_brings_back_no_deleted_file(data_dir, share, monkeypatch, renames):
    def list_uploads():
        return {path.name for path in share.glob("data/uploads/*")}

    def rename_until_killed(source, target, rename=Path.rename):
        if next(calls) == renames:
            raise InterruptedError
        return rename(source, target)

    use(share, ShareAction.ATTACH, member_id="b")
    for directory, names in ((share / "data", ["both", "other"]), (data_dir, ["both", *"123"])):
        (directory / "uploads").mkdir()
        for name in names:
            (directory / "uploads" / name).write_text(name)
    use(share, ShareAction.MOVE_IN)
    calls = count(1)
    if renames:
        with monkeypatch.context() as patch, suppress(InterruptedError):
            patch.setattr(Path, "rename", rename_until_killed)
            use(share, ShareAction.ATTACH, adds_files=True)
    deleted = list_uploads()
    shutil.rmtree(share / "data/uploads")

    use(share, ShareAction.ATTACH, adds_files=True)

    assert list_uploads() == set("123") - deleted


def test_a_file_that_appears_during_a_move_is_kept_in_both_versions(data_dir, share):
    (data_dir / "1").write_text("own")
    use(share, ShareAction.MOVE_IN)
    (share / "data/1").write_text("other")
    with pytest.raises(ConflictError):
        use(share, ShareAction.ATTACH, adds_files=True)
    (share / "data/1").rename(share / "data/2")
    use(share, ShareAction.ATTACH, adds_files=True)
    assert read_files(share) == {"1": "own", "2": "other"}


def test_a_file_with_the_name_of_a_journal_is_not_left_behind(data_dir, share):
    use(share, ShareAction.ATTACH, member_id="b")
    (share / "data/travel").write_text("other")
    (data_dir / "travel-journal").write_text("own")
    with pytest.raises(ConflictError):
        use(share, ShareAction.MOVE_IN)
