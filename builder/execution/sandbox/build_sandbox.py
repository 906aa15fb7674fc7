"""Decide which directories a build's sandbox exposes.

These are the build's own directories, the project, and parts of the Stead root (the directory that
holds the installed packages and the caches).
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import accumulate
from pathlib import Path
from types import MappingProxyType
from typing import Final

from builder.execution.builddir import BuildDirectory
from builder.execution.environment import HOST_PATH
from builder.execution.sandbox.bubblewrap import Identity, build_bwrap_arguments
from builder.execution.sandbox.host import find_project_root, read_host
from builder.execution.sandbox.launch import Sandbox
from builder.execution.sandbox.view import (
    BUILD,
    HOME_SECRET_PATHS,
    PUBLIC_ENV_FILE,
    Access,
    MountRequest,
    compute_mounts,
    is_under,
)
from builder.plan.folder import FLEET_STATE_DIR, PlanPlace
from hart.ident import Ident
from hart.root import Root
from steadlib.files import is_visible_dir, is_visible_path, make_dirs, write_atomic

BUNDLED_ETC_DIR: Final = Path(__file__).parent / "etc"
# If the build's own origin has more packages than this, only the dependencies among them are
# mounted. Each mount costs about 0.1 ms.
MOUNTED_PACKAGES_MAX: Final = 50


def create_sandbox(
    program: str,
    directory: BuildDirectory,
    ident: Ident | None,
    location: PlanPlace,
    root: Root,
    environ: Mapping[str, str],
    *,
    key_dir: Path,
    cache: Path | None = None,
    cache_names: Mapping[str, str] = MappingProxyType({}),
    certificates: Sequence[str] = (),
    dependencies: Collection[Ident] = (),
    strict: bool,
    network: bool,
    on_network_attempt: Callable[[], None],
    read_public_env: Callable[[Path], bytes],
) -> Sandbox:
    """Create the sandbox configuration for a build.

    `program` is the path to bubblewrap. `ident` is the release being built, if it is known yet.
    `strict` is true if the plan declares whether it needs the network. The plan's directory is then
    read-only and the steps run as a dedicated user. `cache_names` maps paths under $src to the
    names of their directories in `cache`. `read_public_env` returns what the steps may see of the
    project's `.env` file.
    """
    host = read_host(environ.get("PATH") or HOST_PATH)
    work = directory.work
    project = (
        location.application if strict else find_project_root(location.application, host.homes)
    )
    make_dirs(root.sources)  # Locked dependencies are downloaded into this directory later.
    # Both mappings go from a path inside the sandbox to a directory on the host.
    writable = {
        BUILD: work,
        "/tmp": work / "tmp",  # noqa: S108
        "/var/tmp": work / "tmp",  # noqa: S108
        str(root.pkgs): directory.packages,
    }
    read_only = {f"{BUILD}/steps": directory.support_dir, str(root.sources): root.sources}
    if cache is not None:
        writable |= {
            f"{BUILD}/cache": cache,
            **{f"{BUILD}/src/{path}": cache / name for path, name in cache_names.items()},
        }
    read_only |= {path: Path(path) for path in certificates}
    read_only |= {str(path): path for path in iter_package_mounts(root.pkgs, ident, dependencies)}
    if location.is_shell:
        # Habitat's do_end and do_after_success callbacks may read the built package.
        read_only[str(root.artifacts)] = root.artifacts
    project_mounts = read_only if strict else writable
    # A plan generated for a single build is stored outside the project.
    for path in (project, location.directory, location.context):
        project_mounts.setdefault(str(path), path)
    if public_env := read_public_env(project / ".env"):
        mask = directory.support_dir / PUBLIC_ENV_FILE
        write_atomic(mask, public_env, mode=0o644, durable=False)
        read_only[str(locate_env_file(project))] = mask
    links = {}
    if location.is_shell and not os.path.lexists("/src"):  # Habitat's studio has the sources there.
        links["/src"] = str(location.context)
    request = MountRequest(
        writable={mount_point: str(path) for mount_point, path in writable.items()},
        read={
            mount_point: str(path)
            for mount_point, path in read_only.items()
            if is_visible_path(path)
        },
        hidden={
            str(path): is_visible_dir(path)
            for path in iter_secret_paths(project, location.application, root, key_dir, host.homes)
            if is_visible_path(path)
        },
        links=links,
        network=network,
        strict=strict,
        etc_dir=str(BUNDLED_ETC_DIR),
    )
    mounts = tuple(compute_mounts(host, request))
    is_root = os.geteuid() == 0
    sources = {
        Path(mount.source) for mount in mounts if mount.access not in (Access.LINK, Access.EMPTY)
    }
    # A dedicated user needs a user namespace, in which root loses access to other users' files.
    use_dedicated_user = strict and (not is_root or all(map(is_reachable_by_root, sources)))
    identity = Identity(
        uses_dedicated_user=use_dedicated_user, caller_is_root=is_root, strict=strict
    )
    return Sandbox(
        program=program,
        mounts=mounts,
        arguments=tuple(build_bwrap_arguments(mounts, identity, network=network)),
        network=network,
        on_network_attempt=on_network_attempt,
    )


def is_reachable_by_root(path: Path) -> bool:
    """Return whether root can reach a path without its usual privileges.

    In a user namespace, for example, root cannot enter another user's private home directory.
    """
    # Use strings instead of Path objects because a build checks hundreds of paths.
    for ancestor in accumulate(path.parts, os.path.join):
        with suppress(OSError):
            status = os.stat(ancestor)  # noqa: PTH116
            if status.st_uid != 0 and not status.st_mode & stat.S_IXOTH:
                return False
    return True


def locate_env_file(project: Path) -> Path:
    """Return the file that has the content of `.env`, because no file can be mounted on a link."""
    target = os.path.relpath(os.path.realpath(project / ".env"), os.path.realpath(project))
    return Path(os.path.normpath(project / target))


def iter_secret_paths(
    project: Path, application: Path, root: Root, keys: Path, homes: Collection[str]
) -> Iterator[Path]:
    """Yield the paths that must be hidden even if they are inside the project."""
    yield keys
    yield root.path
    yield locate_env_file(project)
    # A fleet that runs on this machine keeps its keys beside its file.
    for parent in (application, *application.parents):
        if parent.is_relative_to(project):
            yield parent / FLEET_STATE_DIR
    for depth in ("*", "*/*"):
        yield from project.glob(f"{depth}/{FLEET_STATE_DIR}")
    for home in homes:
        if is_under(home, [str(project)]):
            yield from (Path(home, name) for name in HOME_SECRET_PATHS)


def iter_package_mounts(
    pkgs: Path, ident: Ident | None, dependencies: Collection[Ident]
) -> Iterator[Path]:
    """Yield the installed package directories to mount, excluding the release being built."""
    dependency_names = {
        dependency.name
        for dependency in dependencies
        if ident is not None and dependency.origin == ident.origin
    }
    for origin in list_subdirectories(pkgs):
        if ident is None or origin.name != ident.origin:
            yield origin
            continue
        package_dirs = list_subdirectories(origin)
        for package_dir in package_dirs:
            if package_dir.name == ident.name:
                # Mount the installed releases one by one, so that the new release's directory stays
                # writable. Only a completely installed release has an IDENT file.
                yield from (
                    release
                    for version in list_subdirectories(package_dir)
                    for release in list_subdirectories(version)
                    if (release / "IDENT").exists()
                )
            elif len(package_dirs) <= MOUNTED_PACKAGES_MAX or package_dir.name in dependency_names:
                yield package_dir


def list_subdirectories(directory: Path) -> list[Path]:
    """Return the non-hidden subdirectories, or [] if the directory does not exist."""
    try:
        return [
            entry
            for entry in directory.iterdir()
            if entry.is_dir() and not entry.name.startswith(".")
        ]
    except OSError:
        return []
