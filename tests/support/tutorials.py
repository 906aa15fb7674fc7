"""Run the shell blocks of a Markdown tutorial, and compare their output with the page."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from tests.support.fleet.demo_stages import find_processes_in
from tests.support.paths import PROJECT

# This tutorial needs SSH hosts, so tests/e2e/projects/test_release.py runs it.
OWN_HOSTS_TUTORIAL = PROJECT / "docs/tutorials/own-hosts.md"
FLEET_TUTORIAL = PROJECT / "docs/tutorials/fleet.md"  # See tests/e2e/projects/test_fleet.py.
BLOCK_END_MARKER = "=== block {} ends ==="


def parse_shell_blocks(text: str) -> list[tuple[str, list[str]]]:
    """Return the commands of each `sh` block with the expected lines from the next `text` block."""
    steps: list[tuple[str, list[str]]] = []
    for kind, body in re.findall(r"^```(sh|text)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL):
        if kind == "sh":
            steps.append((body, []))
        else:
            assert steps, "a text block before any sh block"
            steps[-1][1].extend(body.splitlines())
    return steps


def matches(expected: str, output: str) -> bool:
    """Return whether an output line matches the expected line, in which `…` is a wildcard."""
    pattern = ".*".join(re.escape(" ".join(part.split())) for part in expected.split("…"))
    return re.fullmatch(pattern, " ".join(output.split())) is not None


def find_missing_lines(expected: list[str], output: list[str]) -> list[str]:
    """Return the expected lines that do not appear in the output in the given order."""
    remaining = iter(output)
    return [
        line
        for line in expected
        if line.strip() and not any(matches(line, candidate) for candidate in remaining)
    ]


def run_shell_script(
    script: str, directory: Path, *, timeout_s: float, **variables: str
) -> tuple[int, str]:
    """Run a Bash script, stop any processes that it leaves, and return its exit code and output."""
    inherited = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    env = (
        inherited
        | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": str(directory)}
        | variables
    )
    with (directory / "shown").open("wb") as out:
        shell = subprocess.Popen(
            ["bash", "-c", script],
            cwd=directory,
            env=env,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    try:
        code = shell.wait(timeout=timeout_s)
    finally:
        shell.kill()
        shell.wait()
        # Stop the servers that a failed script has left running.
        for line in find_processes_in(directory):
            with suppress(ProcessLookupError):
                os.kill(int(line.split()[0]), signal.SIGTERM)
    return code, (directory / "shown").read_text()


def run_tutorial(
    page: Path, directory: Path, *, timeout_s: float, before: str = "", **variables: str
) -> None:
    """Run all `sh` blocks of a page in one shell.

    Assert that every command succeeds, prints the documented output, and leaves no process running.
    """
    steps = parse_shell_blocks(page.read_text())
    script = f"set -eu\n{before}\n" + "".join(
        f"{commands}\necho '{BLOCK_END_MARKER.format(number)}'\n"
        for number, (commands, _) in enumerate(steps)
    )
    code, output = run_shell_script(script, directory, timeout_s=timeout_s, **variables)
    assert code == 0, output
    for number, (commands, expected) in enumerate(steps):
        block_output = (
            output.split(BLOCK_END_MARKER.format(number))[0]
            .rsplit("=== block ", 1)[-1]
            .splitlines()
        )
        assert not find_missing_lines(expected, block_output), (
            f"after\n{commands}\nmissing lines:\n{find_missing_lines(expected, block_output)}\n"
            "output:\n" + "\n".join(block_output)
        )
    assert not find_processes_in(directory), "processes are still running"
