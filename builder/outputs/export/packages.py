"""Select the installed packages and dependencies to export, and list their files.

If a package is missing or a newer release has been built, it is installed first, as by `stead pkg
install`. Exported packages are placed under `/hab`, unless one of them is not relocatable and works
only under this host's root directory.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import nullcontext
from datetime import UTC, datetime
from pathlib import Path

from msgspec import Struct

from builder.outputs.export.entries import Entry
from depot.client.api import Depot
from depot.client.install import install, install_file
from hart.archive.members import moved, service_of
from hart.file_list import UNLISTED, WRITTEN_AT_INSTALL
from hart.ident import Ident
from hart.image.settings import read_image_settings
from hart.installed.added_files import get_latest_mtime_ns
from hart.installed.relocation import list_relocations, move_installed_data
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.keys.cache import KeyCache
from hart.root import DEFAULT_ROOT
from steadlib.errors import UsageError
from steadlib.files import translate_os_errors, walk


class DepotAccess(Struct, frozen=True, kw_only=True):
    """The settings for downloading packages that are not installed.

    If `url` is None, only the artifact cache is used.
    """

    url: str | None
    token: str | None
    proxy: str | None
    channel: str


class ExportSet(Struct, frozen=True, kw_only=True):
    """The packages that make up an export.

    `requested` holds the packages that the user requested. `packages` lists every exported package
    once, with Stead first and dependencies before their dependants. `root` is Stead's root
    directory inside the export, usually `/hab`.
    """

    requested: tuple[InstalledPackage, ...]
    stead_package: InstalledPackage | None
    packages: tuple[InstalledPackage, ...]
    root: Path
    tree: InstalledTree

    @property
    def main_package(self) -> InstalledPackage:
        return self.requested[0]

    @property
    def newest_release_s(self) -> int:
        """The build time of the newest package, as a Unix timestamp."""
        return max(release_timestamp(package.ident) for package in self.packages)

    def path(self, package: InstalledPackage) -> str:
        """Return a package's directory in the export, without the leading slash."""
        return f"{str(self.root).lstrip('/')}/pkgs/{package.ident}"

    def iter_programs(self, package: InstalledPackage) -> Iterator[tuple[str, str]]:
        """Yield the name and the exported path of each program in a package."""
        for directory in package.metadata.path:
            relative_dir = Path(directory).relative_to(package.path)
            for file in sorted((package.path / relative_dir).glob("*")):
                if not file.is_dir():
                    yield file.name, f"/{self.path(package)}/{relative_dir / file.name}"

    def iter_entries(self, package: InstalledPackage) -> Iterator[Entry]:
        """Yield the export entries for the files of one package."""
        package_dir = self.path(package)
        release_time_s = release_timestamp(package.ident)
        # The service's runtime directory, ROOT/svc/NAME, on this host and in the export.
        service_dir = service_of(package.ident, str(self.tree.root.path))
        exported_service_dir = service_of(package.ident, str(self.root))
        yield Entry(name=package_dir, mtime=release_time_s)
        prefix = f"{package.metadata.prefix}/"
        listed = {path.removeprefix(prefix) for path in read_file_list(package.path)}
        # Add the metadata files that the signed file list doesn't cover.
        listed |= UNLISTED | WRITTEN_AT_INSTALL
        rooms = list_relocations(package.path, package.metadata, package.path)
        with translate_os_errors(package.path):
            # Files that the install hook wrote are exported. Data that a service wrote later is
            # not.
            installed_ns = get_latest_mtime_ns(package.path, "INSTALL_HOOK_STATUS")
            for name, entry in walk(package.path):
                if entry.is_symlink():
                    target = os.readlink(entry.path)  # noqa: PTH115  the exact text is needed
                    # A link into the service's directory must follow it to the export's root.
                    target = moved(target, before=service_dir, after=exported_service_dir)
                    if package.metadata.rewrites_root:
                        target = moved(target, str(self.tree.root.pkgs), f"{self.root}/pkgs")
                    yield Entry(
                        name=f"{package_dir}/{name}", mode=0o777, mtime=release_time_s, link=target
                    )
                elif entry.is_dir(follow_symlinks=False):
                    # A __pycache__ directory that contains packaged files is added later as their
                    # parent.
                    if entry.name != "__pycache__":
                        yield Entry(name=f"{package_dir}/{name}", mtime=release_time_s)
                else:
                    status = entry.stat(follow_symlinks=False)
                    data = None
                    if name in rooms:
                        data = move_installed_data(
                            Path(entry.path).read_bytes(),
                            package.path,
                            package.metadata,
                            f"/{package_dir}",
                            is_binary=rooms[name] > 0,
                        )
                    if name in listed or status.st_mtime_ns <= installed_ns:
                        yield Entry(
                            name=f"{package_dir}/{name}",
                            mode=status.st_mode & 0o777,
                            mtime=int(status.st_mtime),
                            data=data,
                            source=Path(entry.path) if data is None else None,
                        )


