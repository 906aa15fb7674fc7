"""The data that a restore has replaced can be staged again, exactly as it was."""

import os
import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import ConflictError, NotFoundError, UnavailableError
from steadlib.linux.account import get_current_account
from supervisor.backups import data_directory, databases
from supervisor.backups.data_set import DataSet
from supervisor.backups.worker import replaced_data, restoring
from supervisor.model.backups.backup_state import HOST_PLACE
from supervisor.model.backups.tasks import Location, Stage, Switch

FIRST, SECOND = "undo-00000001", "undo-00000002"
LOCATION = Location(place=HOST_PLACE, key="", access="{}")


@pytest.fixture(params=["same disk", "separate disk"])
def directory(tmp_path, monkeypatch, request):
    """Return the data directory of a service whose backup location does not respond."""
    root = Root(tmp_path / "root")
    for module in (data_directory, replaced_data, restoring):
        monkeypatch.setattr(module, "ROOT", root)
    monkeypatch.setattr(data_directory, "SCRATCH_ROOT", root.path / "scratch")
    if request.param == "separate disk":
        monkeypatch.setattr(data_directory, "can_rename", Path.is_relative_to)
    data = DataSet(name="web", directory=tmp_path, files_service="web")
    monkeypatch.setattr(restoring, "open_data_set", lambda _: data)
    monkeypatch.setattr(restoring, "read_generation", Mock(side_effect=UnavailableError("a", "b")))
    package = Mock(ident=Ident.parse("acme/postgresql/15.1/20270101000000"))
    monkeypatch.setattr(databases, "find_package", lambda *_: package)
    monkeypatch.setattr(databases, "find_account", lambda *_: get_current_account())
    monkeypatch.setattr(os, "sync", lambda: None)
    (root.service("web") / "data").mkdir(parents=True)
    return data.locate("web")


def switch(generation, undo_id):
    task = Switch(service="web", generation=generation, has_staged_data=True, undo_id=undo_id)
    return restoring.switch(task)


def restore_wrong_backup(directory):
    staged = directory.make_scratch("restore") / "data"
    staged.mkdir()
    (staged / "wrong").touch()
    return switch(1, FIRST)


def stage(undo_id, **fields):
    return restoring.stage(Stage(service="web", location=LOCATION, backup_id=undo_id, **fields))


def describe_tree(directory):
    paths = (path for path in directory.path.rglob("*") if ".stead" not in path.parts)
    return {
        path.name: (status.st_mode, status.st_mtime_ns, status.st_nlink, status.st_size)
        for path in paths
        if (status := path.lstat())
    }


def test_an_undo_returns_the_exact_data_and_can_be_undone(directory):
    (directory.path / "uploads").mkdir(mode=0o750)
    (directory.path / "uploads/a").write_text("in no backup")
    (directory.path / "hard").hardlink_to(directory.path / "uploads/a")
    (directory.path / ".link").symlink_to("missing")
    before = describe_tree(directory)
    restore_wrong_backup(directory)

    stage(FIRST)  # An attempt that is abandoned uses nothing up.
    stage(FIRST)
    for _ in range(2):  # A host repeats a switch whose result it has not recorded.
        switch(2, SECOND)
    assert describe_tree(directory) == before

    stage(SECOND)
    switch(3, "")
    assert describe_tree(directory).keys() == {"wrong"}


def test_an_empty_directory_returns_unless_it_is_a_servers(directory):
    restore_wrong_backup(directory)

    with pytest.raises(ConflictError):
        stage(FIRST, kind="redis", dry_run=True)
    assert not stage(FIRST).has_data
    switch(2, SECOND)

    assert describe_tree(directory) == {}


def test_deleted_data_is_not_mistaken_for_an_empty_directory(directory):
    (directory.path / "a").touch()
    shutil.rmtree(restore_wrong_backup(directory))

    with pytest.raises(ConflictError):
        stage(FIRST, dry_run=True)
    with pytest.raises(NotFoundError):
        stage(SECOND, dry_run=True)


def test_emptied_data_does_not_replace_the_live_data(directory):
    (directory.path / "a").touch()
    Path(restore_wrong_backup(directory), "a").unlink()

    with pytest.raises(ConflictError):
        stage(FIRST, dry_run=True)


def test_another_major_version_of_redis_is_refused(directory, monkeypatch):
    package = Mock(ident=Ident.parse("acme/redis/8.0/20270101000000"))
    monkeypatch.setattr(databases, "find_package", lambda *_: package)
    (directory.path / "snapshot.rdb").write_bytes(b"REDIS0011\xfa\tredis-ver\x057.2.4")
    (directory.path / "dump.rdb").symlink_to("snapshot.rdb")
    restore_wrong_backup(directory)

    with pytest.raises(ConflictError):
        stage(FIRST, kind="redis", dry_run=True)
    package.ident = Ident.parse("acme/redis/7.4/20270101000000")
    assert stage(FIRST, kind="redis", dry_run=True).has_data


def test_postgresql_returns_as_the_only_copy(directory):
    (directory.path / "pgdata").mkdir()
    (directory.path / "pgdata/PG_VERSION").write_text("15")
    (directory.path / "replicas").touch()
    restore_wrong_backup(directory)

    stage(FIRST, kind="postgresql")
    switch(2, SECOND)

    assert describe_tree(directory).keys() == {"pgdata", "PG_VERSION"}


def test_another_major_version_of_postgresql_is_refused(directory):
    (directory.path / "pgdata").mkdir()
    (directory.path / "pgdata/PG_VERSION").write_text("14")
    restore_wrong_backup(directory)

    with pytest.raises(ConflictError):
        stage(FIRST, kind="postgresql", dry_run=True)
