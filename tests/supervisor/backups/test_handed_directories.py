"""Root follows nothing that a service's user has put in a directory that it was given."""

import os
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from steadlib.linux.account import Account, get_current_account
from steadlib.linux.program import ProgramResult
from supervisor.backups.data_directory import chown_tree
from supervisor.backups.database_backups.sqlite import copy_databases
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.programs import ProgramRunner

NOBODY = Account(user="", group="", home="/", uid=65534, gid=65534)
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root may switch users")


@pytest.fixture
def private_file(tmp_path):
    """Return a file that others could read, if they could pass through `private`."""
    path = tmp_path / "private/inner/file"
    path.parent.mkdir(parents=True)
    path.write_text("private")
    path.chmod(0o644)
    path.parent.chmod(0o755)
    path.parent.parent.chmod(0o700)
    return path


def build_runner(directory, account):
    directory.mkdir()
    chown_tree(directory, account)
    return ProgramRunner(service="web", account=account, directory=directory, guard=DiskGuard())


def make_foreign_file(path, _):
    path.write_text("private")
    os.chown(path, NOBODY.uid, NOBODY.gid)


@pytest.mark.parametrize(
    "plant",
    [
        Path.symlink_to,
        Path.hardlink_to,
        pytest.param(lambda path, _: path.mkdir(), id="directory"),
        pytest.param(lambda *_: None, id="nothing"),
        pytest.param(make_foreign_file, marks=needs_root),
    ],
)
def test_a_replaced_sqlite_copy_is_not_backed_up(tmp_path, monkeypatch, private_file, plant):
    (data := tmp_path / "data").mkdir()
    with closing(sqlite3.connect(data / "app.db")) as database:
        database.execute("CREATE TABLE t (x)")

    def run_copy(_, *argv):
        plant(Path(argv[-1]), private_file)
        return ProgramResult(code=0)

    monkeypatch.setattr(ProgramRunner, "try_run", run_copy)
    runner = build_runner(tmp_path / "scratch", get_current_account())

    copies = copy_databases(runner, data, tmp_path / "copies", known_databases=None)

    assert (copies.digests, list(copies.errors)) == ({}, ["app.db"])
    assert not os.path.lexists(tmp_path / "copies/app.db")
    assert private_file.read_text() == "private"


@needs_root
@pytest.mark.parametrize("step", [0, 1, 2])
def test_a_link_that_appears_does_not_redirect_a_change_of_owner(
    tmp_path, monkeypatch, private_file, step
):
    (inner := tmp_path / "staged/inner").mkdir(parents=True)
    (inner / "file").touch()
    chown, steps = os.chown, iter(range(100))

    def replace_and_chown(*arguments, **options):
        if next(steps) == step:
            inner.rename(inner.with_name("moved"))
            inner.symlink_to(private_file.parent)
        chown(*arguments, **options)

    monkeypatch.setattr(os, "chown", replace_and_chown)

    chown_tree(tmp_path / "staged", NOBODY)

    assert (private_file.stat().st_uid, private_file.parent.stat().st_uid) == (0, 0)
    assert (tmp_path / "staged/moved/file").stat().st_uid == NOBODY.uid


@needs_root
def test_a_whole_tree_changes_its_owner(tmp_path, private_file):
    (inner := tmp_path / "staged/inner").mkdir(parents=True)
    (inner / "file").touch()
    (inner / "link").symlink_to(private_file.parent)

    chown_tree(inner.parent, NOBODY)

    paths = (inner.parent, inner, inner / "file", inner / "link")
    assert {path.lstat().st_uid for path in paths} == {NOBODY.uid}
    assert private_file.parent.stat().st_uid == 0


@needs_root
def test_a_link_does_not_start_a_program_where_its_user_cannot_go(tmp_path, private_file):
    runner = build_runner(tmp_path / "staged", NOBODY)
    (runner.directory / "pgdata").symlink_to(private_file.parent)
    server = runner.with_directory(runner.directory / "pgdata")

    for each in (server, server.with_directory(server.directory, PGPORT="1")):
        with pytest.raises(PermissionError):
            each.run("/bin/cat", "file")


@needs_root
def test_a_program_starts_in_a_subdirectory_below_a_private_parent(tmp_path):
    tmp_path.chmod(0o700)
    runner = build_runner(tmp_path / "staged", NOBODY)
    server = runner.with_directory(runner.directory / "pgdata")
    with pytest.raises(FileNotFoundError):
        server.run("/bin/true")

    runner.run("/bin/mkdir", "pgdata")
    server.run("/bin/touch", "own")

    assert (server.directory / "own").exists()
