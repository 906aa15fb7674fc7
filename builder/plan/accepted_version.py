"""Interpret the version requirements that a plan places on included packages.

An included package, such as `included/python/3.12`, is built from a plan that ships with Stead.

- `20` matches any 20.x version, and `20.11.1` matches only that version.
- `18+` matches version 18 or newer.
- `3.10-3.12` matches everything from the first 3.10 release to the last 3.12 release.

Alternatives are separated by commas, in order of preference.
"""

from __future__ import annotations

import re
from typing import Final

# The pseudo-origin of dependencies that are built into the application's origin from a plan that
# ships with Stead.
INCLUDED_ORIGIN: Final = "included"
# Matches "20", "18+" or "3.10-3.12".
RANGE: Final = re.compile(r"(?P<lowest>[0-9][0-9.]*)(?:(?P<plus>\+)|-(?P<highest>[0-9][0-9.]*))?")


def parse_version(version: str) -> tuple[int, ...]:
    """Return the leading numeric components of a version."""
    match = re.match(r"[0-9]+(?:\.[0-9]+)*", version)
    return tuple(map(int, match[0].split("."))) if match else ()


def split_alternatives(requirement: str | None) -> list[str | None]:
    """Split a requirement into alternatives, in order of preference. None means any version."""
    return [None] if requirement is None else [*requirement.split(",")]


def describe_requirement(requirement: str | None) -> str:
    """Describe a requirement in plain English.

    For example, `17,17+` becomes "17 or newer", and `3.14-3` becomes "3.14 or newer 3.x".
    """
    parsed = [(part, RANGE.fullmatch(part)) for part in (requirement or "").split(",")]
    lower_bounds = {
        match["lowest"] for _, match in parsed if match and (match["plus"] or match["highest"])
    }
    texts: list[str] = []
    for alternative, match in parsed:
        if match and match["plus"]:
            texts.append(f"{match['lowest']} or newer")
        elif match and match["highest"]:
            lowest, highest = match["lowest"], match["highest"]
            if lowest.startswith(f"{highest}."):
                texts.append(f"{lowest} or newer {highest}.x")
            else:
                texts.append(f"{lowest} to {highest}")
        elif alternative not in lower_bounds:  # Omit an exact version that also starts a range.
            texts.append(alternative)
    return ", otherwise ".join(texts)


def describe_fallback(name: str, version: str, requirement: str | None) -> str:
    """Return a warning if a version replaces the exact one that a requirement prefers, or ""."""
    pinned, *others = (requirement or "").split(",")
    if not others or not pinned.replace(".", "").isdecimal() or satisfies(version, pinned):
        return ""
    return (
        f"using {name} {version} instead of the pinned version {pinned}, which was not available; "
        f"next: replace {requirement} with one version in the plan, or correct the application's "
        "version file and regenerate the plan"
    )


def satisfies(version: str, requirement: str | None) -> bool:
    """Return whether a version satisfies a requirement."""
    return any(
        satisfies_alternative(version, alternative)
        for alternative in split_alternatives(requirement)
    )


def satisfies_alternative(version: str, requirement: str | None) -> bool:
    """Return whether a version satisfies a single alternative of a requirement."""
    if requirement is None or version == requirement:
        return True
    match = RANGE.fullmatch(requirement)
    if match is None:
        return False
    components = parse_version(version)
    lowest = parse_version(match["lowest"])
    if match["plus"]:
        return components >= lowest
    highest = parse_version(match["highest"]) if match["highest"] else lowest
    return components >= lowest and components[: len(highest)] <= highest
