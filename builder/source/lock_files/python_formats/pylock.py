"""Parse pylock.toml (PEP 751)."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace
from packaging.pylock import (
    Package,
    PackageSdist,
    PackageWheel,
    Pylock,
    PylockUnsupportedVersionError,
    PylockValidationError,
)

from builder.source.lock_files.python_formats.package import (
    LockedPackage,
    PackageSelector,
    normalize_name,
)
from steadlib.errors import PlanError


def read(data: dict[str, object], selection: PackageSelector) -> list[LockedPackage]:
    """Return the packages that `selection` selects.

    The lock file's default groups are always selected too, because some tools put all dependencies
    into such a group.
    """
    try:
        lock = Pylock.from_dict(data)
    except (PylockValidationError, PylockUnsupportedVersionError) as error:
        raise PlanError("lock file", f"is not valid: {error}") from error
    selection.require_python(str(lock.requires_python or ""))
    if lock.environments and not any(
        selection.matches_marker(str(marker)) for marker in lock.environments
    ):
        raise PlanError(
            "lock file",
            f"supports only other platforms: {' or '.join(map(str, lock.environments))}",
            next="regenerate the lock file for this platform",
        )
    require_extras_and_groups(lock, selection)
    with_defaults = replace(
        selection, groups=selection.groups | frozenset(lock.default_groups or ())
    )
    packages = [
        package
        for package in lock.packages
        if with_defaults.matches_marker(str(package.marker or ""))
    ]
    reject_empty_selection(lock, selection, packages)
    return [
        converted for package in packages if (converted := to_locked_package(package)) is not None
    ]


def require_extras_and_groups(lock: Pylock, selection: PackageSelector) -> None:
    """Raise PlanError if a requested extra or group is not among those that the lock file lists."""
    for kind, requested, available in (
        ("extra", selection.extras, lock.extras),
        ("group", selection.groups, lock.dependency_groups),
    ):
        if not available:
            continue
        available_names = {normalize_name(name) for name in available}
        missing = sorted(name for name in requested if normalize_name(name) not in available_names)
        if missing:
            raise PlanError(
                "lock file",
                f"has no {kind} {missing[0]!r}",
                next=f"use one of: {', '.join(sorted(available))}",
            )


def reject_empty_selection(
    lock: Pylock, selection: PackageSelector, packages: list[Package]
) -> None:
    """Raise PlanError if `packages` is empty, although other extras or groups would select some."""
    full_selection = replace(
        selection,
        extras=frozenset(lock.extras or ()),
        groups=frozenset(lock.dependency_groups or ()),
    )
    if not packages and any(
        full_selection.matches_marker(str(package.marker or "")) for package in lock.packages
    ):
        names = ", ".join(
            [
                *(f'groups = ["{name}"]' for name in full_selection.groups),
                *(f'extras = ["{name}"]' for name in full_selection.extras),
            ]
        )
        raise PlanError(
            "lock file",
            f"none of its {len(lock.packages)} packages is selected",
            next=f"select packages in the [[source]] entry: {names}",
        )


def to_locked_package(package: Package) -> LockedPackage | None:
    """Convert an entry to a LockedPackage. Return None for the application itself."""
    name = str(package.name)
    version = str(package.version or "")
    if package.directory is not None:
        if package.directory.path in (".", "./"):
            return None
        return LockedPackage(
            name=name, source_description=f"the directory {package.directory.path}"
        )
    if package.vcs is not None:
        return LockedPackage(
            name=name, source_description=f"the repository {package.vcs.url or package.vcs.path}"
        )
    if package.archive is not None:
        if package.archive.url is None:
            return LockedPackage(name=name, source_description=f"the file {package.archive.path}")
        return LockedPackage(
            name=name,
            version=version,
            url=package.archive.url,
            hashes=format_hashes(package.archive.hashes),
        )
    wheels = package.wheels or ()
    sdists = [package.sdist] if package.sdist else []
    files: list[PackageWheel | PackageSdist] = [*wheels, *sdists]
    return LockedPackage(
        name=name,
        version=version,
        hashes=tuple(value for file in files for value in format_hashes(file.hashes)),
    )


def format_hashes(digests: Any) -> tuple[str, ...]:
    return tuple(
        f"{algorithm}:{value}"
        for algorithm, value in digests.items()
        if algorithm in ("sha256", "sha384", "sha512")
    )
