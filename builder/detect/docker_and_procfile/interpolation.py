"""Expand the variable references of Dockerfiles and Compose files."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

# Linux passes no longer value to a program. Without a limit, each line could double a value.
VALUE_MAX: Final = 128 * 1024
REFERENCE: Final = re.compile(
    r"\$(?:\$|(?P<bare>[A-Za-z_]\w*)|\{(?P<name>\w+)(?P<operator>:?[-+?])?"
    r"(?P<word>(?:[^{}]|\{(?:[^{}]|\{[^{}]*+\})*+\})*+)\})",  # References may nest twice.
    re.ASCII,
)


def interpolate(text: str, variables: Mapping[str, str], unset: set[str] | None = None) -> str:
    """Expand `$NAME`, `${NAME}` and the operators `-`, `+` and `?`, and convert `$$` to `$`.

    A reference that cannot be resolved stays in the text, and its name is added to `unset`.
    Raise ValueError if the result is too long.
    """
    size = 0

    def resolve(match: re.Match[str]) -> str:
        nonlocal size
        name = match["bare"] or match["name"]
        if not name:
            return "$"
        operator = match["operator"] or ""
        value = variables.get(name)
        if operator.startswith(":") and not value:
            value = None
        if operator.endswith("+"):
            value = "" if value is None else interpolate(match["word"], variables, unset)
        elif operator.endswith("-") and value is None:
            value = interpolate(match["word"], variables, unset)
        elif value is None or (match["word"] and not operator):
            if unset is not None:
                unset.add(name)
            return match[0]
        size += len(value)
        if size > VALUE_MAX:
            raise ValueError(f"expands to more than {VALUE_MAX} characters")
        return value

    return REFERENCE.sub(resolve, text)
