"""Tests that an outdated git clone cannot accidentally remove or re-add a host.

A deployment may remove a host only if stead.toml listed it earlier in the clone's history, or if
the user names the host explicitly.
"""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from stead.clones import run_git
from stead.files.project_directory import find_project
from stead.project.commit import describe_working_tree
from stead.project.steps import states
from steadlib.errors import ConflictError
from supervisor.fleet.core.project_record import Member, Record, State

pytestmark = pytest.mark.slow


class Clone:
    """Bob's clone of a project that Ann also deploys."""

    def __init__(self, path, monkeypatch):
        self.path, self.monkeypatch, self.time = path, monkeypatch, 1_700_000_000
        monkeypatch.chdir(path)
        monkeypatch.setenv("XDG_STATE_HOME", str(path / ".git/state"))
        monkeypatch.setenv("STEAD_DEPLOYER", "bob")
        self.git("init")

    def git(self, *args):
        assert run_git(self.path, "-c", "user.name=t", "-c", "user.email=t@t.test", *args).ok

    def commit(self, *labels):
        """Commit a list of hosts, and return Ann's checkout of it with an uncommitted edit."""
        self.time += 60
        self.monkeypatch.setenv("GIT_COMMITTER_DATE", f"{self.time} +0000")
        (self.path / "stead.toml").write_text(f'name = "shop"\nhosts = {list(labels)}\n')
        self.git("add", ".")
        self.git("commit", "--allow-empty", "-m", "change")
        return replace(describe_working_tree(self.path), by="ann", dirty=True)

    def is_refused(self, record, *explicit_hosts):
        """Return whether a deployment from this clone is refused as outdated."""
        directory = find_project("production")
        hosts = SimpleNamespace(
            project=directory.project, project_dir=self.path, project_record=record, configured=[]
        )
        try:
            states.reject_outdated_hosts(hosts, directory, explicit_hosts)
        except ConflictError:
            return True
        return False


@pytest.mark.parametrize("origin", ["commit", "squashed branch", "older Stead", "second time"])
def test_a_host_can_be_dropped_once_the_clone_has_listed_it(tmp_path, monkeypatch, origin):
    """Ann has added web2 without committing it. `source` is the checkout from which she did so.

    Its commit is missing after a squash merge, and an older Stead did not record it. In the case
    "second time", the history has also listed web2 before.
    """
    clone = Clone(tmp_path, monkeypatch)
    if origin == "second time":
        clone.commit("web1", "web2")
    source = clone.commit("web1")
    sources = {"squashed branch": replace(source, commit="1" * 40), "older Stead": None}
    record = Record(hosts={"2": Member(login="web2", source=sources.get(origin, source))})
    assert clone.is_refused(record)
    clone.commit("web1")
    assert clone.is_refused(record), "a newer commit can lack the host too"
    assert not clone.is_refused(record, "web2")
    clone.commit("web1", "web2")
    clone.commit("web1")
    assert not clone.is_refused(record)
    # Discard the two commits that added and removed web2.
    clone.git("reset", "--hard", "HEAD~2")
    assert clone.is_refused(record)


def test_an_outdated_clone_does_not_bring_a_removed_host_back(tmp_path, monkeypatch):
    clone = Clone(tmp_path, monkeypatch)
    source = clone.commit("web1", "web2")
    state = State(deployment=source, at=clone.time + 1, hosts=("web1", "web2"))
    # Ann has removed web2. Bob must name it, or commit its removal and then add it again.
    record = Record(states=(state, replace(state, hosts=("web1",))))
    clone.commit("web1", "web2")
    assert not clone.is_refused(record, "web2")
    assert clone.is_refused(record)
    clone.commit("web1")
    clone.commit("web1", "web2")
    assert not clone.is_refused(record)


def test_a_shallow_clone_must_name_the_host(tmp_path, monkeypatch):
    clone = Clone(tmp_path, monkeypatch)
    record = Record(hosts={"2": Member(login="web2", source=clone.commit("web1"))})
    (tmp_path / ".git/shallow").write_text(clone.commit("web1").commit + "\n")
    # The deployment is refused unless it names web2.
    assert (clone.is_refused(record), clone.is_refused(record, "web2")) == (True, False)
