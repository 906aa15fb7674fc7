"""Run a package manager to fetch locked packages, and interpret its failures."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from msgspec import Struct

from builder.source import folder
from builder.source.lock_files.locked import LockFetch
from builder.source.scheme import FetchContext
from builder.source.tool import extract_error, run_tool
from steadlib.errors import PlanError, TrustError, UnavailableError
from steadlib.files import translate_os_errors

# A fragment of the Bash script that runs at the start of a build step.
NODE_HEADERS_SCRIPT: Final = """\
# native code of packages is compiled with the headers of Node.js, which would otherwise be downloaded
node=$(readlink -f "$(command -v node)") && [ -e "${node%/bin/*}/include/node/node.h" ] && export npm_config_nodedir="${node%/bin/*}"
"""  # noqa: E501
# With NODE_ENV=production, package managers would skip the development dependencies that build
# steps need.
DEFAULT_ENVIRONMENT: Final = {"NO_COLOR": "1", "NODE_ENV": "development"}
# The configuration files that may hold registry credentials. auth.json belongs to Composer.
CONFIG_FILES: Final = (".npmrc", ".yarnrc", ".yarnrc.yml", "auth.json")


class PackageManager(Struct, frozen=True, kw_only=True):
    """A package manager, with the patterns that identify failures in its output.

    - `checksum_mismatch` matches if a package has the wrong hash.
    - `lock_outdated` matches if the lock file is missing a dependency.
    - `lock_ignored` matches if the package manager succeeded without using the lock file.
    - `policy_violation` matches if the user's own policy forbids a package.
    - `required_version` captures the version of the package manager that the application requires.
    - `missing_from_registry` captures a package that is no longer in the registry.
    """

    install_hint: str  # The advice on how to install the package manager.
    checksum_mismatch: re.Pattern[str]
    lock_outdated: re.Pattern[str]
    relock_command: str  # The command that regenerates the lock file.
    lock_ignored: re.Pattern[str] | None = None
    policy_violation: re.Pattern[str] | None = None
    required_version: re.Pattern[str] | None = None
    missing_from_registry: re.Pattern[str] | None = None


def run_package_manager(
    manager: PackageManager,
    lock: LockFetch,
    argv: Sequence[str],
    *,
    cwd: Path,
    variables: Mapping[str, str],
) -> str:
    """Run a package manager and return its output.

    Raise TrustError for a wrong hash or a forbidden package, PlanError for an outdated lock file,
    and UnavailableError for other failures.
    """
    exit_code, output = run_tool(
        argv,
        cwd=cwd,
        environ=dict(lock.context.environ) | {**DEFAULT_ENVIRONMENT, **variables},
        install=manager.install_hint,
    )
    subject = f"lock file {lock.lock_file.name}"
    name = Path(argv[0]).name
    if manager.lock_ignored is not None and manager.lock_ignored.search(output):
        raise PlanError(
            subject,
            f"was written by an incompatible version of {name}, so the installed version ignores "
            "it",
            next=manager.relock_command,
        )
    if exit_code == 0:
        return output
    if manager.missing_from_registry is not None and (
        missing := manager.missing_from_registry.findall(output)
    ):
        raise PlanError(
            subject,
            f"lists packages that are not in the registry: {', '.join(missing)}",
            next="lock other versions of these packages",
        )
    if manager.policy_violation is not None and manager.policy_violation.search(output):
        cause = (
            f"has packages that violate the {name} policy for new packages: {extract_error(output)}"
        )
        raise TrustError(
            subject, cause, next="lock older versions, or exempt these packages from the policy"
        )
    if manager.checksum_mismatch.search(output):
        raise TrustError(
            subject,
            f"{name} reported a checksum mismatch: {extract_error(output)}",
            next="compare the checksum in the lock file with the one in the registry",
        )
    if manager.lock_outdated.search(output):
        raise PlanError(
            subject, f"is out of date: {extract_error(output)}", next=manager.relock_command
        )
    if manager.required_version is not None and (
        version_match := manager.required_version.search(output)
    ):
        raise UnavailableError(
            subject,
            f"{name} is too old: {extract_error(output)}",
            next=f"install {name} {version_match[1]} or newer",
        )
    raise UnavailableError(
        subject,
        f"{name} could not fetch the packages: {extract_error(output)}",
        next=f"in {lock.app_dir}: {' '.join(argv)}",
    )


def fingerprint_version(program: str, context: FetchContext) -> bytes:
    """Return a value that changes with the version of an npm-installed package manager.

    The value belongs in the cache key, because one version cannot find the packages that another
    version fetched.
    """
    executable = shutil.which(program, path=context.environ.get("PATH"))
    if executable is None:
        return b""
    manifest = Path(executable).resolve().parent.parent / "package.json"
    with translate_os_errors(manifest):
        if manifest.is_file():
            return manifest.read_bytes()
        return str(Path(executable).stat().st_mtime_ns).encode()


def copy_application(lock: LockFetch) -> Path:
    """Copy the application to the working directory, and return the path of the copy.

    This is for package managers that read the application's workspaces, patches and plugins and
    write files next to them. Configuration files with credentials are copied explicitly, because
    Git often ignores them.
    """
    destination = lock.work_dir / "application"
    folder.copy_folder_source(folder.WHOLE_DIRECTORY, lock.app_dir, destination)
    with translate_os_errors(destination):
        for name in CONFIG_FILES:
            if (lock.app_dir / name).is_file():
                shutil.copyfile(lock.app_dir / name, destination / name)
    return destination


def copy_files(files: Iterable[Path], base_dir: Path, destination: Path) -> Path:
    """Copy dependency manifests so that the package manager cannot modify the originals.

    The files keep their relative positions, even if they are outside the base directory. Return the
    path that corresponds to the base directory in the copy.
    """
    common_root = Path(os.path.commonpath([base_dir, *(file.parent for file in files)]))
    for file in files:
        copy = destination / file.relative_to(common_root)
        with translate_os_errors(copy):
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(file, copy)
    return destination / base_dir.relative_to(common_root)


def find_previous_fetches(lock: LockFetch, subdirectory: str, *, limit: int = 3) -> list[Path]:
    """Return the subdirectories with this name from previous fetches, newest first.

    A package manager can reuse unchanged packages from these directories.
    """
    # The current fetch is in a hidden temporary directory next to the finished ones.
    fetches_dir = lock.output_dir.parent.parent
    with translate_os_errors(lock.output_dir):
        directories = [
            fetch_dir / subdirectory
            for fetch_dir in fetches_dir.iterdir()
            if not fetch_dir.name.startswith(".") and (fetch_dir / subdirectory).is_dir()
        ]
        return sorted(directories, key=lambda path: path.stat().st_mtime, reverse=True)[:limit]
