"""Tests of uninstalling Stead, in a temporary root with fake system commands.

An uninstall removes Stead's own files. A purge also removes the data. Unrelated files always stay.
"""

import os
import pwd
import shutil
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from hart.root import Root
from stead.agent import uninstall
from stead.agent.uninstall import find_installation, remove_stead
from steadlib.errors import ConflictError, NotFoundError, ServiceError
from supervisor.systemd.host_setup import NO_LOGIN, USER_COMMENT, SystemPaths
from tests.support.supervisor.fake_system import make_system, read_commands
from tests.support.supervisor.real_supervisor import install_package

STEAD_FILES = {
    "etc/needrestart/conf.d/stead.conf",
    "etc/systemd/system/stead.service",
    "etc/systemd/system/stead-restore.service",
    "hab/pkgs/stead/stead/1/2/bin/stead",
    "hab/cache/artifacts/web.hart",
    "hab/projects/.release",
    "hab/projects/.packages/web.hart",
    "hab/sup/default/specs/web.spec",
    "hab/svc/web/config/env",
    "hab/svc/web/hooks/run",
    "hab/svc/web/run",
}
DATA_FILES = {
    "hab/cache/keys/acme-1.sig.key",
    "hab/projects/.host",
    "hab/projects/web/backup.key",
    "hab/projects/web/before-restore-1/guests",
    "hab/scratch/web/former/guests",
    "hab/service-data/web/key",
    "hab/service-data/web-staging/backup.key",
    "hab/sup/default/ring/identity",
    "hab/svc/web/data/guests",
    "hab/svc/web/var/cache",
    "var/backups/stead/web/config",
    "var/backups/stead/web.log/config",
    "var/backups/stead/web.staging.project/web-staging/config",
}
UNRELATED_FILES = {
    "etc/needrestart/conf.d/other.conf",
    "etc/systemd/system/stead.service.d/override.conf",
    "hab/bin/script",
    "hab/notes",
    "hab/user/web/config/user.toml",
    "mnt/disk/guests",
    "usr/bin/other",
    "var/backups/stead/of-another-host/config",
    "var/backups/stead/of-another-host.project/of-another-host/config",
}


def write_files(system: SystemPaths, names: set[str], text: str = "") -> None:
    for name in names:
        (system.prefix / name).parent.mkdir(parents=True, exist_ok=True)
        (system.prefix / name).write_text(text)


def list_files(system: SystemPaths) -> set[str]:
    paths = (path for path in system.prefix.rglob("*") if path.is_symlink() or path.is_file())
    names = {str(path.relative_to(system.prefix)) for path in paths}
    return {name for name in names if not name.startswith(("programs/", "commands"))}


def set_user(monkeypatch: pytest.MonkeyPatch, comment: str, shell: str = NO_LOGIN) -> None:
    monkeypatch.setattr(
        pwd, "getpwnam", lambda _: SimpleNamespace(pw_gecos=comment, pw_shell=shell)
    )


def remove(system: SystemPaths, *, purge: bool, root: str = "hab") -> list[str]:
    """Uninstall Stead, and return the paths that could not be deleted."""
    return remove_stead(find_installation(Root(system.prefix / root), system), purge=purge)


