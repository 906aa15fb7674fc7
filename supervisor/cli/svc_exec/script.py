"""The run hook of a service, with another command in place of its program. Pure."""

from __future__ import annotations

import re
from typing import Final

SHELL: Final = re.compile(r"#! ?(\S*/(?:env )?(?:ba|da)?sh)\b.*\n")
WORD: Final = r"""(?:[^\s'"]|'[^']*'|"[^"]*")*"""
LAST: Final = re.compile(rf"^([ \t]*(?:\w+={WORD} +)*exec) +(?!\d*[<>])(?:[^\n\\']|\\.|'[^']*')+\s*\Z", re.MULTILINE | re.DOTALL)


def with_command(hook: str) -> tuple[list[str], str] | None:
    """A shell and its script, which ends by running its arguments. None unless the hook is a shell script that ends with `exec`."""
    shell, last = SHELL.match(hook), LAST.search(hook)
    if shell is None or last is None:
        return None
    return shell[1].split(), f'{hook[: last.start()]}{last[1]} "$@"\n'.replace("\nexec 2>&1\n", "\n", 1)
