"""Tests for creating a service's directories and writing its rendered templates.

The supervisor owns some subdirectories, such as `hooks`, and the service's user owns the others.
Drift is a difference between a file on disk and what the supervisor rendered.
"""

import os
import stat
from pathlib import Path

import pytest

from hart.runtime.service_dir import (
    SUPERVISOR_DIRECTORIES,
    USER_DIRECTORIES,
    find_differences,
    find_missing_directories,
    make_directories,
    write_rendered_files,
)
from steadlib.errors import StorageError
from steadlib.linux.account import Account, get_current_account


def test_directories_have_habitats_modes_with_any_umask(tmp_path: Path) -> None:
    """The supervisor's directories get 0755, and the service's get 0770."""
    previous_umask = os.umask(0o077)
    try:
        make_directories(tmp_path / "svc" / "web", get_current_account())
    finally:
        os.umask(previous_umask)
    modes = {
        path.name: stat.S_IMODE(path.stat().st_mode)
        for path in (tmp_path / "svc" / "web").iterdir()
    }
    assert modes == dict.fromkeys(SUPERVISOR_DIRECTORIES, 0o755) | dict.fromkeys(
        USER_DIRECTORIES, 0o770
    )


@pytest.mark.skipif(os.geteuid() != 0, reason="only root starts services as other users")
def test_the_user_of_a_service_can_reach_it_and_its_packages(tmp_path: Path) -> None:
    """Private parent directories are opened up only if the service runs as another user."""
    service, release = (
        tmp_path / "root" / "svc" / "web",
        tmp_path / "root" / "pkgs" / "acme" / "web" / "1" / "20240102030405",
    )
    release.mkdir(parents=True)
    service.parent.mkdir()
    parents = [release.parent, *release.parents[1:5], service.parent]
    for directory in parents:
        directory.chmod(0o700)
    make_directories(service, get_current_account(), packages=[release])
    assert {stat.S_IMODE(path.stat().st_mode) for path in parents} == {0o700}
    make_directories(
        service,
        Account(user="web", group="web", home="/", uid=12345, gid=12345),
        packages=[release],
    )
    assert {stat.S_IMODE(path.stat().st_mode) for path in parents} == {0o755}


def test_existing_directory_keeps_its_mode(tmp_path: Path) -> None:
    """The service may have changed the mode on purpose."""
    make_directories(tmp_path / "web", get_current_account())
    (tmp_path / "web" / "data").chmod(0o700)
    make_directories(tmp_path / "web", get_current_account())
    assert stat.S_IMODE((tmp_path / "web" / "data").stat().st_mode) == 0o700


def test_interrupted_directory_creation_is_completed(tmp_path: Path) -> None:
    """A directory appears with its owner and mode or not at all."""
    (tmp_path / "web").mkdir()
    (tmp_path / "web" / ".data.new").mkdir(mode=0o700)
    make_directories(tmp_path / "web", get_current_account())
    assert stat.S_IMODE((tmp_path / "web" / "data").stat().st_mode) == 0o770
    assert not list((tmp_path / "web").glob(".*"))


def test_symlink_in_place_of_a_directory_is_refused(tmp_path: Path) -> None:
    """A symlink must not redirect the supervisor's writes."""
    (tmp_path / "web").mkdir()
    (tmp_path / "elsewhere").mkdir()
    (tmp_path / "web" / "config").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(StorageError, match="is not a directory"):
        make_directories(tmp_path / "web", get_current_account())


def test_unchanged_files_are_skipped_and_obsolete_files_are_removed(service: Path) -> None:
    """A file that the service made itself stays."""
    account = get_current_account()
    write_rendered_files(service, {"config/a": b"1", "config/b": b"1"}, account, previous_paths=[])
    (service / "config" / "own").write_text("mine")
    original_inode = (service / "config" / "a").stat().st_ino
    write_rendered_files(
        service,
        {"config/a": b"1"},
        account,
        previous_paths=["config/a", "config/b", "config/never/was"],
    )
    assert (service / "config" / "a").stat().st_ino == original_inode
    assert sorted(path.name for path in (service / "config").iterdir()) == ["a", "own"]


@pytest.fixture
def service(tmp_path: Path) -> Path:
    service_dir = tmp_path / "svc" / "web"
    make_directories(service_dir, get_current_account())
    return service_dir


@pytest.mark.parametrize("user_dir", ["config", "config_install"])
def test_symlinks_in_a_user_owned_directory_are_not_followed(
    tmp_path: Path, service: Path, user_dir: str
) -> None:
    """The service's user must not be able to redirect the supervisor's writes."""
    outside = tmp_path / "etc"
    outside.mkdir()
    (outside / "passwd").write_text("root")
    (service / user_dir / "file").symlink_to(outside / "passwd")
    (service / user_dir / "sub").symlink_to(outside)
    write_rendered_files(
        service, {f"{user_dir}/file": b"evil"}, get_current_account(), previous_paths=[]
    )
    assert (outside / "passwd").read_text() == "root"
    assert (service / user_dir / "file").read_bytes() == b"evil"
    with pytest.raises(StorageError):
        write_rendered_files(
            service, {f"{user_dir}/sub/passwd": b"evil"}, get_current_account(), previous_paths=[]
        )
    write_rendered_files(
        service, {}, get_current_account(), previous_paths=[f"{user_dir}/sub/passwd"]
    )
    assert (outside / "passwd").read_text() == "root"


