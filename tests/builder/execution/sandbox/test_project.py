"""Tests for finding the project and tool directories that are visible in the build sandbox."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from builder.execution.sandbox.host import find_project_root, read_host


def test_project_root_is_found_with_and_without_git(tmp_path: Path) -> None:
    """A source archive has no .git directory, but its plans must still build."""
    project = tmp_path / "project"
    plan = project / "plans" / "web"
    plan.mkdir(parents=True)
    assert find_project_root(plan, homes=[]) == plan
    (project / "pyproject.toml").touch()
    assert find_project_root(plan, homes=[]) == project
    assert find_project_root(plan, homes=[str(project)]) == plan, (
        "a home directory is not a project root"
    )
    (tmp_path / ".git").mkdir()
    assert find_project_root(plan, homes=[]) == tmp_path


@pytest.mark.skipif(os.geteuid() != 0, reason="only root runs a command as somebody else")
def test_inaccessible_path_entries_are_skipped(tmp_path: Path) -> None:
    """`sudo -E -u builder` passes on root's PATH."""
    (tmp_path / "closed" / "bin").mkdir(parents=True)
    (tmp_path / "closed").chmod(0o700)
    path = f"{tmp_path}/closed/bin:/usr/bin"
    os.seteuid(65534)  # The user nobody.
    try:
        assert not any("closed" in program for program in read_host(path).program_dirs)
    finally:
        os.seteuid(0)
