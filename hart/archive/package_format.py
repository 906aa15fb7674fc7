"""Detect a package's format, and locate the same package in the other format.

Both formats are described in docs/internals/package-format.md.
"""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import Final

from steadlib.files import translate_os_errors

IN_STEAD: Final = b"HART-2"  # The magic bytes of Stead's format.


class PackageFormat(StrEnum):
    """The file format of a package, which determines the tools that can install it."""

    HABITAT = "habitat"  # Supported by Habitat and by every version of Stead.
    STEAD = "stead"  # Faster to build and install.


def format_of(artifact: Path) -> PackageFormat:
    """Detect an artifact's format from its magic bytes, without validating the file."""
    with translate_os_errors(artifact), artifact.open("rb") as stream:
        magic = stream.read(len(IN_STEAD))
    return PackageFormat.STEAD if magic == IN_STEAD else PackageFormat.HABITAT


def other_format(artifact: Path, format_: PackageFormat) -> Path:
    """Return the path of the same package in another format.

    The path is in a subdirectory, so that `*.hart` matches each package only once.
    """
    return artifact.parent / format_ / artifact.name


def locate_dependency(directory: Path, name: str) -> Path:
    """Return the path for the archive of a dependency of the packages in `directory`.

    Unless the archive is beside them, it is in a subdirectory, where `*.hart` does not match it.
    """
    return directory / name if (directory / name).is_file() else directory / "deps" / name