def test_directory_in_place_of_a_file_is_reported_with_its_full_path(service: Path) -> None:
    (service / "hooks" / "run").mkdir()
    with pytest.raises(StorageError) as caught:
        write_rendered_files(service, {"hooks/run": b"x"}, get_current_account(), previous_paths=[])
    # `thing` is the subject of the error message.
    assert caught.value.thing == str(service / "hooks" / "run")
    assert list((service / "hooks").iterdir()) == [service / "hooks" / "run"], (
        "a temporary file is left"
    )


def test_drift_is_reported_and_not_repaired(tmp_path: Path) -> None:
    web, account = tmp_path / "web", get_current_account()
    rendered = {
        "run": b"r",
        "hooks/init": b"i",
        "config/a": b"a",
        "config/b": b"b",
        "config/deep/c": b"c",
        "config/d": b"d",
    }
    make_directories(web, account)
    write_rendered_files(web, rendered, account, previous_paths=())
    assert find_differences(web, rendered, account) == {}
    (web / "config/a").write_bytes(b"A")
    (web / "config/b").unlink()
    (web / "config/deep/c").unlink()
    (web / "config/deep").rmdir()
    (web / "config/d").unlink()
    (web / "config/d").symlink_to(web / "config/a")
    (web / "hooks/init").chmod(0o777)
    expected = {
        "config/a": "has different content",
        "config/b": "is missing",
        "config/d": "is not a regular file",
        "config/deep/c": "is missing",
        "hooks/init": "has mode 0777 instead of 0700",
    }
    assert find_differences(web, rendered, account) == expected
    # The first call repaired nothing. Only rewriting the files removes the drift.
    assert find_differences(web, rendered, account) == expected
    write_rendered_files(
        web,
        {path: rendered[path] for path in expected},
        account,
        previous_paths=(),
        always_rewrite=expected,
    )
    assert find_differences(web, rendered, account) == {}
    assert (web / "config/a").read_bytes() == b"a"
    assert find_differences(tmp_path / "none", {"run": b"r"}, account) == {"run": "is missing"}


def get_mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


@pytest.mark.parametrize("user_dir", ["config", "config_install", "files"])
def test_stricter_mode_set_by_the_service_is_preserved(service: Path, user_dir: str) -> None:
    """monit, libpq and ssh reject secrets that others can read, so hooks set 0600 on them.

    That is not drift, and it survives the next rendering.
    """
    account, file = get_current_account(), service / user_dir / "secret"
    write_rendered_files(service, {f"{user_dir}/secret": b"1"}, account, previous_paths=())
    assert get_mode(file) == 0o740
    for stricter in (0o600, 0o400, 0o700):
        file.chmod(stricter)
        assert find_differences(service, {f"{user_dir}/secret": b"1"}, account) == {}
        for content in (b"2", b"1"):
            write_rendered_files(
                service, {f"{user_dir}/secret": content}, account, previous_paths=()
            )
            assert (get_mode(file), file.read_bytes()) == (stricter, content)


@pytest.mark.parametrize("bad_mode", [0o644, 0o666, 0o777, 0o4740, 0o040])
def test_unsafe_mode_is_reported_and_reset(service: Path, bad_mode: int) -> None:
    """A mode that prevents the owner from reading the file is reset too."""
    account, file = get_current_account(), service / "config" / "secret"
    write_rendered_files(service, {"config/secret": b"1"}, account, previous_paths=())
    file.chmod(bad_mode)
    assert find_differences(service, {"config/secret": b"1"}, account) == {
        "config/secret": f"has mode {bad_mode:04o} instead of 0740"
    }
    write_rendered_files(service, {"config/secret": b"1"}, account, previous_paths=())
    assert get_mode(file) == 0o740


def test_only_the_services_user_reads_its_hooks(service: Path) -> None:
    """Hooks may contain passwords. Rendering restricts any that an older version left readable."""
    hooks = {"run": b"r", "hooks/init": b"i"}
    write_rendered_files(service, hooks, get_current_account(), previous_paths=())
    assert {get_mode(service / path) for path in hooks} == {0o700}
    for path in hooks:
        (service / path).chmod(0o755)
    assert find_differences(service, hooks, get_current_account()) == dict.fromkeys(
        hooks, "has mode 0755 instead of 0700"
    )
    write_rendered_files(service, hooks, get_current_account(), previous_paths=())
    assert find_differences(service, hooks, get_current_account()) == {}


@pytest.mark.skipif(os.geteuid() != 0, reason="only root starts services as other users")
def test_hooks_are_owned_by_root_and_executable_by_the_service_group(service: Path) -> None:
    """The service can run its hooks but not modify them. Their group follows the account's."""
    for gid in (12345, 12346):
        account = Account(user="web", group="web", home="/", uid=12345, gid=gid)
        write_rendered_files(
            service, {"run": b"r", "hooks/init": b"i", "config/a": b"a"}, account, previous_paths=()
        )
        stats = {path: (service / path).stat() for path in ("run", "hooks/init", "config/a")}
        assert {
            path: (file_stat.st_uid, file_stat.st_gid, stat.S_IMODE(file_stat.st_mode))
            for path, file_stat in stats.items()
        } == {
            "run": (0, gid, 0o750),
            "hooks/init": (0, gid, 0o750),
            "config/a": (12345, 12345, 0o740),  # This file keeps its first group.
        }


def test_missing_directories_are_reported(tmp_path: Path) -> None:
    web = tmp_path / "web"
    assert find_missing_directories(web) == [".", *SUPERVISOR_DIRECTORIES, *USER_DIRECTORIES]
    make_directories(web, get_current_account())
    (web / "data").rmdir()
    assert find_missing_directories(web) == ["data"]
