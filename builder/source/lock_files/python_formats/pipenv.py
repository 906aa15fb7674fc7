"""Parse Pipfile.lock."""

from __future__ import annotations

from typing import Any

from builder.source.lock_files.python_formats.package import (
    LockedPackage,
    PackageSelector,
    get_table,
    normalize_name,
)
from steadlib.errors import PlanError


def read(data: Any, selector: PackageSelector) -> list[LockedPackage]:
    """Return the default packages and those of the selected groups, such as "develop"."""
    packages: dict[str, LockedPackage] = {}
    for group in (*sorted(selector.groups | selector.extras), "default"):
        if not isinstance(data, dict) or group not in data:
            raise PlanError("Pipfile.lock", f"has no category {group!r}", next="pipenv lock")
        for name in get_table(data, group):
            entry = get_table(data[group], name)
            source = entry.get("git") or entry.get("path") or entry.get("file")
            if source != "." and selector.matches_marker(str(entry.get("markers", ""))):
                packages[name] = LockedPackage(
                    name=normalize_name(name),
                    version=str(entry.get("version", "")).lstrip("="),
                    hashes=tuple(entry.get("hashes", ())),
                    source_description="a file, a directory or a repository" if source else None,
                )
    return list(packages.values())
