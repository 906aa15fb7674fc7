"""Run the commands in the tutorials and in the README's tour.

The `sh` blocks of a page run in order in one shell. The `text` blocks are the expected output.
"""

import socket
from pathlib import Path

import pytest

from tests.support.fleet.demo_stages import find_processes_in
from tests.support.paths import PROJECT
from tests.support.tutorials import (
    FLEET_TUTORIAL,
    OWN_HOSTS_TUTORIAL,
    find_missing_lines,
    parse_shell_blocks,
    run_shell_script,
    run_tutorial,
)

TUTORIALS = sorted(
    {*(PROJECT / "docs" / "tutorials").glob("*.md")} - {FLEET_TUTORIAL, OWN_HOSTS_TUTORIAL}
)


def test_output_comparison_reports_missing_lines() -> None:
    """Order matters, `…` is a wildcard, and the amount of whitespace is ignored."""
    assert find_missing_lines(["a … c", "d"], ["x", "a  b c", "d"]) == []
    assert find_missing_lines(["d", "a … c"], ["a b c", "d"]) == ["a … c"]
    assert find_missing_lines(["e"], ["d"]) == ["e"]


@pytest.mark.slow
def test_readme_tour_works_without_pauses_between_commands(tmp_path: Path) -> None:
    """Commands must tolerate servers that are still starting. Only the depot's port is changed."""
    (tour,) = (
        body
        for body, _ in parse_shell_blocks((PROJECT / "README.md").read_text())
        if "stead plan init" in body
    )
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
