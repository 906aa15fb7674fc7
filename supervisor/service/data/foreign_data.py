"""Detect symlinks in a package that point into another service's data.

All services that run a package share its symlinks. A symlink into `ROOT/svc/NAME` points to the
service that is named after the package. A service with a different name would therefore write to
that service's data, unless its own directory is mounted at that path (see
hart/runtime/data_mount.py).
"""

from __future__ import annotations

import asyncio
import os

from msgspec import Struct

from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.runtime.data_mount import can_bind_mount
from steadlib.errors import ConflictError
from steadlib.files import translate_os_errors, walk
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.template_rendering.release import build_data_mount

# Programs only read from these paths.
READ_ONLY_PATHS = ("config", "config_install", "hooks", "run")


class ForeignData(Struct, frozen=True):
    """A symlink at `path` in a package that points into the data of the service `owner`."""

    owner: str
    path: str
    package: Ident
    # True if the service would see its own data there on a host that allowed mounts.
    mounts_unavailable: bool = False

    def __str__(self) -> str:
        return (
            f"to the data of service {self.owner}: {self.path} in {self.package} is a symlink to "
            "that data"
        )


async def find_foreign_data(
    tree: InstalledTree, spec: ServiceSpec, package: InstalledPackage
) -> ForeignData | None:
    """Return the first symlink into another service's data, or None.

    Both the package and its dependencies are searched.
    """
    # Only a service with a custom name or with dependencies can reach another service's data.
    has_custom_name = bool(spec.instance)
    if not has_custom_name and not package.metadata.tdeps:
        return None  # Skip the scan to keep restarts fast.
    return await asyncio.to_thread(find_first_link, tree, spec, package)


def find_first_link(
    tree: InstalledTree, spec: ServiceSpec, package: InstalledPackage
) -> ForeignData | None:
    """Perform the search for `find_foreign_data`, which walks entire directory trees."""
    # A bind mount can put the service's own data at the path that the package's symlinks use.
    data_mount = build_data_mount(tree.root, spec, package)
    lacks_mounts = data_mount is not None and not can_bind_mount(tree.root.path)
    mounted_over = (
        str(data_mount.mount_point) if data_mount is not None and not lacks_mounts else ""
    )
    for candidate in tree.closure(package):
        owner = candidate.ident.name
        if not candidate.metadata.is_service or owner == spec.name:
            continue
        if path := find_link_into(candidate, str(tree.root.service(owner)), mounted_over):
            return ForeignData(owner, path, candidate.ident, lacks_mounts)
    return None


def find_link_into(package: InstalledPackage, service_dir: str, mounted_over: str = "") -> str:
    """Return the first symlink into a service's writable paths, or an empty string.

    Symlinks into `mounted_over` are ignored, because another directory is mounted over it.
    """
    with translate_os_errors(package.path):
        for name, entry in walk(package.path):
            if entry.is_symlink():
                # The target is compared as a string.
                target = os.readlink(entry.path)  # noqa: PTH115
                if mounted_over and f"{target}/".startswith(f"{mounted_over}/"):
                    continue
                if target == service_dir:
                    return name
                if target.startswith(f"{service_dir}/"):
                    subdirectory = target.removeprefix(f"{service_dir}/").partition("/")[0]
                    if subdirectory not in READ_ONLY_PATHS:
                        return name
    return ""


def build_shared_data_error(spec: ServiceSpec, link: ForeignData) -> ConflictError:
    """Build the error for a service that would write to another service's data."""
    cause = (
        ". The service would have its own data at that path if this host allowed user namespaces"
        if link.mounts_unavailable
        else ""
    )
    return ConflictError(
        f"service {spec.name}",
        f"would write {link}{cause}",
        next=(
            f'build a separate package with name = "{spec.name}" in its plan; or, if both services '
            "should use the same files, pass --share-data or set share_data = true in a file"
        ),
    )
