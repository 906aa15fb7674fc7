"""Which plan a command uses for a folder."""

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
SHOP = {
    "package.json": '{"workspaces": ["packages/*"]}',
    "package-lock.json": "{}",
    "packages/api/package.json": PACKAGE % "api",
    "packages/api/server.js": "require('express')().listen(process.env.PORT || 3000)\n",
    "packages/web/package.json": PACKAGE % "web",
    "other/api/package.json": PACKAGE % "other",
}


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A workspace whose member `api` has a plan."""
    for path, text in SHOP.items():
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
def test_commands_find_the_plan_of_a_member_in_its_workspace(command: object, shop: Path) -> None:
    """`stead plan init` has written it there, and `stead pkg build` uses it."""
    result = CliRunner().invoke(command, [], standalone_mode=False)
    assert result.exception is None, result.exception
    assert f"{shop}/habitat/api/plan.toml: " in result.output


def test_a_plan_of_its_own_comes_first(shop: Path) -> None:
    (shop / "packages/api/plan.toml").touch()
    assert find_plan(shop / "packages/api", host_target()).file == shop / "packages/api/plan.toml"


@pytest.mark.parametrize("folder", ["packages/web", "other/api", "packages"])
def test_a_folder_without_a_plan_gets_none_of_others(folder: str, shop: Path) -> None:
    """Also not of a member with the same name."""
    with pytest.raises(NotFoundError, match="has no plan"):
        find_plan(shop / folder, host_target())
