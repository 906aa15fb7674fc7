"""Tests for finding the plan that belongs to a directory in a monorepo workspace."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from builder.cli.plan import plan_init
from builder.cli.plan_check import plan_check
from builder.cli.plan_pin import plan_pin
from builder.detect.monorepo.plan_location import find_plan
from hart.target import host_target
from steadlib.errors import NotFoundError

PACKAGE = '{"name": "%s", "scripts": {"start": "node server.js"}, "dependencies": {"express": "4"}}'
WORKSPACE_FILES = {
    "package.json": '{"workspaces": ["packages/*"]}',
    "package-lock.json": "{}",
    "packages/api/package.json": PACKAGE % "api",
    "packages/api/server.js": "require('express')().listen(process.env.PORT || 3000)\n",
    "packages/web/package.json": PACKAGE % "web",
    "other/api/package.json": PACKAGE % "other",
}


@pytest.fixture
def workspace(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A workspace whose member `api` has a plan."""
    for path, text in WORKSPACE_FILES.items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(text)
    (tmp_path / ".git").mkdir()
    monkeypatch.setenv("STEAD_ROOT", str(tmp_path / "root"))
    monkeypatch.chdir(tmp_path / "packages/api")
    assert (
        CliRunner()
        .invoke(plan_init, ["--origin", "acme", "--host-runtime"], standalone_mode=False)
        .exception
        is None
    )
    return tmp_path


@pytest.mark.parametrize("command", [plan_check, plan_pin])
def test_commands_find_the_plan_of_a_member_in_its_workspace(
    command: object, workspace: Path
) -> None:
    """`stead plan init` writes a member's plan under habitat/ in the workspace root."""
    result = CliRunner().invoke(command, [], standalone_mode=False)
    assert result.exception is None, result.exception
    assert f"{workspace}/habitat/api/plan.toml: " in result.output


def test_plan_in_the_member_directory_takes_precedence(workspace: Path) -> None:
    (workspace / "packages/api/plan.toml").touch()
    assert (
        find_plan(workspace / "packages/api", host_target()).file
        == workspace / "packages/api/plan.toml"
    )


@pytest.mark.parametrize("folder", ["packages/web", "other/api", "packages"])
def test_directory_without_a_plan_does_not_use_another_members_plan(
    folder: str, workspace: Path
) -> None:
    """This holds even if the directory has the same name as that member."""
    with pytest.raises(NotFoundError, match="has no plan"):
        find_plan(workspace / folder, host_target())
