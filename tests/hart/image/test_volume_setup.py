"""Tests for moving a container's data from its writable layers into volumes.

Volumes live in the service's `data` directory. Single-file volumes are stored in `data/.files` and
symlinked from the container. Displaced files are kept in `data/.replaced-*`.
"""

import itertools
import os
import shutil
from pathlib import Path

import pytest

from hart.image import volume_setup
from hart.image.rules import Volumes
from hart.image.volume_setup import VolumeSetup
from tests.support.packages.image_volumes import create_service, run_instance, write

pytestmark = pytest.mark.slow
OWNER = os.getuid(), os.getgid()
ONE_FILE = Volumes(files=("/app/a.db",))


@pytest.fixture(autouse=True)
def skip_flushes(monkeypatch) -> None:
    monkeypatch.setattr(volume_setup, "sync_file_system", lambda _: None)


def read_files(directory: Path, pattern: str = "**/*") -> dict[str, str]:
    paths = filter(Path.is_file, directory.glob(pattern))
    return {str(path.relative_to(directory)): path.read_text() for path in paths}


def set_up_volumes(service: Path, volumes: Volumes) -> None:
    VolumeSetup(service, volumes, OWNER).apply("a")  # "a" is the digest of the test image.


class CrashError(BaseException):
    pass


def crash_after(patch: pytest.MonkeyPatch, change_count: int) -> None:
    """Raise CrashError from every rename or unlink after the first `change_count` calls."""
    counter = itertools.count()
    for name in ("rename", "replace", "unlink"):

        def change(*arguments, original=getattr(os, name), **options):  # noqa: B008
            if next(counter) >= change_count:
                raise CrashError
            return original(*arguments, **options)

        patch.setattr(os, name, change)


def test_live_files_survive_a_crash_at_any_step(tmp_path) -> None:
    """The main process's files win over the worker's, the old volume's and the image's."""
    volumes = Volumes(directories=("/data",), files=ONE_FILE.files)
    for change_count in itertools.count():
        service = create_service(
            tmp_path / str(change_count),
            image={"data/b.db": "seed", "data/sample": "seed"},
            data={"data/b.db": "stale", "data/b.db-wal": "stale log"},
        )
        run_instance(service, {"data/b.db": "live b", "app/a.db": "live a", "app/a.db-wal": "log"})
        run_instance(
            service, {"data/b.db": "other", "data/b.db-wal": "other log", "data/c": "c"}, "worker"
        )
        has_crashed = False
        try:
            with pytest.MonkeyPatch.context() as patch:
                crash_after(patch, change_count)
                set_up_volumes(service, volumes)
        except CrashError:
            has_crashed = True
            set_up_volumes(service, volumes)
        assert read_files(service / "data/data") == {"b.db": "live b", "c": "c", "sample": "seed"}
        assert read_files(service / "data/.files/app") == {"a.db": "live a", "a.db-wal": "log"}
        replaced = set(read_files(service / "data", ".replaced-*/**/*").values())
        assert replaced >= {"stale", "stale log", "other", "other log"}
        assert not VolumeSetup(service, volumes, OWNER).is_needed()
        if not has_crashed:
            break
    assert change_count > 15  # The loop really did crash at many different steps.


def test_file_that_replaced_its_symlink_is_backed_up_but_does_not_override_a_restore(
    tmp_path,
) -> None:
    service = create_service(tmp_path / "shop")
    set_up_volumes(service, ONE_FILE)
    run_instance(service, {"app/a.db": "saved"})
    # Take a backup, and then let the container write again.
    VolumeSetup(service, ONE_FILE, OWNER).copy_replaced_files()
    shutil.copytree(service / "data", tmp_path / "backup")
    run_instance(service, {"app/a.db": "later"})
    # Restore the backup.
    (service / "data").rename(tmp_path / "former")
    (tmp_path / "backup").rename(service / "data")
    set_up_volumes(service, ONE_FILE)
    assert read_files(service / "data/.files") == {"app/a.db": "saved"}
    assert [*read_files(service / "data", ".replaced-*/**/*").values()] == ["later"]


def test_parent_volume_absorbs_nested_volumes(tmp_path) -> None:
    service = create_service(tmp_path, image={"app/a.db": "seed", "app/media/b": "seed"})
    set_up_volumes(service, Volumes(directories=("/app/media",), files=ONE_FILE.files))
    write(service / "data", {".files/app/a.db": "a", "app/media/b": "b"})
    (run_instance(service, {"app/c.db": "c"}) / "app/a.db").symlink_to("/.files/app/a.db")
    set_up_volumes(service, Volumes(directories=("/app",)))
    assert read_files(service / "data/app") == {"a.db": "a", "media/b": "b", "c.db": "c"}
    assert not list(service.glob("data/.replaced-*"))


@pytest.mark.parametrize("name", ["app", ".files"])
def test_a_link_in_the_data_directory_is_not_followed(tmp_path, name) -> None:
    service = create_service(tmp_path / "shop", image={"app/data/a": "a", "app/a.db": "a"})
    write(tmp_path / "outside", {"app/data/b": "b"})
    (service / "data" / name).symlink_to(tmp_path / "outside")
    with pytest.raises(NotADirectoryError):
        set_up_volumes(service, Volumes(directories=("/app/data",), files=ONE_FILE.files))
    assert read_files(tmp_path / "outside") == {"app/data/b": "b"}


def test_changed_inputs_create_a_new_layer_unless_the_old_one_has_data(tmp_path) -> None:
    """`inputs` identifies an instance's settings, and `run_instance` returns its writable layer.

    A generated configuration file is disposable, but a database is data.
    """
    service = create_service(tmp_path)
    first = run_instance(service, {"etc/a/config": "1"}, inputs="1")
    assert run_instance(service, {}, inputs="1") == first
    second = run_instance(service, {"app/a.db": "a"}, inputs="2")
    assert run_instance(service, {}, inputs="3") == second != first
    assert not first.exists()
