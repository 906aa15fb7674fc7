"""Tests that a deployment is refused if the git checkout lacks a colleague's deployed changes."""

import pytest

from stead.clones import compare_commits, replaces_newer_commit, run_git
from supervisor.fleet.core.project_record import Deployment


@pytest.fixture
def git(tmp_path):
    def run(*args):
        result = run_git(tmp_path, "-c", "user.name=t", "-c", "user.email=t@example.org", *args)
        assert result.ok
        return result.text.strip()

    run("init")
    return run


@pytest.mark.parametrize("command", [["cherry-pick"], ["merge", "--squash"]])
def test_deployment_is_allowed_after_cherry_pick_or_squash_merge(git, tmp_path, command):
    """Ann may replace her own deployment, but Bob must first include her changes."""

    def commit(name):
        (tmp_path / name).write_text(name)
        git("add", name)
        git("commit", "-m", name)
        return git("rev-parse", "HEAD")

    def is_refused(by):
        new = Deployment(release="2", commit=git("rev-parse", "HEAD"), committed_at=2, by=by)
        relation = compare_commits(tmp_path, running.commit, new.commit)
        return replaces_newer_commit(new, running, relation)

    base = commit("base")
    commit("first")
    running = Deployment(release="1", commit=commit("second"), committed_at=1, by="ann")
    git("reset", "--hard", base)
    commit("ours")
    assert is_refused("bob")
    assert not is_refused("ann")
    git(*command, f"{base}..{running.commit}" if "cherry-pick" in command else running.commit)
    git("commit", "--allow-empty", "-m", "merged")
    assert not is_refused("bob")
