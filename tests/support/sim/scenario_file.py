"""Scenario files: commands, `----`, expected trace. All simulators run, compare and update them
with these functions.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final

LINE: Final = "----"


def play(text: str, block_of: Callable[[list[str]], str]) -> str:
    """The file with its present traces; `block_of` runs the commands of one block."""
    blocks = []
    for block in text.strip().split("\n\n"):
        commands = block.split(f"\n{LINE}")[0]
        lines = [
            line for line in commands.splitlines() if line.strip() and not line.startswith("#")
        ]
        blocks.append(f"{commands}\n{LINE}\n{block_of(lines)}".rstrip() if lines else commands)
    return "\n\n".join(blocks) + "\n"


def main(args: list[str], folder: Path, play_file: Callable[[str], str]) -> int:
    """Compare, or update with --rewrite. Returns the number of files that differ."""
    paths = [Path(arg) for arg in args if arg != "--rewrite"] or sorted(folder.glob("*.txt"))
    different = 0
    for path in paths:
        before = path.read_text()
        after = play_file(before)
        if before != after:
            different += 1
            print(
                f"{path.name} differs" if "--rewrite" not in args else f"{path.name} is rewritten"
            )
            if "--rewrite" in args:
                path.write_text(after)
    return 0 if "--rewrite" in args else different
