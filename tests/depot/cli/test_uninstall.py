"""Tests for `stead pkg uninstall` and the uninstall hook that runs before a package is removed."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from depot.cli.uninstall import uninstall
from hart.installed.tree import InstalledTree
from hart.root import Root
from steadlib.errors import ConflictError, NotFoundError, ServiceError, SteadError
from tests.support.errors import raises_error
from tests.support.packages.building import ident, make_artifact, metadata, trust
from tests.support.temporary_files import make_world_accessible

OLD_WEB, WEB, LIB = ident("web", "1.0"), ident("web", "2.0"), ident("lib")


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Point STEAD_ROOT at an empty directory and return its path."""
    monkeypatch.setenv("STEAD_ROOT", str(tmp_path / "root"))
    return tmp_path / "root"


def install_packages(root: Path, hooks: dict[object, str] | None = None) -> InstalledTree:
    """Install web 1.0, web 2.0 and their dependency lib, with the given uninstall hooks."""
    tree = InstalledTree(Root(root))
    for release in (LIB, OLD_WEB, WEB):
        dependencies = [] if release == LIB else [LIB]
        files = (
            {"hooks/uninstall": text.encode()}
            if (text := (hooks or {}).get(release)) is not None
            else {}
        )
        tree.install(
            make_artifact(
                root.parent,
                metadata(release, dependencies, default_config='word = "hello"\n'),
                files,
            ),
            trust,
        )
    return tree


def list_installed(tree: InstalledTree) -> list[object]:
    return [package.ident for package in tree.list()]


def build_hook(root: Path, after: str = "") -> str:
    """Return a hook that logs to `<root>/ran`, checks that its package exists, and runs `after`."""
    log_command = f'echo "{{{{pkg.name}}}} {{{{pkg.version}}}} {{{{cfg.word}}}}" >> {root}/ran'
    return f'#!/bin/sh\n{log_command}\ntest -e "{{{{pkg.path}}}}/IDENT" || exit 9\n{after}'


def read_hook_log(root: Path) -> list[str]:
    return (root / "ran").read_text().splitlines() if (root / "ran").exists() else []


def run(*arguments: str) -> Result:
    return CliRunner().invoke(uninstall, list(arguments), catch_exceptions=False)


def run_failing(*arguments: str) -> SteadError:
    with pytest.raises(SteadError) as caught:
        run(*arguments)
    return caught.value


def test_dry_run_keep_latest_and_removal_of_unused_dependencies(root: Path) -> None:
    tree = install_packages(root)
    # `-d` is a dry run. By default, only the newest release is removed.
    assert run("acme/web", "-d").stdout.splitlines() == [f"would be removed\t{WEB}"]
    assert run("acme/web", "--keep-latest", "1").stdout.splitlines() == [f"removed\t{OLD_WEB}"]
    # Nothing is left to remove, so the command suggests listing the packages.
    assert "stead pkg list" in run("acme/web", "--keep-latest", "1").stderr
    # acme/web still depends on acme/lib.
    assert isinstance(run_failing("acme/lib"), ConflictError)
    rows = json.loads(run("acme/web", "--json").stdout)
    assert rows == [
        {"ident": str(WEB), "state": "removed"},
        {"ident": str(LIB), "state": "removed"},
    ]
    assert list_installed(tree) == []


