"""A checkout that lacks its submodules or its Git LFS files is reported."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from builder.build import build
from builder.execution.faults import Fault
from builder.execution.reporter import Reporter
from builder.plan.source import FolderSource
from builder.source.folder import (
    WHOLE_DIRECTORY,
    describe_missing_content,
    list_git_files,
    select_files,
)
from stead.hosts.plan_files import list_source_files
from steadlib.errors import BuildError, NotFoundError
from tests.support.builder.workshop import Workshop

pytestmark = pytest.mark.slow

POINTER = f"version https://git-lfs.github.com/spec/v1\noid sha256:{7:064}\nsize 48213\n"
PLAN = """
    [package]
    name = "site"
    version = "1"
    [[source]]
    {source}
    [steps]
    install = 'cp -R . "$out/app"'
    """


def git(directory: Path, *arguments: str) -> str:
    settings = [
        "-c",
        "user.name=Ann",
        "-c",
        "user.email=ann@example.org",
        "-c",
        "protocol.file.allow=always",
    ]
    return subprocess.run(
        ["git", *settings, *arguments], cwd=directory, capture_output=True, text=True, check=True
    ).stdout.strip()


def create_repository(
    directory: Path, files: dict[str, str], submodule: tuple[Path, str] | None = None
) -> Path:
    directory.mkdir()
    git(directory, "init")
    for name, text in files.items():
        (directory / name).write_text(text)
    if submodule is not None:
        git(directory, "submodule", "add", str(submodule[0]), submodule[1])
    git(directory, "add", "--all")
    git(directory, "commit", "--message=first")
    return directory


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """A plain clone of a site whose submodule has a submodule."""
    fonts = create_repository(tmp_path / "fonts", {"font.txt": "a"})
    theme = create_repository(tmp_path / "theme", {"site.css": "p {}"}, (fonts, "fonts"))
    create_repository(tmp_path / "site", {"index.html": "hello"}, (theme, "public/theme"))
    git(tmp_path, "clone", "site", "clone")
    return tmp_path / "clone"


@pytest.mark.parametrize("path", [".", "public", "public/theme"])
def test_a_missing_submodule_is_an_error_whose_command_repairs_it(clone: Path, path: str) -> None:
    with pytest.raises(NotFoundError, match=r"submodule .*public/theme") as caught:
        select_files(FolderSource(path=path), clone)
    # Run the Git command that the error suggests as the next step.
    git(clone, *caught.value.next.split()[1:])
    assert (
        clone / "public/theme/fonts/font.txt" in select_files(FolderSource(path=path), clone).files
    )


def test_a_missing_nested_submodule_is_an_error(clone: Path) -> None:
    git(clone, "submodule", "update", "--init")
    with pytest.raises(NotFoundError, match="public/theme/fonts"):
        select_files(WHOLE_DIRECTORY, clone)


def test_missing_submodule_is_ignored_if_it_is_not_packaged(clone: Path) -> None:
    assert (
        clone / "index.html"
        in select_files(WHOLE_DIRECTORY, clone, without=[clone / "public"]).files
    )
    assert clone / "index.html" in (list_git_files(clone) or {})


def test_files_that_were_copied_into_a_submodule_are_packaged(clone: Path) -> None:
    (clone / "public/theme/site.css").write_text("p {}")
    assert clone / "public/theme/site.css" in select_files(WHOLE_DIRECTORY, clone).files


def test_a_missing_submodule_is_not_sent_to_a_build_host(clone: Path) -> None:
    """The build host receives no Git metadata, so it could not detect the omission."""
    with pytest.raises(NotFoundError, match="public/theme"):
        list_source_files(clone)
    git(clone, "submodule", "update", "--init")
    with pytest.raises(NotFoundError, match="public/theme/fonts"):
        list_source_files(clone)
    git(clone, "submodule", "update", "--init", "--recursive")
    assert "public/theme" in list_source_files(clone)


def test_a_build_warns_about_an_incomplete_export(
    clone: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A source archive has no git data, an empty directory for each submodule, and LFS pointers."""
    shutil.rmtree(clone / ".git")
    (clone / "logo.png").write_text(POINTER)
    (clone / "notes.md").write_text(f"A pointer looks like this:\n{POINTER}")
    (clone / "habitat").mkdir()
    (clone / "habitat/plan.toml").write_text(PLAN.format(source='folder = "."'))
    Workshop(tmp_path).build(clone)
    submodules, pointers = (
        line for line in capsys.readouterr().err.splitlines() if "warning" in line
    )
    assert "public/theme" in submodules
    # notes.md only quotes a pointer, so the warning does not name it.
    assert ("logo.png" in pointers, "notes.md" in pointers, "git lfs pull" in pointers) == (
        True,
        False,
        True,
    )


def test_a_build_warns_about_pointers_in_a_git_source(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    repository = create_repository(tmp_path / "pictures", {"logo.png": POINTER})
    source = f'git = "{repository.as_uri()}"\n    commit = "{git(repository, "rev-parse", "HEAD")}"'
    workshop = Workshop(tmp_path)
    workshop.build(workshop.plan(PLAN.format(source=source)), allow_private=True)
    (warning,) = (line for line in capsys.readouterr().err.splitlines() if "warning" in line)
    assert "logo.png" in warning


def test_a_submodule_that_git_is_told_to_skip_is_only_a_warning(clone: Path) -> None:
    """`git submodule update` would not fetch it."""
    git(clone, "config", "--file", ".gitmodules", "submodule.public/theme.update", "none")
    assert "index.html" in list_source_files(clone)
    (warning,) = describe_missing_content(clone, select_files(WHOLE_DIRECTORY, clone))
    assert "public/theme" in warning


@pytest.mark.parametrize("path", [".", "public"])
def test_accidentally_committed_nested_repository_gets_a_specific_fix(
    clone: Path, path: str
) -> None:
    """The repository is not in `.gitmodules`, so `git submodule update` would fail."""
    git(clone, "rm", ".gitmodules")
    with pytest.raises(NotFoundError, match=r"public/theme.*not listed in \.gitmodules") as caught:
        select_files(FolderSource(path=path), clone)
    # Run the Git command that the error's suggestion quotes in backticks.
    git(clone, *caught.value.next.partition("`git ")[2].partition("`")[0].split())
    assert clone / "index.html" in select_files(WHOLE_DIRECTORY, clone).files


def test_a_build_for_a_fleet_refuses_lfs_pointers(tmp_path: Path) -> None:
    workshop = Workshop(tmp_path)
    files = {"plan.toml": PLAN.format(source='folder = "."'), "logo.png": POINTER}
    site = create_repository(tmp_path / "pointers", files)
    with pytest.raises(BuildError) as caught:
        build(site, workshop.options, Reporter(refused_faults=list(Fault)))
    assert caught.value.data["fault"] == Fault.MISSING_FILES
    build(site, workshop.options, Reporter(refused_faults=[Fault.PRIVATE_FILES]))
