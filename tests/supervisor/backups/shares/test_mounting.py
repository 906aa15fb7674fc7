"""A restore on a real bind mount works beside the shared files, where the service cannot write."""

import os
import subprocess
import sys

import pytest

from hart.ident import Ident
from hart.root import Root
from hart.runtime import database_data
from hart.runtime.local_files import SHARE_FILE
from supervisor.model.backups.tasks import ROOT_VARIABLE

RESTORE = """
import sys
from pathlib import Path
from supervisor.backups.shares import mounting
from supervisor.backups.worker import restoring
from supervisor.backups.worker.task_data_set import open_data_set
from supervisor.model.backups.tasks import Switch

share, data_dir = map(Path, sys.argv[1:])
mounting.attach(share, data_dir)
task = Switch(service="web", generation=1, has_staged_data=True)
directory = open_data_set(task).locate("web")
staged = directory.make_scratch("restore") / "data"
staged.mkdir()
(staged / "restored").touch()
restoring.switch(task)
assert (data_dir / "restored").exists()
assert not directory.with_local_scratch().scratch.is_relative_to(share)
"""


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root may mount")
def test_a_restore_stages_and_keeps_files_outside_the_shared_ones(tmp_path):
    root, share = Root(tmp_path / "root"), tmp_path / "shop.files/web"
    data_dir, elsewhere = root.service("web") / "data", tmp_path / "elsewhere"
    for directory in (data_dir, share / "data", elsewhere):
        directory.mkdir(parents=True)
    (share / "data/former").touch()
    (share / "data/.stead").symlink_to(elsewhere)
    inode = (share / "data").stat().st_ino

    subprocess.run(
        ["unshare", "--mount", sys.executable, "-c", RESTORE, share, data_dir],
        env=os.environ | {ROOT_VARIABLE: str(root.path)},
        check=True,
    )

    assert {path.name for path in (share / "data").iterdir()} == {".stead", "restored"}
    assert (share / "data").stat().st_ino == inode
    assert (share / "replaced-1/former").exists()
    assert list(elsewhere.iterdir()) == []


def test_the_removal_of_packages_does_not_access_a_share(tmp_path, monkeypatch):
    root, accessed = Root(tmp_path), []
    for name in ("local", "shared"):
        root.service(name).mkdir(parents=True)
    (root.service("shared") / SHARE_FILE).touch()
    monkeypatch.setattr(database_data, "opens_data", lambda _, __, path: accessed.append(path))
    database_data.select_releases_for_data(root, [Ident.parse("t/redis/8/20260101000000")])
    assert accessed == [root.service("local") / "data"]
