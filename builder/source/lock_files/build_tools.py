"""Find the tools that are needed to build Python packages from source.

This applies to the application itself and to dependencies that have no wheel. The tools are the
build requirements in each package's pyproject.toml, or setuptools if there is no such file.
"""

from __future__ import annotations

import tarfile
import tomllib
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from hart.archive.entry_reader import BoundedInfo
from steadlib.files import read_text, translate_os_errors
from steadlib.text import normalize_newlines

# Build tools are stored in this subdirectory of the fetched packages, so that they are not
# installed with them.
TOOLS_DIR: Final = ".build"
DEFAULT_REQUIREMENTS: Final = ("setuptools>=40.8.0", "wheel")  # The same defaults as in pip.
PYPROJECT_SIZE_MAX: Final = 1024 * 1024  # The size limit for pyproject.toml.


def collect_requirements(application: Path, files: Iterable[Path]) -> list[tuple[str, ...]]:
    """Return the distinct sets of build requirements of the application and the sdists."""
    requirement_sets = [
        read_app_requirements(application),
        *(read_sdist_requirements(file) for file in files if file.suffix != ".whl"),
    ]
    return [requirements for requirements in dict.fromkeys(requirement_sets) if requirements]


def read_app_requirements(directory: Path) -> tuple[str, ...]:
    """Return a directory's build requirements, or an empty tuple if it is not a package."""
    file = directory / "pyproject.toml"
    if file.is_file():
        return parse_build_requires(read_text(file, limit=PYPROJECT_SIZE_MAX), ())
    return DEFAULT_REQUIREMENTS if (directory / "setup.py").is_file() else ()


def read_sdist_requirements(file: Path) -> tuple[str, ...]:
    """Return the build requirements of a source distribution."""
    try:
        with translate_os_errors(file), tarfile.open(file, tarinfo=BoundedInfo) as archive:
            for member in archive:
                if (
                    member.isfile()
                    and member.name.count("/") == 1
                    and member.name.endswith("/pyproject.toml")
                ):
                    stream = archive.extractfile(member)
                    if not stream:
                        return DEFAULT_REQUIREMENTS
                    text = stream.read(PYPROJECT_SIZE_MAX).decode("utf-8", "replace")
                    return parse_build_requires(text, DEFAULT_REQUIREMENTS)
    except tarfile.TarError:  # Some old source distributions are zip files.
        return DEFAULT_REQUIREMENTS
    return DEFAULT_REQUIREMENTS


def parse_build_requires(text: str, default: tuple[str, ...]) -> tuple[str, ...]:
    """Parse the build requirements in a pyproject.toml, falling back to `default`."""
    try:
        build_system = tomllib.loads(normalize_newlines(text)).get("build-system", {})
        return tuple(map(str, build_system["requires"])) if build_system else default
    except ValueError, KeyError, TypeError, AttributeError:
        return default
