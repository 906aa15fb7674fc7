"""Test that an older clone of a fleet file undoes nothing unnoticed."""

import json

import pytest

from stead.apply.outdated_checkout import find_clone
from stead.clones import run_git
from steadlib.errors import FormatError
from steadlib.messages import from_plain, to_plain
from supervisor.fleet.core.status_types import Checkout, FleetRevision
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet_files import apply, fleet

__all__ = ["fleet"]  # Fixtures.

FILE = """
hosts.h1 = ["web"]
service.web = {{ ident = "t/web", roles = ["web"] }}
config."web.default".word = "{}"
"""


class Repository:
    """A user's clone with a fleet file."""

    def __init__(self, directory, *clone_arguments):
        self.directory, self.file = directory, directory / "fleet.toml"
        directory.mkdir()
        self.git(*(("clone", *clone_arguments, ".") if clone_arguments else ("init", "-b", "main")))
        self.git("config", "user.name", directory.name)
        self.git("config", "user.email", f"{directory.name}@example.org")

    def git(self, *arguments):
        result = run_git(self.directory, *arguments)
        assert result.ok
        return result.text.strip()

    def commit(self, word, *, at):
        self.file.write_text(FILE.format(word))
        self.git("add", ".")
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("GIT_COMMITTER_DATE", f"{1_700_000_000 + at} +0000")
            self.git("commit", "--allow-empty", "-m", f"{word} at {at}")

    def clone(self, name, *options):
        return Repository(self.directory.with_name(name), *options, self.directory.as_uri())

    def record(self):
        """Return the revision that applying the file would record."""
        return build_revision(1, find_clone(str(self.file)).checkout)

    def lacks(self, *history):
        return find_clone(str(self.file)).find_missing_revision(history) is not None


def build_revision(number, checkout):
    return FleetRevision(revision=number, by="root", at=0, summary="", checkout=checkout)


@pytest.fixture
def ann(tmp_path):
    repository = Repository(tmp_path / "ann")
    repository.commit("old", at=0)
    return repository


def test_a_submodule_is_outdated_until_it_has_the_recorded_commit(ann, tmp_path):
    theme = Repository(tmp_path / "theme")
    theme.commit("old", at=0)
    theme.commit("new", at=1)
    ann.git("-c", "protocol.file.allow=always", "submodule", "add", "../theme", "app/theme")
    ann.commit("old", at=2)
    history = [ann.record()]

    def count_undo_steps(source, *, keeps_releases=False):
        clone = find_clone(str(ann.file)).with_sources([ann.directory.resolve() / source])
        steps = clone.describe_reverted_changes(history, keeps_releases=keeps_releases)
        return sum(step.is_removal for step in steps)

    assert count_undo_steps("app") == 0
    ann.git("-C", "app/theme", "checkout", "HEAD~1")
    assert count_undo_steps("app") == count_undo_steps("app/theme/styles") == 1
    assert count_undo_steps("other") == count_undo_steps("app", keeps_releases=True) == 0
    ann.git("add", "app/theme")  # The user chooses the older commit.
    assert count_undo_steps("app") == 0
    ann.git("-C", "app/theme", "checkout", "main")  # A later commit is an ordinary edit.
    assert count_undo_steps("app") == 0


def test_a_clone_is_outdated_until_it_has_pulled(ann):
    bob = ann.clone("bob")
    ann.commit("new", at=1)
    history = (ann.record(), build_revision(2, None))
    assert bob.lacks(*history)
    bob.git("fetch")
    assert bob.lacks(*history)
    bob.git("pull")
    bob.commit("newer", at=2)
    assert not bob.lacks(*history)


def test_a_clone_from_before_a_revert_is_outdated(ann):
    ann.commit("new", at=1)
    bob = ann.clone("bob")
    ann.commit("old", at=2)
    assert bob.lacks(ann.record())


def test_a_shallow_clone_is_outdated_only_if_it_is_older(ann):
    earlier_job = ann.clone("earlier", "--depth=1")
    ann.commit("applied", at=5)
    revision = ann.record()
    assert earlier_job.lacks(revision)
    ann.commit("in the same second", at=5)
    assert not ann.clone("next", "--depth=1").lacks(revision)
    ann.commit("later", at=6)
    assert not ann.clone("later", "--depth=1").lacks(revision)


def test_a_squashed_branch_counts_although_its_commit_is_gone(ann):
    bob = ann.clone("bob")
    bob.commit("from a branch", at=1)
    ann.commit("old", at=2)
    assert ann.lacks(bob.record())
    ann.commit("from a branch", at=3)
    ann.commit("later", at=4)
    assert not ann.lacks(bob.record())


def test_a_clean_checkout_lacks_a_colleagues_uncommitted_change(ann):
    bob = ann.clone("bob")
    (ann.directory / "notes").write_text("Other files do not count.")
    assert not ann.record().checkout.dirty
    ann.file.write_text(FILE.format("edited"))
    revision = ann.record()
    assert revision.checkout.dirty
    assert bob.lacks(revision)
    ann.git("checkout", ".")
    assert not ann.lacks(revision)


def test_a_file_outside_git_has_no_commit(tmp_path):
    (tmp_path / "fleet.toml").write_text("")
    assert find_clone(str(tmp_path / "fleet.toml")) is None
    assert find_clone("-") is None


def test_a_commit_must_be_a_hash(ann):
    fields = {**to_plain(ann.record().checkout), "commit": "--all"}
    with pytest.raises(FormatError):
        from_plain(fields, Checkout, thing="checkout")


@pytest.mark.simulation
def test_an_older_clone_needs_confirmation(ann, fleet):
    host, bob = fleet.hosts[0], ann.clone("bob")
    ann.commit("new", at=1)
    commit = ann.git("rev-parse", "HEAD")
    run(host, "apply", str(ann.file))
    ann.commit("new", at=2)
    run(host, "apply", str(ann.file))  # A new commit alone publishes nothing.
    apply(fleet, FILE.format("piped"))
    rows = json.loads(run(host, "fleet", "status", "--history", "--json"))
    assert [(row["commit"], row["dirty"]) for row in rows] == [(commit, False), (None, False)]
    assert commit[:7] in run(host, "fleet", "status", "--history")

    result = host.stead("apply", str(bob.file))
    assert result.returncode == 6
    assert "git pull" in result.stderr
    assert host.serves(word="piped")
    apply(fleet, FILE.format("old"))
    run(host, "apply", str(bob.file))  # A plan without changes undoes nothing.
    bob.commit("forced", at=3)
    run(host, "apply", str(bob.file), "--yes")
    assert host.serves(word="forced")
