"""Tests for `stead pkg build --all` with real builds.

The workspace has ten plans, named a to j. In one group, c depends on a and b, d on b, e on c and d,
and f on e. In the other, h depends on g, i on g and h, and j on i.

`states()` runs a build and returns each plan's outcome. `code` is the expected exit code: 10 for a
failed build, and 2 for a usage error.
"""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from tests.support.builder.workspace import Workspace

pytestmark = pytest.mark.slow


@pytest.fixture
def workspace(tmp_path: Path) -> Workspace:
    return Workspace(tmp_path)


def test_only_changed_plan_and_its_dependents_are_rebuilt(workspace: Workspace) -> None:
    """Only packages that others depend on are installed, with one release each."""
    assert set(workspace.states().values()) == {"built"}
    assert set(workspace.states().values()) == {"unchanged"}
    (workspace.plans_dir / "c/file").write_text("new")
    second = workspace.build()
    assert "".join(name for name, entry in second.items() if entry["state"] == "built") == "cef"
    assert workspace.installed() == dict.fromkeys("abcdeghi", 1)
    # The rebuilt e depends on the new release of c.
    release = second["c"]["ident"]
    assert (workspace.root / "pkgs" / second["e"]["ident"] / "DEPS").read_text().splitlines()[
        0
    ] == release


def test_failure_blocks_dependents_and_suggests_a_command(workspace: Workspace) -> None:
    workspace.plan("g", install="echo reason; exit 3")
    results = workspace.build(code=10)
    assert "".join(name for name, entry in results.items() if entry["state"] == "blocked") == "hij"
    assert results["h"]["failed_dependency"] == "acme/g/1"
    assert Path(results["g"]["error"]["log"]).read_text().strip() == "reason"
    assert (
        "  next: stead pkg build plans/g -v\n  not built: acme/h, acme/i, acme/j\n"
        in workspace.stderr
    )
    for name in "ab":
        workspace.plan(name, install="exit 4")
    assert workspace.states("--fail-fast", code=10)["c"] in ("blocked", "stopped")


def test_after_a_kill_finished_plans_are_not_built_again(tmp_path: Path) -> None:
    workspace = Workspace(tmp_path, layers={"a": "", "e": "a", "f": "e"})
    # Kill the command while it builds f, which depends on e.
    workspace.kill_during("f", "e")
    assert workspace.states() == {"a": "unchanged", "e": "unchanged", "f": "built"}


def test_changes_since_a_revision_are_built_with_their_dependents(tmp_path: Path) -> None:
    # Here, j depends on i, which depends on a.
    workspace = Workspace(tmp_path, layers={"a": "", "i": "a", "j": "i"})
    git = ["git", "-c", "user.name=x", "-c", "user.email=x", "-C", str(workspace.plans_dir)]
    for command in (["init", "-q", "-b", "main"], ["add", "."], ["commit", "-q", "-m", "first"]):
        subprocess.run([*git, *command], check=True)
    workspace.build()
    (workspace.plans_dir / "i/new").write_text("new")
    assert workspace.states("--changed-since", "main") == {"i": "built", "j": "built"}
    # An unknown revision is reported as the error's subject (`thing`).
    workspace.build("--changed-since", "nothing", code=2)
    assert json.loads(workspace.stderr)["thing"] == "revision 'nothing'"
