"""Read the state of the files in a build's scope."""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterator
from hashlib import blake2b, file_digest
from pathlib import Path

from builder.execution.sandbox.view import is_under
from builder.inputs.core.description import FileState, hash_value
from builder.inputs.scope import Scope, walk_filtered, walk_tree
from builder.source import lfs
from builder.source.folder import abbreviate_names
from steadlib.files import translate_os_errors
from steadlib.git import find_sparse_files, find_unfetched_submodules, run_git_command


def list_files(scope: Scope, without: Collection[Path]) -> dict[Path, bool]:
    """Map the paths in a scope to whether their content is compared.

    The ignored files of a whole project can be huge, so only their status is compared. Directories
    in `without` are skipped unless the steps name them.
    """
    files = dict.fromkeys(walk_tree(scope.own, {*scope.outputs, *without}), True)
    for top in scope.named:
        files |= dict.fromkeys(walk_tree(top, scope.outputs), True)
    for top in scope.filtered | ({scope.project} if scope.reads_project else set()):
        files |= dict.fromkeys(walk_filtered(top, scope.outputs), True)
    if scope.reads_project:
        files = dict.fromkeys(walk_tree(scope.project, scope.outputs), False) | files
    files |= dict.fromkeys((link for link in scope.links if scope.project in link.parents), True)
    for output in scope.outputs:  # The build itself creates these directories.
        for parent in output.parents:
            files.pop(parent, None)
    return files


def read_state(path: Path, previous: FileState | None, *, by_content: bool) -> FileState | None:
    """Return a path's state, or None if it is absent. Reuse `previous` if it is still valid."""
    try:
        status = path.lstat()
    except OSError:
        return None
    link = str(path.readlink()) if stat.S_ISLNK(status.st_mode) else ""
    if link and os.path.isfile(path):  # noqa: PTH113  pathlib raises if access is denied
        status = path.stat()
    if not stat.S_ISREG(status.st_mode):
        return FileState(status.st_mode, link, "", is_attested=bool(link) and by_content)
    stamp = f"{link} {status.st_ino} {status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}"
    if previous is not None and previous.stamp == stamp:
        return previous
    if not by_content or not os.access(path, os.R_OK):
        return FileState(status.st_mode, stamp, stamp, is_attested=False)
    with path.open("rb") as stream:
        digest = file_digest(stream, lambda: blake2b(digest_size=32)).hexdigest()
    return FileState(status.st_mode, digest + link, stamp, is_attested=True)


def stat_directories(files: Collection[Path], top: Path) -> dict[str, os.stat_result]:
    """Return the status of each directory from `top` down to the files, by its relative path."""
    parents = {parent.relative_to(top) for parent in {path.parent for path in files}}
    names = parents.union(*(parent.parents for parent in parents))
    with translate_os_errors(top):
        return {str(name): (top / name).stat() for name in sorted(names)}


def read_git_state(project: Path) -> str:
    """Return a digest of the commit, the branch, the tags and the names of modified files."""
    queries = (
        ("show-ref", "--head", "--tags"),
        ("symbolic-ref", "HEAD"),
        ("--no-optional-locks", "status", "--porcelain", "--untracked-files=no"),
    )
    return hash_value([run_git_command(project, *query).text for query in queries])


def describe_missing_files(scope: Scope) -> Iterator[str]:
    """Yield warnings about files of the commit that the steps may read, but the checkout lacks."""
    if not (scope.project / ".git").exists():
        return
    tops = {scope.project} if scope.reads_project else {scope.own, *scope.named}
    prefixes = [str(top) for top in tops]
    listing = run_git_command(scope.project, "ls-files", "-z", ":(attr:filter=lfs)").output
    lfs_files = (scope.project / os.fsdecode(name) for name in listing.split(b"\0") if name)
    for paths, remedy in (
        (find_sparse_files(scope.project), "git sparse-checkout disable"),
        (find_unfetched_submodules(scope.project), "git submodule update --init --recursive"),
        (filter(lfs.is_pointer_file, filter(Path.is_file, lfs_files)), "git lfs pull"),
    ):
        names = [
            str(path.relative_to(scope.project)) for path in paths if is_under(str(path), prefixes)
        ]
        if names:
            yield f"the checkout lacks the content of {abbreviate_names(names)}; run: {remedy}"
