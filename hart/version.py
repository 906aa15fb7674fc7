"""Compare package versions, following Habitat's ordering wherever it is consistent.

A version is split into a prefix, numbers and an extension:
- The prefix is everything before the first digit, and is ignored. `v1.2` equals `1.2`, and `R16B`
  is `16` with the extension `B`.
- The numbers are the longest sequence of integers separated by single dots, and are compared
  numerically. Missing numbers count as 0, so `1` equals `1.0`.
- The extension is the remainder, without one leading `-`. A version without an extension is newer
  than the same version with one. Extensions are compared as strings.

As a result, `1.2.3-beta2 < 1.2.3`, but also `1.1.1w < 1.1.1`, `1-beta12 < 1-beta2` and `7u80 <
7u9`. This is Habitat's ordering, which is kept because depots rely on it.

These rules cover the cases where Habitat fails or its result depends on the argument order:
- A dot that is not followed by a digit starts the extension. `19.1.0.` has the extension `.`, so it
  is older than both `19.1.0` and `19.1.0.dev-cloud`. Habitat's depot agrees, but its client fails.
- Dots before the first digit are part of the prefix, so `.5` equals `5`.
- A version without digits is older than any version with digits, so a branch name is never the
  newest (`master < 0.1`). Two such versions are compared as strings.
- Numbers may exceed 64 bits.

The ordering is total on parsed versions, but different strings can compare equal, such as `1` and
`1.0`, or `1-a` and `1a`. `ident_key` breaks ties with the version string, so that sorting idents is
deterministic.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from hart.ident import Ident

# For example, `v1.2.3-beta` has the numbers `1.2.3` and the remainder `-beta`.
_VERSION_PATTERN = re.compile(
    r"[^0-9]*(?P<numbers>[0-9]+(?:\.[0-9]+)*)(?P<remainder>.*)", re.DOTALL
)

# The fields are: has numbers, the numbers as (length, digits), has no extension, and the extension.
type VersionKey = tuple[bool, tuple[tuple[int, str], ...], bool, str]
# The fields are: origin, name, has a version, the version's key, release, and the version string.
type IdentKey = tuple[str, str, bool, VersionKey, str, str]
_LOWEST: VersionKey = (False, (), False, "")


class VersionParts(NamedTuple):
    """The parts of a version that determine its order.

    If the version has no digits, `numbers` is empty and `extension` is the whole string.
    """

    numbers: str
    extension: str


def read_version(version: str) -> VersionParts:
    match = _VERSION_PATTERN.fullmatch(version)
    if match is None:
        return VersionParts("", version)
    extension = match["remainder"]
    if extension != "-":
        extension = extension.removeprefix("-")
    return VersionParts(match["numbers"], extension)


def version_key(version: str) -> VersionKey:
    """Return a sort key whose ordering and equality agree with `compare_versions`."""
    parts = read_version(version)
    if not parts.numbers:
        return (False, (), False, version)
    numbers = [_build_number_key(digits) for digits in parts.numbers.split(".")]
    while numbers and numbers[-1] == (0, ""):  # Drop trailing zeros.
        numbers.pop()
    return (True, tuple(numbers), not parts.extension, parts.extension)


def _build_number_key(digits: str) -> tuple[int, str]:
    """Return a numeric sort key, avoiding the quadratic cost of int() on long strings."""
    significant = digits.lstrip("0")
    return len(significant), significant


def compare_versions(a: str, b: str) -> int:
    """Return -1 if `a` is older than `b`, 0 if they are equal, and 1 if `a` is newer."""
    left, right = version_key(a), version_key(b)
    return (left > right) - (left < right)


def ident_key(ident: Ident) -> IdentKey:
    """Return a key that sorts idents by origin, name, version and release.

    The version string breaks ties, and a missing part sorts first.
    """
    version = ident.version
    if version is None:
        return (ident.origin, ident.name, False, _LOWEST, "", "")
    return (ident.origin, ident.name, True, version_key(version), ident.release or "", version)
