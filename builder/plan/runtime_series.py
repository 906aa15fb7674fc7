"""Choose the release series of runtimes and toolchains from conda-forge.

An update within a series needs no change to an application or to its data.
"""

from __future__ import annotations

from typing import Final

from builder.plan.accepted_version import RANGE, satisfies
from hart.runtime import postgresql_variant

# The series for applications that name none. Before a release of Stead, check that each is still
# maintained. Later versions of CMake and GCC reject much existing code.
DEFAULT_SERIES: Final = {
    "cmake": "3",
    "gcc": "13",
    "go": "1.26",
    "gxx": "13",
    "maven": "3.9",
    "nodejs": "24",
    "openjdk": "21",
    "pnpm": "10",
    "postgresql": str(postgresql_variant.DEFAULT_VERSION),
    "python": "3.13",
    "redis-server": "8.8",
    "rust": "1.96",
    "yarn": "1",
}
# Maps the included plans of runtimes to their conda-forge packages.
RUNTIME_PACKAGES: Final = {"java": "openjdk", "node": "nodejs", "python": "python"}
# The same for databases. Their series must be able to load the backups of Debian's servers.
DATABASE_PACKAGES: Final = {"postgresql": "postgresql", "redis": "redis-server"}
# The first number identifies the series of these programs, and the first two that of all others.
ONE_NUMBER_SERIES: Final = frozenset(
    {"erlang", "gcc", "gxx", "java", "libpq", "node", "nodejs", "openjdk", "openssl", "postgresql"}
)


def get_series(name: str, version: str) -> str:
    return ".".join(version.split(".")[: 1 if name in ONE_NUMBER_SERIES else 2])


def choose_versions(name: str, requirement: str | None) -> str | None:
    """Return the versions to request, so that an open range does not select the newest series.

    A pinned version comes first, followed by its series, because conda-forge skips some versions.
    """
    default = DEFAULT_SERIES.get(name)
    if default is None or not requirement:
        return requirement or default
    first, *others = requirement.split(",")
    match = RANGE.fullmatch(first)
    if match is None:
        return requirement
    is_pinned = first == match["lowest"] and not default.startswith(f"{first}.")
    if not is_pinned and satisfies(f"{default}.999", requirement):
        return default
    series = get_series(name, match["lowest"])
    if match["plus"]:
        preferred = [series if series == match["lowest"] else f"{match['lowest']}-{series}", first]
    else:
        preferred = [first, series] if is_pinned else [first]
    return ",".join(dict.fromkeys((*preferred, *others)))


def hold_icu(version: str) -> str:
    """Return the dependency that holds the collation library ICU in a version's major version."""
    return f"conda:icu/{version.partition('.')[0]}"
