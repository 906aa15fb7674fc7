"""Run, compare and update the simulators' scenario files.

A scenario file consists of blocks that are separated by blank lines. Each block has one or more
commands, the line `----`, and the trace that the commands are expected to produce.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final

SEPARATOR: Final = "----"


def play(text: str, run_block: Callable[[list[str]], str]) -> str:
    """Run a scenario, and return its text with the actual traces in place of the expected ones.

    `run_block` runs the commands of one block and returns their trace.
    """
    blocks = []
    for block in text.strip().split("\n\n"):
        commands = block.split(f"\n{SEPARATOR}")[0]
        lines = [
            line for line in commands.splitlines() if line.strip() and not line.startswith("#")
        ]
        blocks.append(
            f"{commands}\n{SEPARATOR}\n{run_block(lines)}".rstrip() if lines else commands
        )
    return "\n\n".join(blocks) + "\n"


def main(args: list[str], directory: Path, play_file: Callable[[str], str]) -> int:
    """Return the number of files whose traces differ, or update them if --rewrite is given."""
    paths = [Path(arg) for arg in args if arg != "--rewrite"] or sorted(directory.glob("*.txt"))
    mismatches = 0
    for path in paths:
        expected = path.read_text()
        actual = play_file(expected)
        if expected != actual:
            mismatches += 1
            print(
                f"{path.name} differs" if "--rewrite" not in args else f"{path.name} is rewritten"
            )
            if "--rewrite" in args:
                path.write_text(actual)
    return 0 if "--rewrite" in args else mismatches
