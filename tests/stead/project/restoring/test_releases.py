"""Tests of `has_same_code`, which decides whether a restore can reuse an already built release."""

from stead.clones import run_git
from stead.project.commit import describe_working_tree
from stead.project.restoring.releases import has_same_code


def test_any_change_except_to_project_file_counts_as_different_code(tmp_path):
    project = tmp_path / "shop"
    project.mkdir()
    run_git(tmp_path, "init")

    def commit(name):
        (tmp_path / name).write_text("new")
        run_git(tmp_path, "add", ".")
        run_git(tmp_path, "-c", "user.name=a", "-c", "user.email=a@example.org", "commit", "-mx")
        return describe_working_tree(project)

    deployed = commit("shop/main.py")
    assert has_same_code(project, deployed, commit("shop/stead.toml"))
    newer = commit("library.py")
    assert not has_same_code(project, deployed, newer)
    (project / "untracked.py").touch()
    assert not has_same_code(project, newer, describe_working_tree(project))
