"""Query git for a project's commit, its files and the identity of the user."""

from __future__ import annotations

import os
import socket
from pathlib import Path

from steadlib.linux.program import ProgramResult, run_program
from supervisor.cli.options import get_login_name
from supervisor.features.projects.record import Deployment, Relation

VERSIONS_MAX = 100  # Reading a version of a file takes one run of git.


def run_git(directory: Path, *args: str) -> ProgramResult:
    return run_program(["git", *args], cwd=directory)


def get_deployer_name(directory: Path) -> str:
    """Return the name that identifies the user in histories and as the owner of a key."""
    return (
        os.environ.get("STEAD_DEPLOYER")
        or run_git(directory, "config", "user.email").text.strip()
        or f"{get_login_name()}@{socket.gethostname()}"
    )


def describe_working_tree(directory: Path) -> Deployment:
    """Return a Deployment for the working tree, with the release and time left unset."""
    head = run_git(directory, "log", "-1", "--no-show-signature", "--format=%H %ct")
    commit, commit_time = head.text.split() if head.ok else ("", "0")
    is_dirty = bool(commit and run_git(directory, "status", "--porcelain", "--", ".").output)
    return Deployment(
        release="",
        by=get_deployer_name(directory),
        commit=commit,
        committed_at=float(commit_time),
        dirty=is_dirty,
    )


def compare_commits(directory: Path, running: str, new: str) -> Relation:
    """Return how the deployed commit `running` relates to the commit `new`.

    The result is "included" if it is an ancestor of `new`, and "ahead" if it is a descendant. In a
    complete clone, it is "unknown" if the commit is missing, and "diverged" if `new` lacks some of
    its changes. Otherwise it is "apart", as after a rebase.
    """
    if run_git(directory, "merge-base", "--is-ancestor", running, new).ok:
        return "included"
    is_complete = run_git(directory, "rev-parse", "--is-shallow-repository").text.strip() == "false"
    if is_complete and not run_git(directory, "cat-file", "-e", running).ok:
        return "unknown"
    if run_git(directory, "merge-base", "--is-ancestor", new, running).ok:
        return "ahead"
    return "diverged" if is_complete and lacks_changes(directory, new, running) else "apart"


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
