"""A directory that may not know what the hosts run cannot replace it unasked."""

from contextlib import nullcontext

import pytest
from msgspec.structs import replace

from stead.apply.outdated_checkout import UndoPolicy, find_clone
from stead.cli.project import checkout_checks
from stead.clones import run_git
from stead.files.project_directory import find_project
from stead.files.project_translation import Circumstances, translate
from stead.hosts.login import Login
from stead.plan.declaration import declare_as_written
from stead.plan.host_setup import HostSetup
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from supervisor.fleet.core.status_types import FleetRevision

BOTH, FIRST = '["root@web1", "root@web2"]', '["root@web1"]'
EMPTY = RingState.build_empty("stead", "shop")
REMOVED_AT = 1_700_000_100


@pytest.fixture
def commit(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for role in ("AUTHOR", "COMMITTER"):
        monkeypatch.setenv(f"GIT_{role}_NAME", "ann")
        monkeypatch.setenv(f"GIT_{role}_EMAIL", "ann@example.org")
    run_git(tmp_path, "init")

    def commit(hosts, *, after_s):
        (tmp_path / "stead.toml").write_text(f'name = "shop"\nhosts = {hosts}\n')
        monkeypatch.setenv("GIT_COMMITTER_DATE", f"{REMOVED_AT + after_s} +0000")
        run_git(tmp_path, "add", ".")
        assert run_git(tmp_path, "commit", "--allow-empty", "-m", "change").ok
        return find_clone("stead.toml", UndoPolicy.REFUSE)

    return commit


def declare(previous, **values):
    checkout = find_project("production", values)
    facts, fleet = replace(EMPTY.facts, now=REMOVED_AT), replace(EMPTY.fleet, declaration=previous)
    file = translate(checkout.project, checkout.path, Circumstances())
    return declare_as_written(file, RingState.build(facts, fleet), HostSetup())


def build_state(*revisions):
    history = [
        FleetRevision(revision=number, by="root", at=0, summary="", **fields)
        for number, fields in enumerate(revisions, 1)
    ]
    return replace(EMPTY.fleet, revision=len(history), history=history)


def test_a_removed_host_returns_only_if_the_file_or_the_command_has_added_it(commit):
    commit(BOTH, after_s=-100)
    declaration = declare(declare(EMPTY.fleet.declaration), hosts=["root@web1"])

    def check(*named):
        checkout_checks.refuse_removed_hosts(find_project("production"), declaration, named)

    commit(BOTH, after_s=10)  # A later commit of a clone that has not seen the removal.
    with pytest.raises(ConflictError):
        check()
    check(Login.parse("root@web2"))

    commit(FIRST, after_s=20)
    commit(BOTH, after_s=30)
    check()
    assert not declare(declaration).removed_hosts


@pytest.mark.parametrize("was_replaced", [False, True])
def test_a_directory_outside_git_does_not_replace_a_commit(commit, was_replaced):
    deployed = {"checkout": commit(FIRST, after_s=0).checkout, "releases": {"shop": "1"}}
    state = build_state(deployed, {"releases": {"shop": "2" if was_replaced else "1"}})
    with nullcontext() if was_replaced else pytest.raises(ConflictError):
        checkout_checks.refuse_unversioned_sources(None, state)


def test_a_directory_without_the_file_takes_a_project_over_only_after_confirmation(commit):
    checkout = find_project("production", {"hosts": ["root@web1"]})
    checkout_checks.confirm_takeover(checkout, build_state(), yes=False)
    with pytest.raises(ConflictError):
        checkout_checks.confirm_takeover(checkout, build_state({}), yes=False)


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_failed_commit_does_not_block_the_one_that_runs(commit, tmp_path, has_failed):
    running, newer = commit(FIRST, after_s=0), commit(BOTH, after_s=10)
    state = build_state(
        {"checkout": running.checkout}, {"checkout": newer.checkout, "has_failed": has_failed}
    )
    run_git(tmp_path, "checkout", running.checkout.commit)
    assert (running.find_missing_revision(state.history) is None) == has_failed
