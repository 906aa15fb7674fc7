"""`stead pkg build --all` with real plans and processes."""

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


def test_only_what_changed_is_built_with_the_new_dependencies(workspace: Workspace) -> None:
    """Only what others depend on is installed, in one release."""
    assert set(workspace.states().values()) == {"built"}
    assert set(workspace.states().values()) == {"unchanged"}
    (workspace.top / "c/file").write_text("new")
    second = workspace.build()
    assert "".join(name for name, entry in second.items() if entry["state"] == "built") == "cef"
    assert workspace.installed() == dict.fromkeys("abcdeghi", 1)
    release = second["c"]["ident"]
    assert (workspace.root / "pkgs" / second["e"]["ident"] / "DEPS").read_text().splitlines()[
        0
    ] == release


def test_a_failure_stops_its_dependents_and_names_the_next_command(workspace: Workspace) -> None:
    """The exit code is that of one failed build; `--fail-fast` begins nothing else."""
    workspace.plan("g", install="echo reason; exit 3")
    found = workspace.build(code=10)
    assert "".join(name for name, entry in found.items() if entry["state"] == "blocked") == "hij"
    assert found["h"]["failed_dependency"] == "acme/g/1"
    assert Path(found["g"]["error"]["log"]).read_text().strip() == "reason"
    assert (
        "  next: stead pkg build plans/g -v\n  not built: acme/h, acme/i, acme/j\n"
        in workspace.said
    )
    for name in "ab":
        workspace.plan(name, install="exit 4")
    assert workspace.states("--fail-fast", code=10)["c"] in ("blocked", "stopped")


def test_after_a_kill_finished_plans_are_not_built_again(workspace: Workspace) -> None:
    """Builds of a killed command end too."""
    workspace.kill_during("f", "e")
    found = workspace.states()
    assert {found[name] for name in "abcde"} == {"unchanged"}
    assert found["f"] == "built"


def test_changes_since_a_revision_are_built_with_their_dependents(tmp_path: Path) -> None:
    """Committed, uncommitted and new files; unchanged dependencies are those of the last build."""
    workspace = Workspace(tmp_path, layers={"a": "", "i": "a", "j": "i"})
    git = ["git", "-c", "user.name=x", "-c", "user.email=x", "-C", str(workspace.top)]
    for command in (["init", "-q", "-b", "main"], ["add", "."], ["commit", "-q", "-m", "first"]):
        subprocess.run([*git, *command], check=True)
    workspace.build()
    (workspace.top / "i/new").write_text("new")
    assert workspace.states("--changed-since", "main") == {"i": "built", "j": "built"}
    workspace.build("--changed-since", "nothing", code=2)
    assert json.loads(workspace.said)["thing"] == "revision 'nothing'"
