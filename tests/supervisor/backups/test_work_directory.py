"""Root's work in `data/.stead` stays there, whatever the service does to that name."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ConflictError
from steadlib.linux.account import Account
from supervisor.backups import data_directory
from supervisor.backups.data_directory import DataDirectory, Exchange
from supervisor.backups.data_set import DataSet
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.programs import ProgramRunner
from supervisor.backups.worker import restoring
from supervisor.model.backups.tasks import Switch

NOBODY = Account(user="", group="", home="/", uid=65534, gid=65534)
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root may switch users")


def locate_on_separate_disk(base, monkeypatch):
    root = Root(base / "root")
    monkeypatch.setattr(data_directory, "ROOT", root)
    monkeypatch.setattr(data_directory, "SCRATCH_ROOT", root.path / "scratch")
    monkeypatch.setattr(data_directory, "can_rename", lambda *_: False)
    data = DataSet(name="web", directory=base, files_service="web")
    monkeypatch.setattr(restoring, "open_data_set", lambda _: data)
    (root.service("web") / "data").mkdir(parents=True)
    return data.locate("web")


@pytest.fixture
def directory(tmp_path, monkeypatch):
    return locate_on_separate_disk(tmp_path, monkeypatch)


@pytest.fixture
def elsewhere(tmp_path):
    """Return a directory that must not change. It looks like a working directory."""
    path = tmp_path / "elsewhere"
    (path / "scratch/restore").mkdir(parents=True)
    (path / "scratch/restore/precious").touch()
    before = list_tree(path)
    yield path
    assert list_tree(path) == before


def list_tree(path):
    return {str(entry.relative_to(path)) for entry in path.rglob("*")}


def replace_with_link(directory, target):
    (directory.path / ".stead").rename(directory.path / "renamed")
    (directory.path / ".stead").symlink_to(target)


def stage_exchange(directory):
    staged = directory.make_scratch("restore") / "data"
    staged.mkdir()
    (staged / "restored").touch()
    (directory.path / "live").touch()
    former = directory.make_replaced_data_dir() / "before-restore/web"
    return Exchange(data=directory.path, staged=staged, former=former)


def test_a_link_does_not_redirect_work_that_has_begun(directory, elsewhere):
    scratch = directory.make_scratch("restore")
    replace_with_link(directory, elsewhere)
    (scratch / "own").touch()
    subprocess.run(["touch", scratch / "program"], check=True)
    assert list_tree(directory.path / "renamed/scratch/restore") == {"own", "program"}


@pytest.mark.parametrize(
    "step",
    [
        lambda directory: directory.make_scratch("restore"),
        lambda directory: directory.remove_scratch("restore"),
        DataDirectory.make_replaced_data_dir,
    ],
)
def test_a_link_is_refused_by_each_later_step(directory, elsewhere, step):
    directory.make_scratch("restore")
    replace_with_link(directory, elsewhere)
    with pytest.raises(ConflictError):
        step(directory)


def test_a_missing_directory_is_not_created_and_its_paths_lead_nowhere(directory, elsewhere):
    scratch = directory.scratch
    directory.remove_scratch("restore")
    assert list_tree(directory.path) == set()
    (directory.path / ".stead").symlink_to(elsewhere)
    assert not scratch.exists()


def test_another_of_roots_directories_with_a_link_is_refused(directory, elsewhere):
    (directory.path / ".stead").mkdir(mode=0o700)
    (directory.path / ".stead/scratch").symlink_to(elsewhere / "scratch")
    with pytest.raises(ConflictError):
        directory.remove_scratch("restore")


@pytest.mark.parametrize(
    "change",
    [
        lambda path: path.chmod(0o777),
        pytest.param(lambda path: os.chown(path, NOBODY.uid, NOBODY.gid), marks=needs_root),
    ],
)
def test_a_directory_that_others_can_change_is_refused(directory, change):
    (directory.path / ".stead").mkdir()
    change(directory.path / ".stead")
    with pytest.raises(ConflictError):
        directory.make_scratch("restore")


@pytest.mark.parametrize("mode", [0o700, 0o711])
def test_data_that_an_earlier_version_has_replaced_can_return(directory, monkeypatch, mode):
    monkeypatch.setattr(DataDirectory, "check_replaceable", lambda _: None)
    work_dir = directory.path / ".stead"
    work_dir.mkdir(mode=mode)
    (work_dir / "replaced-1").mkdir(mode=0o700)
    (work_dir / "replaced-1/former").touch()
    (directory.path / "restored").touch()
    task = Switch(service="web", generation=2, has_staged_data=False, undone_generation=1)
    assert restoring.switch(task) == str(work_dir / "undone-1")
    assert (work_dir / "undone-1/restored").exists()
    assert (directory.path / "former").exists()


@needs_root
def test_a_program_of_the_services_user_can_work_in_the_staged_directory(monkeypatch):
    base = Path(tempfile.mkdtemp())  # Other users cannot reach pytest's directories.
    try:
        base.chmod(0o755)
        directory = locate_on_separate_disk(base, monkeypatch)
        scratch = directory.make_scratch("restore", NOBODY)
        runner = ProgramRunner(
            service="web", account=NOBODY, directory=scratch, guard=DiskGuard(scratch)
        )
        runner.run("sh", "-c", 'touch relative "$(pwd -P)/absolute"')
        assert list_tree(scratch) == {"relative", "absolute"}
    finally:
        shutil.rmtree(base)
