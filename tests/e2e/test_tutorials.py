"""Run the commands in the tutorials and in the README's tour.

The `sh` blocks of a page run in order in one shell. The `text` blocks are the expected output.
"""

import os
import socket
from pathlib import Path

import pytest

from tests.support.fleet.demo_stages import find_processes_in
from tests.support.paths import PROJECT
from tests.support.tutorials import (
    FLEET_TUTORIAL,
    OWN_HOSTS_TUTORIAL,
    find_missing_lines,
    run_shell_script,
    run_tutorial,
)

TUTORIALS = sorted(
    {*(PROJECT / "docs" / "tutorials").glob("*.md")} - {FLEET_TUTORIAL, OWN_HOSTS_TUTORIAL}
)
# That tutorial shows what Stead says about an unedited plan and about Habitat's order of commands.
HABITAT_WARNINGS = ("python3 (for hooks/run)", "has no services yet")


def test_output_comparison_reports_missing_lines() -> None:
    """Order matters, `…` is a wildcard, and the amount of whitespace is ignored."""
    assert find_missing_lines(["a … c", "d"], ["x", "a  b c", "d"]) == []
    assert find_missing_lines(["d", "a … c"], ["a b c", "d"]) == ["a … c"]
    assert find_missing_lines(["e"], ["d"]) == ["e"]


@pytest.mark.slow
def test_a_tour_of_all_components_works_without_pauses_between_commands(tmp_path: Path) -> None:
    """Commands must tolerate servers that are still starting."""
    tour = """
export STEAD_ROOT="$HOME/stead-root" STEAD_ORIGIN=me
stead origin key generate me
stead plan init hello && stead plan check hello && stead pkg build hello
stead depot serve > depot.log 2>&1 &
export STEAD_TOKEN=$(stead depot token create --account me --scope admin)
stead origin create me
stead pkg upload results/me-hello-*.hart --channel stable
stead sup run --own-user > supervisor.log 2>&1 &
stead sup status --wait 60
stead svc load me/hello --wait 60
stead svc status
stead svc logs hello
stead sup term && kill %1
"""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    assert tour.count("stead depot serve ") == 1
    script = (
        "set -eu\n"
        + tour.replace("stead depot serve ", f"stead depot serve --port {port} ")
        + "\nwait\n"
    )
    code, output = run_shell_script(
        script, tmp_path, timeout_s=90, STEAD_DEPOT_URL=f"http://127.0.0.1:{port}"
    )
    assert code == 0, output
    expected = [
        "building me/hello/0.1.0/… for …",
        "…, in channel stable",
        "hello …up ready yes healthy …",
        "… Hello, world",
        "stopped hello",
    ]
    assert not find_missing_lines(expected, output.splitlines()), output
    assert not find_processes_in(tmp_path), "processes are still running"


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize("page", TUTORIALS, ids=lambda page: page.stem)
def test_tutorial_prints_the_documented_output(page: Path, tmp_path: Path) -> None:
    """The tutorial runs in an empty directory, which is also the home directory."""
    run_tutorial(page, tmp_path, timeout_s=300)
    expected = [*HABITAT_WARNINGS] if page.stem == "from-habitat" else []
    if os.geteuid() == 0:  # A reader follows the tutorial with an ordinary account.
        expected.append("runs as root")
    output = (tmp_path / "shown").read_text().splitlines()
    warnings = [line for line in output if line.startswith("warning:")]
    assert [line for line in warnings if not any(text in line for text in expected)] == []