@pytest.fixture
def system(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SystemPaths:
    system = make_system(tmp_path, monkeypatch)
    write_files(system, STEAD_FILES | DATA_FILES)
    system.unit.write_text(f"Environment=STEAD_ROOT={tmp_path}/hab\n")
    for directory in ("hab/bin", "usr/bin"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "hab/bin/stead").symlink_to("../pkgs/stead/stead/1/2/bin/stead")
    (tmp_path / "usr/bin/stead").symlink_to(tmp_path / "hab/bin/stead")
    set_user(monkeypatch, USER_COMMENT)
    return system


def test_data_and_service_user_are_removed_only_by_purge(system: SystemPaths) -> None:
    assert remove(system, purge=False) == []
    assert list_files(system) == DATA_FILES
    assert read_commands(system) == [
        "systemctl disable --now stead-restore.service",
        "systemctl disable --now stead.service",
        "systemctl daemon-reload",
    ]
    assert remove(system, purge=True) == []
    assert list_files(system) == set()
    assert not system.locate("/hab").exists()
    assert read_commands(system)[-1] == "userdel hab"


def test_package_directory_with_application_data_is_kept_until_purge(system: SystemPaths) -> None:
    root = Root(system.locate("/hab"))
    for name in ("web", "lib"):
        ident = install_package(root, f"t/{name}/1/20260101000000")
        (root.package(ident) / "IDENT").touch()  # Newer files count as added.
    database = root.pkgs / "t/web/1/20260101000000/guests.db"
    database.touch()
    os.utime(database, (2**32, 2**32))
    remove(system, purge=False)
    assert database.exists()
    assert not (root.pkgs / "t/lib/1/20260101000000").exists()
    remove(system, purge=True)
    assert not root.path.exists()


def write_while_stopping(system: SystemPaths, *paths: Path) -> None:
    """Let `systemctl` create these files, as a service might before it exits."""
    commands = (f"mkdir -p {path.parent}; touch -d 2100-01-01 {path}\n" for path in paths)
    script = f'#!/bin/sh\n[ "$1" = disable ] || exit 0\n{"".join(commands)}'
    system.locate("/programs/systemctl").write_text(script)


@pytest.mark.parametrize("purge", [False, True])
def test_data_that_is_written_until_the_stop_is_removed_only_by_purge(
    system: SystemPaths, purge: bool
) -> None:
    root = Root(system.locate("/hab"))
    package = root.package(install_package(root, "t/web/1/20260101000000"))
    (package / "IDENT").touch()
    paths = [package / "guests.db", root.path / "scratch/shop/restore-test/guests"]
    write_while_stopping(system, *paths)
    assert remove(system, purge=purge) == []
    assert [path.exists() for path in (*paths, root.path)] == [not purge] * 3


def test_purge_deletes_nothing_if_a_service_appeared_after_its_plan(system: SystemPaths) -> None:
    guests = system.locate("/hab/svc/shop/data/guests")
    files_before = list_files(system)
    write_while_stopping(system, guests)
    assert remove(system, purge=True) == [str(guests.parents[1])]
    assert list_files(system) == {*files_before, "hab/svc/shop/data/guests"}
    assert "userdel hab" not in read_commands(system)
    assert remove(system, purge=True) == []
    assert list_files(system) == set()


def test_purge_deletes_a_first_backup_that_appeared_after_its_plan(system: SystemPaths) -> None:
    backups = system.locate("/var/backups/stead/web")
    shutil.rmtree(backups)
    write_while_stopping(system, backups / "config")
    assert remove(system, purge=True) == []
    assert list_files(system) == set()


def test_purge_can_keep_the_backups(system: SystemPaths) -> None:
    installation = find_installation(Root(system.locate("/hab")), system)
    assert remove_stead(installation, purge=True, keep_backups=True) == []
    assert list_files(system) == {name for name in DATA_FILES if name.startswith("var/backups/")}


def test_purge_keeps_unrelated_files(system: SystemPaths) -> None:
    write_files(system, UNRELATED_FILES)
    system.locate("/hab/svc/web/disk").symlink_to(system.locate("/mnt/disk"))
    system.locate("/usr/bin/link").symlink_to("other")
    installation = find_installation(Root(system.locate("/hab")), system)
    assert [path.name for path in installation.foreign] == ["script", "notes", "user"]
    assert remove_stead(installation, purge=True) == []
    assert list_files(system) == UNRELATED_FILES | {"usr/bin/link"}


@pytest.mark.parametrize(
    ("comment", "shell", "is_deleted"),
    [("", NO_LOGIN, True), ("", "/bin/sh", False), ("Habitat", NO_LOGIN, False)],
)
def test_only_a_user_that_stead_created_is_deleted(
    system: SystemPaths, monkeypatch: pytest.MonkeyPatch, comment: str, shell: str, is_deleted: bool
) -> None:
    """A login shell or another program's comment shows that Stead did not create the user."""
    set_user(monkeypatch, comment, shell)
    remove(system, purge=True)
    assert ("userdel hab" in read_commands(system)) == is_deleted


@pytest.mark.parametrize(
    "name",
    [
        "lib/systemd/system/stead.service",
        # The next two files belong to Chef Habitat.
        "hab/launcher/PID",
        "hab/pkgs/core/hab/1.6.1243/20241227194506/IDENT",
        "etc/systemd/system/stead-depot.service",
    ],
)
def test_uninstall_is_refused_if_another_installation_uses_the_files(
    system: SystemPaths, name: str
) -> None:
    write_files(system, {name}, f"ExecStart={system.prefix}/usr/bin/stead depot serve\n")
    with pytest.raises(ConflictError):
        remove(system, purge=True)
    assert read_commands(system) == []


def test_a_wrong_root_is_refused(system: SystemPaths) -> None:
    """The root must match the systemd unit. Without a unit, it must contain an installation."""
    write_files(system, {"home/projects/thesis", "home/cache/page"})
    with pytest.raises(ConflictError):
        remove(system, purge=True, root="home")
    system.unit.unlink()
    with pytest.raises(NotFoundError):
        remove(system, purge=True, root="home")


def test_nothing_is_deleted_while_services_may_run(
    system: SystemPaths, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = list_files(system)
    monkeypatch.setattr(uninstall, "send", lambda *_, **__: None)  # A supervisor responds.
    with pytest.raises(ConflictError):
        remove(system, purge=True)
    # Now systemd fails to stop the unit.
    system.locate("/programs/systemctl").write_text("#!/bin/sh\nexit 1\n")
    with pytest.raises(ServiceError):
        remove(system, purge=True)
    assert list_files(system) == before


def test_a_service_that_outlived_its_supervisor_prevents_the_removal(system: SystemPaths) -> None:
    write_files(system, {"etc/systemd/system/stead-metadata.service"})
    before = list_files(system)
    with (
        subprocess.Popen(
            ["/bin/cat"],
            stdin=subprocess.PIPE,
            cwd=system.locate("/hab/svc/web"),
            # This variable marks a process as one that a supervisor has started.
            env={"STEAD_START_ID": "0123456789abcdef0123456789abcdef"},
        ),
        pytest.raises(ConflictError),
    ):
        remove(system, purge=True)
    assert list_files(system) == before
    guard_removal = "systemctl disable --now stead-metadata.service"
    assert guard_removal not in read_commands(system)
    remove(system, purge=True)
    assert guard_removal in read_commands(system)


@pytest.mark.parametrize("name", ["cache", "scratch"])
def test_purge_does_not_follow_symlinked_directory(system: SystemPaths, name: str) -> None:
    system.locate(f"/hab/{name}").rename(system.locate("/mnt"))
    system.locate(f"/hab/{name}").symlink_to(system.locate("/mnt"))
    write_files(system, {"mnt/thesis"})
    remove(system, purge=True)
    assert "mnt/thesis" in list_files(system)


@pytest.mark.parametrize("mount_point", ["/hab/svc/web", "/hab/svc/web/data"])
def test_a_purge_leaves_mounts_and_can_be_repeated(
    system: SystemPaths, monkeypatch: pytest.MonkeyPatch, mount_point: str
) -> None:
    monkeypatch.setattr(uninstall, "read_mount_points", lambda: {system.locate(mount_point)})
    assert remove(system, purge=True) == [str(system.locate("/hab/svc/web"))]
    assert {"hab/svc/web/data/guests", "usr/bin/stead"} <= list_files(system)
