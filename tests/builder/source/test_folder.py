"""Folders of the application as sources."""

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
from steadlib.errors import NotFoundError, PlanError
from tests.support.builder.workshop import Workshop


@pytest.fixture
def application(tmp_path: Path) -> Path:
    top = tmp_path / "shop"
    for name in (
        "main.py",
        "lib/a.py",
        "node_modules/x/index.js",
        ".env",
        "build.log",
        "new.py",
        "db.sqlite3",
    ):
        path = top / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(name)
    (top / "main.py").chmod(0o755)
    return top


def copied(application: Path, to: Path) -> list[str]:
    copy_folder_source(WHOLE_DIRECTORY, application, to)
    return sorted(str(path.relative_to(to)) for path in to.rglob("*") if not path.is_dir())


def test_without_git_everything_but_what_tools_create_is_copied(
    application: Path, tmp_path: Path
) -> None:
    assert copied(application, tmp_path / "to") == ["build.log", "lib/a.py", "main.py", "new.py"]
    assert (tmp_path / "to/main.py").stat().st_mode & 0o777 == 0o755


def test_in_a_work_tree_git_says_what_belongs_to_the_application(
    application: Path, tmp_path: Path
) -> None:
    """Also files that are not committed yet, and not those that are deleted but still in the
    index.
    """
    (application / ".gitignore").write_text("*.log\n.env\nnode_modules\n*.sqlite3\n")
    for words in (["init", "-q"], ["add", "main.py", "lib"]):
        subprocess.run(["git", "-C", str(application), *words], check=True)
    (application / "lib/a.py").unlink()
    assert copied(application, tmp_path / "to") == [".gitignore", "main.py", "new.py"]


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


def with_secrets(top: Path) -> None:
    """Untracked files of all kinds, beside some that look alike."""
    for name in (
        *SECRETS - LINKS,
        ".ssh/id_rsa",
        "dev.db",
        "python-env/pyvenv.cfg",
        ".env.example",
    ):
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text("never-publish")
    (top / "link.txt").symlink_to(".env")
    (top / "absolute.txt").symlink_to(top / ".env")
    (top / "sub/keys").symlink_to("../.ssh")


@pytest.mark.parametrize("ignore", ["no git", "", ".env\nnode_modules\n"])
def test_credentials_and_databases_are_left_out_by_name(
    application: Path, tmp_path: Path, ignore: str
) -> None:
    """Without git, without a .gitignore and with a short one. Links to them too."""
    with_secrets(application)
    if ignore != "no git":
        (application / ".gitignore").write_text(ignore)
        subprocess.run(["git", "-C", str(application), "init", "-q"], check=True)
    assert {*copied(application, tmp_path / "to")} - {".gitignore"} == {
        ".env.example",
        "build.log",
        "lib/a.py",
        "main.py",
        "new.py",
    }
    chosen = select_files(WHOLE_DIRECTORY, application)
    expected = SECRETS | {".ssh", "db.sqlite3", "dev.db", "node_modules", "python-env"} - set(
        ignore.split()
    )
    assert {name.removesuffix("/id_rsa") for name in chosen.excluded} - {".git"} == expected - set(
        ignore.split()
    )
    note, warning = describe_selection(WHOLE_DIRECTORY, chosen)
    assert "certs/server.key" in note
    assert 'include = ["' in note
    assert not warning


def test_what_git_tracks_stays_and_is_named(application: Path, tmp_path: Path) -> None:
    """Also in another work tree in this one. The plan silences the warning."""
    with_secrets(application)
    (application / "inner").mkdir()
    for name in ("server.pem", "ca.pem"):
        (application / "inner" / name).write_text("x")
    for words in (["init", "-q"], ["add", "-f", ".npmrc", "dev.db", "node_modules", "link.txt"]):
        subprocess.run(["git", "-C", str(application), *words], check=True)
    for words in (["init", "-q"], ["add", "ca.pem"]):
        subprocess.run(["git", "-C", str(application / "inner"), *words], check=True)
    there = {*copied(application, tmp_path / "to")}
    assert there >= {".npmrc", "dev.db", "node_modules/x/index.js", "inner/ca.pem"}
    assert not there & {".env", "link.txt", "inner/server.pem"}
    chosen = select_files(WHOLE_DIRECTORY, application)
    assert chosen.tracked_databases == ("dev.db",)
    assert "Git tracks them" in describe_selection(WHOLE_DIRECTORY, chosen)[1]
    assert (
        select_files(
            FolderSource(path=".", include=("dev.db", "inner")), application
        ).tracked_databases
        == ()
    )


