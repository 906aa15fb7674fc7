"""Find the commands in a piece of advice, so that each can be given an environment."""

from __future__ import annotations

import re
import shlex
from typing import Final

# This matches the start of a suggested command, unless it has a selector or is for a host's shell.
HINT: Final = re.compile(
    r"(?<![\w/.@=-])(?<!sudo )(?<!-u )(?<!on that host: )(?<!on each host: )stead "
    r"(?=(?:--on \S+ )?(?P<words>[a-z][a-z -]*))"
)


def add_environment(advice: str, selector: str) -> str:
    """Return advice whose commands reach the fleet that `selector` names, if there is one.

    This uses the variable, because the commands that act on one machine refuse the option.
    """
    if not selector:
        return advice
    return HINT.sub(lambda _: f"STEAD_ENV={shlex.quote(selector)} stead ", advice)
