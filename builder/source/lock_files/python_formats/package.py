"""Define locked packages and the criteria for selecting them from a lock file."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from msgspec import Struct
from packaging.markers import InvalidMarker, Marker, UndefinedComparison, UndefinedEnvironmentName
from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.utils import canonicalize_name

from steadlib.errors import PlanError

# Matches a comparison such as `extra == "socks"` in an environment marker.
EXTRA_COMPARISON: Final = re.compile(
    r"""\bextra\s*(?P<operator>==|!=)\s*(?P<name>"[^"]*"|'[^']*')"""
)


def to_membership_test(comparison: re.Match[str]) -> str:
    """Rewrite `extra == "socks"` as `"socks" in extras`, the form that lock files use."""
    operator = "in" if comparison["operator"] == "==" else "not in"
    return f"{comparison['name']} {operator} extras"


@dataclass(frozen=True, slots=True, kw_only=True)
class LockedPackage:
    """A package that is listed in a Python lock file.

    `hashes` use the notation of requirements files, `sha256:…`. `url` is set if the package is a
    file that does not come from an index. If the package comes from neither an index nor a URL,
    `source_description` describes its source for the user, for example a Git repository.
    """

    name: str
    version: str = ""
    hashes: tuple[str, ...] = ()
    url: str | None = None
    source_description: str | None = None

    def __str__(self) -> str:
        return f"{self.name}=={self.version}" if self.version else self.name

    @property
    def requirement(self) -> str:
        """The package as a line in a pip requirements file."""
        specifier = f"{self.name} @ {self.url}" if self.url else str(self)
        hash_options = [f"--hash={value}" for value in self.hashes]
        return " ".join([specifier, *hash_options])


class PackageSelector(Struct, frozen=True, kw_only=True):
    """The criteria that select packages from a lock file.

    `environment` holds the interpreter's marker variables (PEP 508). In a uv workspace, `member` is
    the directory of the member whose dependencies are selected.
    """

    environment: Mapping[str, str]
    extras: frozenset[str] = frozenset()
    groups: frozenset[str] = frozenset()
    member: str | None = None

    def matches_marker(self, marker: str, *, extras: frozenset[str] | None = None) -> bool:
        """Return whether an environment marker is satisfied. An empty marker always is.

        If `extras` is given, it is used instead of the application's extras.
        """
        if not marker:
            return True
        text = EXTRA_COMPARISON.sub(to_membership_test, marker)
        selection = {
            "extras": self.extras if extras is None else extras,
            "dependency_groups": self.groups,
        }
        try:
            return Marker(text).evaluate({**self.environment, **selection}, context="lock_file")
        except (InvalidMarker, UndefinedComparison, UndefinedEnvironmentName) as error:
            raise PlanError("lock file", f"has an invalid environment marker: {marker}") from error

    def require_python(self, specifier: str) -> None:
        """Raise PlanError if the interpreter does not satisfy a version specifier."""
        version = self.environment["python_full_version"]
        try:
            is_compatible = SpecifierSet(specifier).contains(version, prereleases=True)
        except InvalidSpecifier:
            return  # Constraints in Poetry's own syntax are not checked.
        if not is_compatible:
            raise PlanError(
                "lock file",
                f"requires Python {specifier}, but the build uses Python {version}",
                next=(
                    'put a matching python3 first on PATH, or set python = "3.…" in the [[source]] '
                    "entry"
                ),
            )


def get_table(value: Any, key: str) -> dict[str, Any]:
    """Return the table under `key`. Raise PlanError if the value has another type."""
    child = value.get(key, {})
    if not isinstance(child, dict):
        raise PlanError("lock file", f"{key} is not a table")
    return child


def get_tables(value: Any, key: str) -> list[dict[str, Any]]:
    """Return the list of tables under `key`. Raise PlanError if it has another type."""
    entries = value.get(key, [])
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        raise PlanError("lock file", f"{key} is not a list of tables")
    return entries


def normalize_name(name: str) -> str:
    """Return the normalized form of a package name."""
    return str(canonicalize_name(name))
