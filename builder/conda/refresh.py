"""Find updates of locked conda-forge packages that stay within their release series."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from msgspec.structs import replace
from rattler import Version

from builder.conda.core.environment import RUNTIME_LIBRARIES, Environment, LockedPackage
from builder.conda.update import choose_environments
from builder.plan.conda_dependency import VERSION, CondaDependency
from builder.plan.runtime_series import RUNTIME_PACKAGES, get_series
from builder.source.scheme import FetchContext

# Every version of these packages can replace the earlier ones.
WITHOUT_SERIES: Final = frozenset(
    {
        "ca-certificates",
        "libcurl",
        "libgcc",
        "libsqlite",
        "passt",
        "tzdata",
        *("curl", "expat", "libexpat", "sqlite", "xz", "zlib"),
        *RUNTIME_LIBRARIES.values(),
    }
)


def refresh_environments(locked: Sequence[Environment], context: FetchContext) -> list[Environment]:
    """Return the environments of a lock, with those replaced that have updates."""
    locked = sorted(locked, key=lambda entry: entry.role != "deps")
    requests = [
        replace(entry.request, requires=(*entry.requires, *_iter_series(entry))) for entry in locked
    ]
    return [
        replace(new, requires=old.requires) if list_updates(old.files, new) else old
        for old, new in zip(locked, choose_environments(requests, [], context), strict=True)
    ]


def list_held_updates(locked: Sequence[Environment], context: FetchContext) -> list[str]:
    """Describe the updates within a series that an exact version or another package excludes."""
    held = set()
    for entry in locked:
        dependencies = entry.request.dependencies
        exact = {dependency.name for dependency in dependencies if _is_exact(dependency)}
        if "openssl" in entry.versions.keys() - exact:  # Another package may pin it.
            series = CondaDependency("openssl", get_series("openssl", entry.versions["openssl"]))
            request = replace(entry.request, requires=(str(series),))
            (alone,) = choose_environments([request], [], context)
            if "openssl" in list_updates(entry.files, alone):
                held.add(f"openssl {alone.versions['openssl']}")
        if not exact:
            continue
        requires = tuple(
            str(CondaDependency(dependency.name) if dependency.name in exact else dependency)
            for dependency in dependencies
        )
        (newest,) = refresh_environments([replace(entry, requires=requires)], context)
        for name in exact.intersection(list_updates(entry.files, newest)):
            held.add(f"{name} {newest.versions[name]}")
    return sorted(held)


def _is_exact(dependency: CondaDependency) -> bool:
    preferred = (dependency.version or "").partition(",")[0]
    highest = preferred.rpartition("-")[2]
    return highest.count(".") >= 2 and not highest.endswith("+")


def _iter_series(environment: Environment) -> Iterator[str]:
    """Yield the dependencies that hold the requested packages and any runtime in their series."""
    names = {package.name for package in environment.requested_packages} - WITHOUT_SERIES
    names.update(RUNTIME_PACKAGES.values())
    if "postgresql" in environment.versions:  # Its indexes depend on the collation library.
        names.update(("icu", "postgresql"))
    for name, version in environment.versions.items():
        if name in names and VERSION.fullmatch(series := get_series(name, version)):
            yield str(CondaDependency(name, series))


def list_updates(files: Collection[str], newest: Environment) -> list[str]:
    """Return the names of the packages of which `newest` has a later version or build."""
    current = {entry.name: entry for entry in (LockedPackage(file, "") for file in files)}
    return [new.name for new in newest.packages if _rank(new) > _rank(current.get(new.name, new))]


def describe_updates(files: Collection[str], newest: Environment) -> str:
    names = list_updates(files, newest)
    return f"there are updates for {', '.join(names)}" if names else ""


def _rank(package: LockedPackage) -> tuple[Version, tuple[int, ...]]:
    build_numbers = (int(part) for part in package.build.split("_") if part.isdecimal())
    return Version(package.version), tuple(build_numbers)
