"""Compare a pylock.toml with the requirements.txt or pyproject.toml from which it is generated.

Unlike the lock files of other package managers, pylock.toml does not record its manifest. It is
therefore outdated if it lacks a requirement of each manifest beside it.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Final

from packaging.requirements import InvalidRequirement, Requirement
from packaging.version import InvalidVersion

from builder.source.lock_files.python_formats import requirements
from builder.source.lock_files.python_formats.package import get_table, get_tables, normalize_name
from steadlib.errors import SteadError

LOCK_NAME: Final = "pylock.toml"
MANIFESTS: Final = ("pyproject.toml", "requirements.txt")
Loader = Callable[[str], str]  # This returns the text of a file beside the lock file.


def read_manifests(load: Loader) -> dict[str, list[str]]:
    """Return the requirements of each manifest that has some, and that can be read."""
    manifests = {}
    for name in MANIFESTS:
        with suppress(SteadError, tomllib.TOMLDecodeError):
            if lines := list(_read_lines(name, load)):
                manifests[name] = lines
    return manifests


def _read_lines(name: str, load: Loader) -> Iterator[str]:
    if name == "pyproject.toml":
        yield from map(str, get_table(tomllib.loads(load(name)), "project").get("dependencies", ()))
        return
    for file in (name, *requirements.read(name, load, None).included):
        for line in requirements.iter_logical_lines(load(file)):
            if not line.startswith("-"):
                yield re.split(r"\s--", line)[0]


def find_unmet_requirements(load: Loader) -> dict[str, list[str]]:
    """Return what the lock file lacks, by manifest. The result is empty if it matches one."""
    versions: dict[str, list[str]] = {}
    try:
        packages = get_tables(tomllib.loads(load(LOCK_NAME)), "packages")
    except SteadError, tomllib.TOMLDecodeError:
        return {}  # The build reports that.
    for package in packages:
        name = normalize_name(str(package.get("name", "")))
        versions.setdefault(name, []).append(str(package.get("version", "")))
    unmet = {
        name: [line for line in lines if not _is_met(line, versions)]
        for name, lines in read_manifests(load).items()
    }
    return unmet if all(unmet.values()) else {}


def _is_met(line: str, versions: Mapping[str, Iterable[str]]) -> bool:
    try:
        requirement = Requirement(line)
        # A lock file for one platform omits the requirements of the others.
        return requirement.marker is not None or any(
            not version or requirement.specifier.contains(version, prereleases=True)
            for version in versions.get(normalize_name(requirement.name), ())
        )
    except InvalidRequirement, InvalidVersion:  # It may be a path or a URL.
        return True
