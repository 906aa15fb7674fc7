"""Tests for `folder` sources, which select and copy an application's files into a build."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from builder.build import key_of
from builder.execution.deps import ResolvedDependencies
from builder.plan.folder import locate
from builder.plan.plan_toml import read_plan
from builder.plan.private_names import ExclusionReason
from builder.plan.source import FolderSource
from builder.source.folder import (
    WHOLE_DIRECTORY,
    compute_digest,
    copy_folder_source,
    describe_selection,
    select_files,
)
from hart.target import Target
from steadlib.errors import NotFoundError
from tests.support.builder.workshop import Workshop
from tests.support.errors import raises_error


@pytest.fixture
def application(tmp_path: Path) -> Path:
    root = tmp_path / "shop"
    for name in (
        "main.py",
        "lib/a.py",
        "node_modules/x/index.js",
        ".env",
        "build.log",
        "new.py",
        "db.sqlite3",
    ):
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(name)
    (root / "main.py").chmod(0o755)
    return root


def copy_and_list(application: Path, destination: Path) -> list[str]:
    """Copy the application and return the relative paths of the copied files."""
    copy_folder_source(WHOLE_DIRECTORY, application, destination)
    return sorted(
        str(path.relative_to(destination)) for path in destination.rglob("*") if not path.is_dir()
    )


def test_generated_and_private_files_are_excluded_without_git(
    application: Path, tmp_path: Path
) -> None:
    assert copy_and_list(application, tmp_path / "to") == [
        "build.log",
        "lib/a.py",
        "main.py",
        "new.py",
    ]
    assert (tmp_path / "to/main.py").stat().st_mode & 0o777 == 0o755


def test_git_determines_the_files_in_a_work_tree(application: Path, tmp_path: Path) -> None:
    """Untracked files are copied. Deleted files that are still in the index are not."""
    (application / ".gitignore").write_text("*.log\n.env\nnode_modules\n*.sqlite3\n")
    for arguments in (["init", "-q"], ["add", "main.py", "lib"]):
        subprocess.run(["git", "-C", str(application), *arguments], check=True)
    (application / "lib/a.py").unlink()
    assert copy_and_list(application, tmp_path / "to") == [".gitignore", "main.py", "new.py"]


SECRETS = {
    ".env",
    ".env.production",
    ".npmrc",
    "certs/server.key",
    "sub/.htpasswd",
    "link.txt",
    "absolute.txt",
    "sub/keys",
}
LINKS = {"link.txt", "absolute.txt", "sub/keys"}


def add_secrets(root: Path) -> None:
    """Create credentials, symlinks to them, local data and a harmless .env.example."""
    for name in (
        *SECRETS - LINKS,
        ".ssh/id_rsa",
        "dev.db",
        "python-env/pyvenv.cfg",
        ".env.example",
    ):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text("never-publish")
    (root / "link.txt").symlink_to(".env")
    (root / "absolute.txt").symlink_to(root / ".env")
    (root / "sub/keys").symlink_to("../.ssh")


@pytest.mark.parametrize("ignore", ["no git", "", ".env\nnode_modules\n"])
def test_credentials_and_databases_are_left_out_by_name(
    application: Path, tmp_path: Path, ignore: str
) -> None:
    """These files and symlinks to them are excluded regardless of Git and .gitignore."""
    add_secrets(application)
    if ignore != "no git":
        (application / ".gitignore").write_text(ignore)
        subprocess.run(["git", "-C", str(application), "init", "-q"], check=True)
    assert {*copy_and_list(application, tmp_path / "to")} - {".gitignore"} == {
        ".env.example",
        "build.log",
        "lib/a.py",
        "main.py",
        "new.py",
    }
    selection = select_files(WHOLE_DIRECTORY, application)
    # Files that .gitignore lists are not reported as excluded.
    expected = SECRETS | {".ssh", "db.sqlite3", "dev.db", "node_modules", "python-env"} - set(
        ignore.split()
    )
    assert {name.removesuffix("/id_rsa") for name in selection.excluded} - {
        ".git"
    } == expected - set(ignore.split())
    note, warning = describe_selection(WHOLE_DIRECTORY, selection)
    assert "certs/server.key" in note
    assert 'include = ["' in note
    assert not warning


def test_tracked_sensitive_files_are_copied_with_a_warning(
    application: Path, tmp_path: Path
) -> None:
    """This also applies to nested repositories.

    Listing a file in `include` silences the warning.
    """
    add_secrets(application)
    (application / "inner").mkdir()
    for name in ("server.pem", "ca.pem"):
        (application / "inner" / name).write_text("x")
    for arguments in (
        ["init", "-q"],
        ["add", "-f", ".npmrc", "dev.db", "node_modules", "link.txt"],
    ):
        subprocess.run(["git", "-C", str(application), *arguments], check=True)
    for arguments in (["init", "-q"], ["add", "ca.pem"]):
        subprocess.run(["git", "-C", str(application / "inner"), *arguments], check=True)
    copied_paths = {*copy_and_list(application, tmp_path / "to")}
    assert copied_paths >= {".npmrc", "dev.db", "node_modules/x/index.js", "inner/ca.pem"}
    assert not copied_paths & {".env", "link.txt", "inner/server.pem"}
    selection = select_files(WHOLE_DIRECTORY, application)
    assert selection.tracked_databases == ("dev.db",)
    assert "Git tracks them" in describe_selection(WHOLE_DIRECTORY, selection)[1]
    assert (
        select_files(
            FolderSource(path=".", include=("dev.db", "inner")), application
        ).tracked_databases
        == ()
    )


def test_include_overrides_exclusions(application: Path, tmp_path: Path) -> None:
    """`include` accepts Git-ignored files and directories. Symlinks to included files are kept."""
    add_secrets(application)
    (application / ".gitignore").write_text("*.log\n.env\n")
    subprocess.run(["git", "-C", str(application), "init", "-q"], check=True)
    copy_folder_source(
        FolderSource(path=".", include=(".env", "build.log", "certs")), application, tmp_path / "to"
    )
    copied_paths = {str(path.relative_to(tmp_path / "to")) for path in (tmp_path / "to").rglob("*")}
    assert copied_paths >= {".env", "build.log", "certs/server.key", "link.txt"}
    assert ".npmrc" not in copied_paths
    with raises_error("not_found", thing="included path typo.pem"):
        select_files(FolderSource(path=".", include=("typo.pem",)), application)


def test_generated_directories_are_recognized_by_marker_files(application: Path) -> None:
    """A module of the application may have the name `results` or `target`."""
    for name in (
        "results/views.py",
        "old/last_build.env",
        "target/x.py",
        "crate/target/debug",
        "crate/Cargo.toml",
        "auth.json",
    ):
        (application / name).parent.mkdir(parents=True, exist_ok=True)
        (application / name).write_text("x")
    excluded = select_files(WHOLE_DIRECTORY, application).excluded
    assert excluded == {
        ".env": ExclusionReason.CREDENTIALS,
        "db.sqlite3": ExclusionReason.DATABASE,
        "node_modules": ExclusionReason.GENERATED,
        "old": ExclusionReason.GENERATED,
        "crate/target": ExclusionReason.GENERATED,
    }


def test_own_results_directory_is_not_reported_as_excluded(application: Path) -> None:
    """Otherwise every later build would report it. Other results directories are reported."""
    for name in ("results", "old"):
        (application / name).mkdir()
        (application / name / "last_build.env").write_text("x")
    excluded = select_files(
        WHOLE_DIRECTORY, application, without=[application / "results"]
    ).excluded
    assert "old" in excluded
    assert "results" not in excluded


def test_symlinks_are_kept_unless_they_point_outside_the_application(
    application: Path, tmp_path: Path
) -> None:
    (application / "same.py").symlink_to("main.py")
    copy_and_list(application, tmp_path / "to")
    assert (tmp_path / "to/same.py").readlink() == Path("main.py")
    (tmp_path / "secret").write_text("key")
    (application / "key").symlink_to(tmp_path / "secret")
    with raises_error("plan", reason="outside_directory"):
        copy_and_list(application, tmp_path / "again")
    with pytest.raises(NotFoundError):
        copy_folder_source(FolderSource(path="web"), application, tmp_path / "again")


def test_the_digest_changes_with_content_mode_and_name(application: Path) -> None:
    digests = {compute_digest([WHOLE_DIRECTORY], application)}
    for change in (
        lambda: (application / "main.py").write_text("other"),
        lambda: (application / "main.py").chmod(0o644),
        lambda: (application / "new.py").rename(application / "newer.py"),
    ):
        change()
        digests.add(compute_digest([WHOLE_DIRECTORY], application))
    assert len(digests) == 4  # The original digest and one for each change.


def test_changed_lock_file_changes_the_cache_key(tmp_path: Path) -> None:
    """This holds even if the build is given the plan directory instead of the application."""
    workshop = Workshop(tmp_path)
    workshop.plan(
        "[package]\nname = 'shop'\nversion = '1'\n[[source]]\nlock = 'requirements.txt'\n",
        name="shop/habitat",
    )
    location = locate(tmp_path / "shop/habitat", "x86_64-linux")
    plan, keys = read_plan(location.file.read_text(), thing="plan.toml"), set()
    for text in ("a==1", "a==2", "a==2"):
        (tmp_path / "shop/requirements.txt").write_text(text)
        keys.add(
            key_of(
                location,
                plan,
                ResolvedDependencies(build=(), run=(), build_closure=(), run_closure=()),
                workshop.options,
                Target.X86_64_LINUX,
            )
        )
    assert len(keys) == 2  # Writing "a==2" again does not change the key.


def test_folder_source_is_relative_to_the_parent_of_the_habitat_directory(tmp_path: Path) -> None:
    """The package is reused until a file in the source folder changes."""
    workshop = Workshop(tmp_path)
    text = """
        [package]
        name = "shop"
        version = "1"
        [[source]]
        folder = "web"
        into = "www"
        [steps]
        install = 'cp -R www "$out/"'
        """
    workshop.plan(text, name="shop/habitat")
    (tmp_path / "shop/web").mkdir()
    (tmp_path / "shop/web/index.html").write_text("hello")
    first = workshop.build(tmp_path / "shop", if_changed=True, release=None)
    assert (workshop.install(first).path / "www/index.html").read_text() == "hello"
    assert workshop.build(tmp_path / "shop", if_changed=True, release=None).reused
    (tmp_path / "shop/web/index.html").write_text("changed")
    assert not workshop.build(tmp_path / "shop", if_changed=True, release=None).reused
