"""Decide whether a Git clone is too old to apply its project file or fleet file.

The hosts record the *source* of what is in effect: a commit, its time, whether there were
uncommitted changes, and the user. A clone is outdated if applying its file would undo that source:

- A clone whose HEAD contains the source's commit is current. The exception is a clean checkout of
  that very commit, if a colleague has applied uncommitted changes on top of it.
- A complete clone that lacks the commit, or whose HEAD precedes it, is outdated.
- A branch that lacks some of the commit's changes is outdated if a colleague applied them. Users
  may drop their own changes with a later commit.
- If Git cannot tell, as after a rebase or in a shallow clone, the later commit time wins.
"""

from __future__ import annotations

import os
import socket
from pathlib import Path
from typing import Literal, Protocol

from steadlib.linux.program import ProgramResult, run_program
from supervisor.client.login_name import get_login_name

# How the commit that is in effect relates to a clone's HEAD. See `compare_commits`.
Relation = Literal["included", "ahead", "unknown", "diverged", "apart"]
VERSIONS_MAX = 100  # Reading a version of a file takes one run of git.


class Source(Protocol):
    """The checkout from which a user applies a file. Outside Git, `commit` is empty."""

    @property
    def by(self) -> str: ...
    @property
    def commit(self) -> str: ...
    @property
    def committed_at(self) -> float: ...
    @property
    def dirty(self) -> bool: ...


def run_git(directory: Path, *args: str) -> ProgramResult:
    return run_program(["git", *args], cwd=directory)


def get_deployer_name(directory: Path) -> str:
    """Return the name that identifies the user in histories and as the owner of a key."""
    return (
        os.environ.get("STEAD_DEPLOYER")
        or run_git(directory, "config", "user.email").text.strip()
        or f"{get_login_name()}@{socket.gethostname()}"
    )


def read_head(directory: Path) -> tuple[str, float]:
    """Return the commit that is checked out and its Unix time, or "" and 0 outside Git."""
    head = run_git(directory, "log", "-1", "--no-show-signature", "--format=%H %ct")
    if not head.ok:
        return "", 0.0
    commit, commit_time = head.text.split()
    return commit, float(commit_time)


def would_undo(directory: Path, checkout: Source, source: Source) -> bool:
    """Return whether applying the `checkout` in a directory would undo what `source` applied."""
    relation = compare_commits(directory, source.commit, checkout.commit)
    return is_outdated_clone(checkout, source, relation)


def is_outdated_clone(checkout: Source, source: Source, relation: Relation) -> bool:
    """Return whether a checkout predates the source of the settings that are in effect."""
    lacks_uncommitted_edit = (
        source.dirty
        and not checkout.dirty
        and source.commit == checkout.commit
        and source.by != checkout.by
    )
    return lacks_uncommitted_edit or replaces_newer_commit(checkout, source, relation)


def replaces_newer_commit(new: Source, running: Source, relation: Relation) -> bool:
    """Return whether a deployment would replace a newer commit with an older one.

    If neither commit contains the other, as after a rebase or in a shallow clone, the commit times
    are compared. Users may drop their own changes, but not a colleague's. A directory without Git
    could be of any age, so it counts as older.
    """
    if not running.commit or relation == "included":
        return False
    if not new.commit or relation in ("ahead", "unknown"):
        return True
    if relation == "diverged" and new.by != running.by:
        return True
    return new.committed_at <= running.committed_at


def compare_commits(directory: Path, running: str, new: str) -> Relation:
    """Return how the deployed commit `running` relates to the commit `new`.

    The result is "included" if it is an ancestor of `new`, and "ahead" if it is a descendant. In a
    complete clone, it is "unknown" if the commit is missing, and "diverged" if `new` lacks some of
    its changes. Otherwise it is "apart", as after a rebase.
    """
    if run_git(directory, "merge-base", "--is-ancestor", running, new).ok:
        return "included"
    is_complete = run_git(directory, "rev-parse", "--is-shallow-repository").text.strip() == "false"
    if not is_complete and is_named_as_parent(directory, running, new):
        return "included"
    if is_complete and not run_git(directory, "cat-file", "-e", running).ok:
        return "unknown"
    if run_git(directory, "merge-base", "--is-ancestor", new, running).ok:
        return "ahead"
    return "diverged" if is_complete and lacks_changes(directory, new, running) else "apart"


def is_named_as_parent(directory: Path, running: str, new: str) -> bool:
    """Return whether a shallow clone's history ends just after the commit `running`."""
    # The raw format shows a commit's parents even if the clone lacks them.
    log = run_git(directory, "log", "--no-show-signature", "--format=raw", new, "--")
    return f"parent {running}" in log.text.splitlines()


def lacks_changes(directory: Path, new: str, running: str) -> bool:
    """Return whether `running` has changes that were neither rebased nor squashed into `new`."""
    # `git cherry` marks each commit that has no equivalent in `new` with a plus sign.
    if "+" not in run_git(directory, "cherry", new, running).text:
        return False
    merged_tree = run_git(directory, "merge-tree", "--write-tree", new, running)  # Git 2.38
    own_tree = run_git(directory, "rev-parse", f"{new}^{{tree}}")
    return not merged_tree.ok or merged_tree.text != own_tree.text


def read_versions(directory: Path, name: str, since: float) -> list[str]:
    """Return the committed versions that a file has had on this branch since a Unix time."""
    log = run_git(directory, "rev-list", "--timestamp", f"-{VERSIONS_MAX}", "HEAD", "--", name)
    commits = []
    for line in log.text.splitlines():
        committed_at, commit = line.split()
        commits.append(commit)
        if float(committed_at) <= since:
            break
    results = [run_git(directory, "show", f"{commit}:./{name}") for commit in commits]
    return [result.text for result in results if result.ok]


def list_project_files(directory: Path) -> list[str] | None:
    """List the tracked files and the untracked files that git does not ignore.

    Return None if git is unavailable or the directory is not in a repository.
    """
    result = run_git(directory, "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    if not result.ok:
        return None
    return sorted({os.fsdecode(name) for name in result.output.split(b"\0") if name})
