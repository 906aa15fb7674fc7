"""Read and write conda.lock, which pins a plan's conda-forge packages by hash.

The file contains no addresses, so it works with any mirror.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from builder.conda.core.environment import SUBDIRS, Environment, LockedPackage
from builder.execution.environment import release_to_epoch
from builder.plan.folder import PlanPlace, read_text
from hart.toml import loads
from steadlib.errors import FormatError, LimitError, PlanError
from steadlib.files import is_absent, write_atomic
from steadlib.limits import LOCK_FILE_MAX, MIB

LOCK_NAME: Final = "conda.lock"
LOCK_FORMAT: Final = 1
LOCK_MAX: Final = 2 * MIB  # This fits about 12,000 packages, and is parsed within a second.
LOCK_KEYS_MAX: Final = LOCK_MAX // 32  # A package has three keys, and takes more than 96 bytes.
RESTORE_ADVICE: Final = "restore it from version control, or delete it to choose the versions again"
HEADER: Final = "# Stead generates this file. Commit it, and update it with `stead plan pin`."
# The file in an environment's package that lists the conda-forge packages it contains.
CONTENTS_NAME: Final = "CONDA_PACKAGES"


class _LockFile(msgspec.Struct, forbid_unknown_fields=True):
    format: int
    environment: list[Environment] = []


def get_lock_path(place: PlanPlace) -> Path:
    """Return the lock's path, which is in the application's directory if the plan is temporary."""
    return (place.detected or place.directory) / LOCK_NAME


def read_lock(path: Path) -> list[Environment]:
    """Return the locked environments, or an empty list if the file does not exist."""
    if is_absent(path):
        return []
    return parse_lock(read_text(path, limit=LOCK_MAX), path)


def parse_lock(text: str, path: Path = Path(LOCK_NAME)) -> list[Environment]:
    try:
        table = loads(text, thing=str(path), limit=LOCK_MAX, keys_max=LOCK_KEYS_MAX)
        if isinstance(table.get("format"), int) and table["format"] > LOCK_FORMAT:
            raise PlanError(str(path), "was written by a newer Stead", next="upgrade Stead")
        environments = msgspec.convert(table, _LockFile).environment
        for environment in environments:
            _validate(environment)
    except (FormatError, msgspec.ValidationError, ValueError) as error:
        raise PlanError(
            str(path),
            f"is damaged: {error.cause if isinstance(error, FormatError) else error}",
            next=RESTORE_ADVICE,
        ) from error
    except LimitError as error:
        error.next = RESTORE_ADVICE
        raise
    return environments


def _validate(environment: Environment) -> None:
    release_to_epoch(environment.release)
    if environment.target not in SUBDIRS:
        raise ValueError(f"Stead does not build for {environment.target}")
    versions = environment.versions
    if len(versions) != len(environment.packages):
        raise ValueError("it lists a package twice")
    for dependency in environment.request.dependencies:
        if dependency.name not in versions:
            raise ValueError(f"it has no package for {dependency}")
    for package in environment.packages:
        if package.subdir not in (SUBDIRS[environment.target], "noarch"):
            raise ValueError(f"{package.file} is not for {environment.target}")


def render_lock(environments: Iterable[Environment]) -> str:
    """Return the text of a lock file, with one line for each package so that diffs are short."""
    lines = [HEADER, f"format = {LOCK_FORMAT}"]
    for environment in sorted(environments, key=lambda entry: (entry.target, entry.role)):
        lines += [
            "",
            "[[environment]]",
            f'target = "{environment.target}"',
            f'role = "{environment.role}"',
            f"requires = {json.dumps(environment.requires)}",
            f'release = "{environment.release}"',
            "packages = [",
            *(
                f'  {{ file = "{package.file}", sha256 = "{package.sha256}", '
                f"license = {json.dumps(package.license, ensure_ascii=False)} }},"
                for package in environment.packages
            ),
            "]",
        ]
    return "\n".join(lines) + "\n"


def write_lock(path: Path, environments: Iterable[Environment]) -> None:
    write_atomic(path, render_lock(environments).encode(), mode=0o644)


def read_contents(package_dir: Path) -> list[LockedPackage]:
    """Return the conda-forge packages in a package, which are none unless it is an environment."""
    path = package_dir / CONTENTS_NAME
    if is_absent(path):
        return []
    try:
        return msgspec.json.decode(read_text(path, limit=LOCK_FILE_MAX), type=list[LockedPackage])
    except msgspec.DecodeError as error:
        raise FormatError(str(path), f"is damaged: {error}", next="stead pkg verify") from error
