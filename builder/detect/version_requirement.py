"""Convert a project's version requirements to the syntax that plans use.

That syntax is defined in builder/plan/accepted_version.py. It has exact versions ("20"), minimums
("18+") and inclusive ranges ("3.11-3.13"). A list of constraints is reduced to its lower and upper
bounds. Alternatives, which npm and Composer separate with `||`, are preserved.

This module performs no I/O.
"""

from __future__ import annotations

import re
from typing import Final

# Matches a constraint such as ">=18" or "3.11.*". Captures the operator, number and wildcards.
CONSTRAINT: Final = re.compile(r"(\^|~=|~|>=|<=|===?|=|>|<|!=)?\s*v?(\d+(?:\.\d+)*)((?:\.[x*])*)")
# Matches npm's range syntax, such as "18 - 20".
HYPHEN_RANGE: Final = re.compile(r"v?(\d[\d.]*)\s+-\s+v?(\d[\d.]*)")
PARTS_MAX: Final = 3


def convert_requirement(text: str, *, parts: int = PARTS_MAX) -> str:
    """Convert a requirement such as ">=18", "^20.9 || >=22" or "~=3.11" to plan syntax.

    Return an empty string if the text has no constraints. `parts` is the number of significant
    components in an exact version.
    """
    ranges = [
        convert_range(HYPHEN_RANGE.sub(r">=\1 <=\2", part), parts) for part in text.split("||")
    ]
    return ",".join(dict.fromkeys(filter(None, ranges)))


def convert_range(text: str, parts: int) -> str:
    """Convert one alternative of a requirement to a version or a range."""
    lowest = highest = exact = ""
    for match in CONSTRAINT.finditer(text):
        operator, number, _wildcards = match.groups()
        numbers = number.split(".")
        if operator in {"^", "~", "~="}:
            # ~3.11 and ~=3.11.2 fix the minor version. ^3.11 and ~=3.11 fix only the major version.
            fixes_minor = operator == "~" or (operator == "~=" and len(numbers) >= PARTS_MAX)
            lowest = number
            highest = ".".join(numbers[:2]) if fixes_minor else numbers[0]
        elif operator in {">=", ">"}:
            lowest = number
        elif operator == "<=":
            highest = number
        elif operator == "<":
            highest = decrement_version(numbers)
        elif operator != "!=":
            exact = ".".join(numbers[:parts])
    if exact:
        return exact
    if not lowest:
        return f"0-{highest}" if highest else ""
    if not highest:
        return f"{lowest}+"
    return highest if lowest == highest else f"{lowest}-{highest}"


def decrement_version(numbers: list[str]) -> str:
    """Return the version just below an exclusive bound, e.g. 3.12 for 3.13 and 3 for 4.0."""
    components = list(map(int, numbers))
    while len(components) > 1 and components[-1] == 0:
        components.pop()
    return ".".join(map(str, [*components[:-1], max(components[-1] - 1, 0)]))


def parse_pinned_version(text: str, *, parts: int = PARTS_MAX) -> str:
    """Extract the version number from the contents of a version manager's file.

    Examples are v20.11.0, python-3.12.1 and temurin-21.0.1. Return an empty string for an alias
    such as "lts".
    """
    match = re.match(r"(?:[A-Za-z_]+(?:64)?-|python)?v?(\d+(?:\.\d+)*)", text.strip())
    return ".".join(match[1].split(".")[:parts]) if match else ""