def read_file_list(package: Path) -> list[str]:
    """Return the build-time paths in a package's signed file list."""
    with translate_os_errors(package):
        return re.findall(
            r"^[0-9a-f]{64}  (/.+)$",
            (package / "FILES").read_text(errors="surrogateescape"),
            re.MULTILINE,
        )


def release_timestamp(ident: Ident) -> int:
    """Return the release of an ident as a Unix timestamp."""
    assert ident.release is not None, ident
    return int(datetime.strptime(ident.release, "%Y%m%d%H%M%S").replace(tzinfo=UTC).timestamp())


def choose_export_root(packages: Iterable[InstalledPackage], host_root: Path) -> Path:
    """Return `/hab` if all packages are relocatable, and this host's root otherwise."""
    return DEFAULT_ROOT if all(package.metadata.relocatable for package in packages) else host_root


def select_packages(
    requested: Sequence[InstalledPackage], stead: InstalledPackage | None, tree: InstalledTree
) -> ExportSet:
    """Collect the requested packages, Stead's package if given, and their dependencies."""
    roots = [stead, *requested] if stead else requested
    ordered = {
        member.ident: member for package in roots for member in reversed(tree.closure(package))
    }
    packages = tuple(ordered.values())
    for package in packages:
        if read_image_settings(package.metadata):
            raise UsageError(
                f"package {package.ident}",
                "holds a container image, and cannot be exported",
                next="use the original image, or copy the .hart file and run `stead pkg install`",
            )
    return ExportSet(
        requested=tuple(requested),
        stead_package=stead,
        packages=packages,
        root=choose_export_root(packages, tree.root.path),
        tree=tree,
    )


def ensure_installed(
    requests: Sequence[Ident | Path],
    tree: InstalledTree,
    keys: KeyCache,
    depot: DepotAccess,
    report_progress: Callable[[str], None],
) -> list[InstalledPackage]:
    """Return the requested packages, installing them if necessary."""

    async def run() -> list[InstalledPackage]:
        packages = []
        async with (
            nullcontext()
            if depot.url is None
            else Depot(depot.url, token=depot.token, proxy=depot.proxy) as open_depot
        ):
            for item in requests:
                if isinstance(item, Path):
                    report = await install_file(open_depot, tree, keys, item, target=tree.target)
                else:
                    report = await install(
                        open_depot, tree, keys, item, channel=depot.channel, target=tree.target
                    )
                for ident in report.new:
                    report_progress(f"installed {ident}")
                packages.append(report.package)
        return packages

    # Without a depot, skip the installer if every request names an exact, installed release.
    available: list[InstalledPackage] = []
    for request in requests:
        if isinstance(request, Ident) and request.is_full and depot.url is None:
            package = tree.find(request)
            if package is not None:
                available.append(package)
    if len(available) == len(requests):
        return available
    return asyncio.run(run())
