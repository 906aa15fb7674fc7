"""Query git about a checkout, and find the parts of its commit that it lacks."""

from __future__ import annotations

import os
import shlex
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Final

from steadlib.errors import NotFoundError
from steadlib.files import translate_os_errors
from steadlib.linux.program import ProgramResult, run_program

FETCH_COMMAND: Final = "git submodule update --init --recursive"
GITLINK: Final = b"160000 "  # The file mode of a submodule in git's index.


def run_git_command(directory: Path, *args: str) -> ProgramResult:
    """Run a git query in a directory, regardless of who owns the repository.

    Programs named in the repository's configuration are not run.
    """
    return run_program(
        ["git", "-c", "safe.directory=*", "-c", "core.fsmonitor=false", "-C", str(directory), *args]
    )


def find_sparse_files(directory: Path) -> Iterator[Path]:
    """Yield the files below a directory that a sparse checkout omits."""
    listing = run_git_command(directory, "ls-files", "-z", "-t", "--recurse-submodules").output
    for entry in listing.split(b"\0"):
        if entry.startswith(b"S "):
            path = directory / os.fsdecode(entry[2:])
            if not os.path.lexists(path):
                yield path


def require_complete_checkout(directory: Path, *, exempt: Collection[Path] = ()) -> None:
    """Raise NotFoundError if git has not checked out a file or submodule outside `exempt`."""
    for path in find_sparse_files(directory):
        if not any(map(path.is_relative_to, exempt)):
            raise NotFoundError(
                f"file {path}",
                "is part of the commit, but the sparse checkout omits it",
                next="git sparse-checkout disable",
            )
    require_fetched_submodules(directory, exempt=exempt)


def walk_submodules(directory: Path) -> Iterator[tuple[Path, str]]:
    """Yield each submodule at or below a directory, with the commit that git's index has for it."""
    for entry in run_git_command(directory, "ls-files", "-z", "--stage").output.split(b"\0"):
        if not entry.startswith(GITLINK):
            continue
        # An entry has the form "MODE OBJECT STAGE\tPATH".
        fields, _, name = entry.partition(b"\t")
        path = directory / os.fsdecode(name)
        yield path, fields.split()[1].decode()
        if path != directory and (path / ".git").exists():
            yield from walk_submodules(path)


def find_unfetched_submodules(directory: Path) -> Iterator[Path]:
    """Yield the empty submodules at or below a directory, including nested ones."""
    return (path for path, _ in walk_submodules(directory) if is_empty_directory(path))


def find_outdated_submodules(directory: Path) -> Iterator[Path]:
    """Yield the fetched submodules that lack their recorded commit, as after a plain `git pull`."""
    for path, commit in walk_submodules(directory):
        is_fetched = (path / ".git").exists()
        if (
            is_fetched
            and not run_git_command(path, "merge-base", "--is-ancestor", commit, "HEAD").ok
        ):
            yield path


def require_fetched_submodules(directory: Path, *, exempt: Collection[Path] = ()) -> None:
    """Raise NotFoundError if a submodule is empty.

    Submodules below a path in `exempt` are exempt, as are submodules with `update = none`, which
    git skips.
    """
    for path in find_unfetched_submodules(directory):
        if any(map(path.is_relative_to, exempt)):
            continue
        repository_root = Path(
            os.fsdecode(
                run_git_command(path, "rev-parse", "--show-toplevel").output.removesuffix(b"\n")
            )
        )
        name = read_submodule_names(repository_root).get(
            os.path.relpath(path.resolve(), repository_root)
        )
        if name is None:
            remedy = (
                f"run `git rm --cached {shlex.quote(str(path.absolute()))}`, then commit its files "
                "or add it as a submodule"
            )
            raise NotFoundError(
                f"nested repository {path}",
                "is empty, and git cannot fetch it because it is not listed in .gitmodules",
                next=remedy,
            )
        if not is_skipped(repository_root, name):
            raise NotFoundError(
                f"submodule {path}", "is empty because it has not been fetched", next=FETCH_COMMAND
            )


def read_submodule_names(repository_root: Path) -> dict[str, str]:
    """Return the names of the submodules in `.gitmodules`, by their paths."""
    output = run_git_command(
        repository_root,
        "config",
        "-z",
        "--file",
        ".gitmodules",
        "--get-regexp",
        r"^submodule\..*\.path$",
    ).output
    # Each setting has the form "submodule.NAME.path\nPATH".
    settings = (os.fsdecode(setting).partition("\n") for setting in output.split(b"\0") if setting)
    return {
        os.path.normpath(path): key.removeprefix("submodule.").removesuffix(".path")
        for key, _, path in settings
    }


def is_skipped(repository_root: Path, name: str) -> bool:
    """Return whether `git submodule update` skips a submodule. The clone's own setting wins."""
    key = f"submodule.{name}.update"
    update = (
        run_git_command(repository_root, "config", key).output
        or run_git_command(repository_root, "config", "--file", ".gitmodules", key).output
    )
    return update.strip() == b"none"


def find_empty_submodules(directory: Path) -> list[str]:
    """Return the empty submodules of a source archive, or those that git skips in a clone."""
    if not (directory / ".gitmodules").is_file():
        return []
    return [
        path for path in read_submodule_names(directory) if is_empty_directory(directory / path)
    ]


def is_empty_directory(path: Path) -> bool:
    with translate_os_errors(path):
        return path.is_dir() and not any(path.iterdir())