def test_a_plan_includes_files_that_would_be_left_out(application: Path, tmp_path: Path) -> None:
    """Also those that git ignores, and folders. A link to such a file stays then."""
    with_secrets(application)
    (application / ".gitignore").write_text("*.log\n.env\n")
    subprocess.run(["git", "-C", str(application), "init", "-q"], check=True)
    copy_folder_source(
        FolderSource(path=".", include=(".env", "build.log", "certs")), application, tmp_path / "to"
    )
    there = {str(path.relative_to(tmp_path / "to")) for path in (tmp_path / "to").rglob("*")}
    assert there >= {".env", "build.log", "certs/server.key", "link.txt"}
    assert ".npmrc" not in there
    with pytest.raises(NotFoundError, match="included path"):
        select_files(FolderSource(path=".", include=("typo.pem",)), application)


def test_folders_are_left_out_for_what_lies_in_them_or_beside(application: Path) -> None:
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
    left_out = select_files(WHOLE_DIRECTORY, application).excluded
    assert left_out == {
        ".env": ExclusionReason.CREDENTIALS,
        "db.sqlite3": ExclusionReason.DATABASE,
        "node_modules": ExclusionReason.GENERATED,
        "old": ExclusionReason.GENERATED,
        "crate/target": ExclusionReason.GENERATED,
    }


def test_nothing_is_said_about_the_results_of_the_build_itself(application: Path) -> None:
    """Every later build would name them. Those of another folder are named."""
    for name in ("results", "old"):
        (application / name).mkdir()
        (application / name / "last_build.env").write_text("x")
    left_out = select_files(
        WHOLE_DIRECTORY, application, without=[application / "results"]
    ).excluded
    assert "old" in left_out
    assert "results" not in left_out


def test_links_are_kept_inside_and_refused_when_they_lead_out(
    application: Path, tmp_path: Path
) -> None:
    (application / "same.py").symlink_to("main.py")
    copied(application, tmp_path / "to")
    assert (tmp_path / "to/same.py").readlink() == Path("main.py")
    (tmp_path / "secret").write_text("key")
    (application / "key").symlink_to(tmp_path / "secret")
    with pytest.raises(PlanError, match="a symlink that points outside the application"):
        copied(application, tmp_path / "again")
    with pytest.raises(NotFoundError):
        copy_folder_source(FolderSource(path="web"), application, tmp_path / "again")


def test_the_digest_changes_with_content_mode_and_name(application: Path) -> None:
    seen = {compute_digest([WHOLE_DIRECTORY], application)}
    for change in (
        lambda: (application / "main.py").write_text("other"),
        lambda: (application / "main.py").chmod(0o644),
        lambda: (application / "new.py").rename(application / "newer.py"),
    ):
        change()
        seen.add(compute_digest([WHOLE_DIRECTORY], application))
    assert len(seen) == 4


def test_a_changed_lock_file_is_a_changed_plan(tmp_path: Path) -> None:
    """Also when only the plan's folder was given."""
    workshop = Workshop(tmp_path)
    workshop.plan(
        "[package]\nname = 'shop'\nversion = '1'\n[[source]]\nlock = 'requirements.txt'\n",
        name="shop/habitat",
    )
    place = locate(tmp_path / "shop/habitat", "x86_64-linux")
    plan, keys = read_plan(place.file.read_text(), thing="plan.toml"), set()
    for text in ("a==1", "a==2", "a==2"):
        (tmp_path / "shop/requirements.txt").write_text(text)
        keys.add(
            key_of(
                place,
                plan,
                ResolvedDependencies(build=(), run=(), build_closure=(), run_closure=()),
                workshop.options,
                Target.X86_64_LINUX,
            )
        )
    assert len(keys) == 2


def test_a_plan_in_habitat_packages_the_folder_around_it(tmp_path: Path) -> None:
    """The same package from both folders, without the results of earlier builds."""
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