def test_binlinks_to_the_removed_release_are_deleted(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Other symlinks are kept, even dangling ones."""
    tree, links = install_packages(root), root / "bin"
    links.mkdir()
    for name, target in (
        ("web", tree.root.package(WEB) / "bin/web"),
        ("older", tree.root.package(OLD_WEB) / "bin/web"),
        ("other", "/nowhere"),
    ):
        (links / name).symlink_to(target)
    monkeypatch.setenv("STEAD_BINLINK_DIR", str(links))
    assert f"removed the link {links / 'web'}" in run("acme/web").stderr
    assert sorted(path.name for path in links.iterdir()) == ["older", "other"]


def test_exclude_and_no_deps_keep_packages(root: Path) -> None:
    tree = install_packages(root)
    result = run(
        "acme/web", "--keep-latest", "0", "--exclude", "acme/web/1.0", "--exclude", "acme/lib"
    )
    assert result.stdout.splitlines() == [f"removed\t{WEB}"]
    assert f"kept {OLD_WEB}: is excluded" in result.stderr
    assert run("acme/web", "--no-deps").stdout.splitlines() == [f"removed\t{OLD_WEB}"]
    assert list_installed(tree) == [LIB]


def test_hook_runs_only_when_the_last_release_is_removed(root: Path) -> None:
    """The remaining releases still rely on what the install hook set up."""
    tree = install_packages(root, {OLD_WEB: build_hook(root), WEB: build_hook(root)})
    run("acme/web/1.0")
    assert read_hook_log(root) == []
    assert run("acme/web", "-d").exit_code == 0
    assert read_hook_log(root) == []
    assert f"uninstall hook of {WEB} succeeded" in run("acme/web").stderr
    assert read_hook_log(root) == ["web 2.0 hello"]
    assert list_installed(tree) == []


def test_only_the_newest_hook_runs_when_all_releases_are_removed(root: Path) -> None:
    """The newest release knows best what to undo. The hooks of dependencies run afterwards."""
    tree = install_packages(
        root, {OLD_WEB: build_hook(root), WEB: build_hook(root), LIB: build_hook(root)}
    )
    run("acme/web", "--keep-latest", "0")
    assert read_hook_log(root) == ["web 2.0 hello", "lib 1.0 hello"]
    assert list_installed(tree) == []


def test_failed_hook_keeps_the_package_and_suggests_a_fix(root: Path) -> None:
    """Only the package's own hook can undo what its install hook did."""
    tree = install_packages(
        root, {WEB: build_hook(root), LIB: build_hook(root, "echo no >&2; exit 7\n")}
    )
    run("acme/web/1.0")
    with raises_error(
        "service", thing="uninstall hook of acme/lib/1.0/20260102030405", code=7
    ) as caught:
        run("acme/web")
    log = root / "svc/lib/logs/uninstall.stderr.log"
    assert log.read_text() == "no\n"
    # An error's `next` is the suggested next step.
    assert caught.value.next is not None
    assert str(log) in caught.value.next
    assert "--ignore-uninstall-hook" in caught.value.next
    assert (tree.root.package(LIB) / "UNINSTALL_HOOK_STATUS").read_text() == "7\n"
    assert list_installed(tree) == [LIB]
    assert run("acme/lib", "--ignore-uninstall-hook").exit_code == 0
    assert list_installed(tree) == []


def test_packages_removed_before_a_hook_failure_are_reported(
    root: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    install_packages(root, {LIB: "#!/bin/sh\nexit 1\n"})
    run("acme/web/1.0")
    command = uninstall.make_context("uninstall", ["acme/web"])
    with command, pytest.raises(ServiceError):
        uninstall.invoke(command)
    assert f"removed {WEB}" in capsys.readouterr().err


def test_hook_with_a_missing_interpreter_or_invalid_template_keeps_the_package(root: Path) -> None:
    tree = install_packages(root, {LIB: "#!/no/such/program\n", WEB: "{{#if}}"})
    assert "cannot be run" in str(run_failing("acme/web", "--keep-latest", "0"))
    assert WEB in list_installed(tree)
    run("acme/web", "--keep-latest", "0", "--no-deps", "--ignore-uninstall-hook")
    assert "cannot be started" in str(run_failing("acme/lib"))
    assert list_installed(tree) == [LIB]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may switch users")
def test_hook_runs_as_the_service_user_by_default(root: Path) -> None:
    make_world_accessible(root.parent)
    tree = InstalledTree(Root(root))
    # The hook fails on purpose, so that the package stays installed for the second run.
    text = b"#!/bin/sh\nid -un\nexit 3\n"
    tree.install(
        make_artifact(
            root.parent,
            metadata(LIB, svc_user="nobody", svc_group="nogroup"),
            {"hooks/uninstall": text},
        ),
        trust,
    )
    log = root / "svc/lib/logs/uninstall.stdout.log"
    run_failing("acme/lib")
    assert log.read_text() == "nobody\n"
    run_failing("acme/lib", "--own-user")
    assert log.read_text() == "root\n"


def test_multiple_packages_are_removed_together_or_not_at_all(root: Path) -> None:
    """A dependency may be listed before its dependent.

    If any package is not installed, nothing is removed.
    """
    tree = install_packages(root)
    assert isinstance(run_failing("acme/web", "acme/absent"), NotFoundError)
    assert list_installed(tree) == [LIB, OLD_WEB, WEB]
    assert run("acme/lib", "acme/web", "--keep-latest", "0").stdout.splitlines() == [
        f"removed\t{release}" for release in (OLD_WEB, WEB, LIB)
    ]


def test_release_with_added_files_is_kept_unless_delete_added_is_given(root: Path) -> None:
    """The files may be application data. The uninstall hook does not run for a kept release."""
    tree = install_packages(root, {WEB: build_hook(root)})
    for release in (OLD_WEB, WEB):
        (tree.root.package(release) / "orders.db").write_text("orders")
    assert "orders.db" in run_failing("acme/web").cause
    result = run("acme/web", "--keep-latest", "1")
    assert result.stdout == ""
    assert (
        f"kept {OLD_WEB}: contains files that were added after installation: orders.db"
        in result.stderr
    )
    assert (list_installed(tree), read_hook_log(root)) == ([LIB, OLD_WEB, WEB], [])
    # Both releases of acme/web are removed, and so is their dependency.
    assert len(run("acme/web", "--keep-latest", "0", "--delete-added").stdout.splitlines()) == 3
