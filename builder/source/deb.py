"""Download Debian and Ubuntu binary packages and the shared libraries they need.

apt-get runs without privileges. It uses the host's apt configuration and keys, but separate package
lists (see debian.py). apt resolves the dependencies, and only those that are shared libraries are
downloaded.

The packages are merged into one reproducible archive with a top-level `usr` directory, which
also holds their other top-level directories, such as `etc`. Their maintainer scripts never run.

A pin is one location of a source in a plan, together with its expected checksum.
"""

from __future__ import annotations

import posixpath
import re
import tarfile
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final
from urllib.parse import unquote

from msgspec import Struct

from builder.plan.source import Pin
from builder.source import debian
from builder.source.cache import sha256_of
from builder.source.scheme import FetchContext, FetchedFile
from builder.source.tool import extract_error, run_tool
from hart.archive.entry_reader import read_archive
from hart.archive.tree_writer import write_entries
from hart.target import host_target
from steadlib.errors import NotFoundError, UnavailableError
from steadlib.files import translate_os_errors, walk
from steadlib.linux.program import run_program

INSTALL_HINT: Final = "this source requires apt-get and dpkg-deb: build on Debian or Ubuntu"
# Matches a line of `apt-get --print-uris`: 'URL' libssl3_3.0.11-1_amd64.deb SIZE CHECKSUM
URI_LINE: Final = re.compile(
    r"^'[^']+' (?P<name>[^_\s]+)_(?P<version>[^_\s]+)_\w+\.deb \d+ \S*$", re.MULTILINE
)
# Captures "7.0.15" in "Version: 5:7.0.15-1".
VERSION_FIELD: Final = re.compile(r"^Version: (?:\d+:)?(\d+(?:\.\d+)*)", re.MULTILINE)
# Matches the names of shared library packages, which contain a digit, such as libssl3.
LIBRARY_PACKAGE: Final = re.compile(r"lib[\w.+-]*\d[\w.+-]*|zlib1g\w*")
# Every host has libc6, libgcc-s1, libstdc++6 and libcrypt1. The other packages are only needed for
# logins, for scripts and for PostgreSQL's optional JIT compiler.
EXCLUDED_LIBRARIES: Final = re.compile(
    r"libc6|libgcc-s1|libstdc\+\+6|libcrypt1"
    r"|lib(?:pam|sem|sepol|audit|selinux|cap-ng|perl|gdbm|db5|llvm|z3).*"
    r"|.*-(?:perl|common)"
)
# Matches the only files that Stead 0.2 put into the archive. Plans have pinned such archives.
FORMER_PATHS: Final = re.compile(
    r"usr/(?:s?bin|lib|share/(?:postgresql|mysql|mariadb))/.+|usr/share/doc/[^/]+/copyright"
)


class BinaryPackage(Struct, frozen=True):
    """A binary package in the Debian or Ubuntu archive."""

    name: str
    version: str

    def __str__(self) -> str:
        return f"{self.name}={self.version}"


def list_packages(pin: Pin, context: FetchContext) -> list[BinaryPackage]:
    """Return the packages that `fetch` would download."""
    state_dir = get_state_dir(context)
    with (
        tempfile.TemporaryDirectory(prefix="stead-apt-") as work_dir,
        debian.lock_package_lists(state_dir),
    ):
        return resolve_packages(pin, Path(work_dir), context)[1]


def resolve_packages(
    pin: Pin, work_dir: Path, context: FetchContext
) -> tuple[list[str], list[BinaryPackage]]:
    """Return the apt-get command and the packages to download. The caller locks apt's lists."""
    options = debian.prepare_apt(
        get_state_dir(context), debian.APT_CONFIG_DIR, work_dir, context, kind="deb"
    )
    apt_get = ["apt-get", *options]
    names = pin.locator.split()
    command = [*apt_get, "install", "--no-install-recommends", "--print-uris", "-qq", *names]
    return apt_get, select_packages(run_packaging_tool(command, pin, work_dir, context), names)


def is_older(version: str, other: str) -> bool:
    """Return whether one Debian version sorts before another."""
    return run_program(["dpkg", "--compare-versions", version, "lt", other]).ok


def expire_package_lists(context: FetchContext) -> None:
    """Make the next query download apt's lists again."""
    (get_state_dir(context) / debian.UPDATE_STAMP).unlink(missing_ok=True)


def fetch(pin: Pin, work_dir: Path, context: FetchContext) -> FetchedFile:
    """Download the packages that the pin lists as `name[=version]`, and their libraries."""
    state_dir = get_state_dir(context)
    download_dir = work_dir / "files"
    tree = work_dir / "tree"
    with translate_os_errors(download_dir):
        download_dir.mkdir()
        tree.mkdir()
    names = pin.locator.split()
    with debian.lock_package_lists(state_dir):
        apt_get, packages = resolve_packages(pin, work_dir, context)
        run_packaging_tool([*apt_get, "download", *map(str, packages)], pin, download_dir, context)
    for file in sorted(download_dir.iterdir()):
        extract_package(file, tree, context.environ)
    # The archive is named after the first package that the pin lists.
    main_package = next(
        (package for package in packages if package.name == names[0].partition("=")[0]), packages[0]
    )
    path = work_dir / "packages.tar"
    with translate_os_errors(path):
        write_pinned_archive(tree, path, pin.sha256)
    return FetchedFile(path, f"{main_package.name}_{main_package.version.replace(':', '.')}.tar")


def extract_package(package: Path, tree: Path, environ: Mapping[str, str]) -> None:
    """Add the files of a .deb to `tree`. dpkg-deb only decompresses them."""
    with translate_os_errors(tree), tempfile.NamedTemporaryFile(dir=tree.parent) as archive:
        argv = [
            "/bin/sh",
            "-c",
            'exec dpkg-deb --fsys-tarfile "$0" > "$1"',
            str(package),
            archive.name,
        ]
        exit_code, output = run_tool(argv, cwd=tree, environ=environ, install=INSTALL_HINT)
        if exit_code != 0:
            raise UnavailableError(package.name, f"dpkg-deb failed: {extract_error(output)}")
        write_entries(
            read_archive(Path(archive.name), thing=package.name), tree, thing=package.name
        )


def get_state_dir(context: FetchContext) -> Path:
    """Return the directory of apt's lists of binary packages. Each build target has its own."""
    if context.target == host_target():
        return context.cache / "apt-built"
    return context.cache / f"apt-built-{context.target}"


def query_version(name: str, context: FetchContext) -> str:
    """Return a package's numeric version in the archive, without epoch or Debian revision."""
    state_dir = get_state_dir(context)
    with (
        tempfile.TemporaryDirectory(prefix="stead-apt-") as work_dir,
        debian.lock_package_lists(state_dir),
    ):
        options = debian.prepare_apt(
            state_dir, debian.APT_CONFIG_DIR, Path(work_dir), context, kind="deb"
        )
        exit_code, output = run_tool(
            ["apt-cache", *options, "show", "--no-all-versions", name],
            cwd=Path(work_dir),
            environ=context.environ,
            install=INSTALL_HINT,
        )
    if exit_code != 0 or (match := VERSION_FIELD.search(output)) is None:
        raise NotFoundError(
            f"deb {name}", f"the archive has no such package: {extract_error(output, count=2)}"
        )
    return match[1]


def run_packaging_tool(argv: list[str], pin: Pin, cwd: Path, context: FetchContext) -> str:
    """Run a packaging tool and return its output.

    Raise NotFoundError if the package does not exist, and UnavailableError for any other failure.
    """
    exit_code, output = run_tool(argv, cwd=cwd, environ=context.environ, install=INSTALL_HINT)
    if exit_code == 0:
        return output
    if (
        "Unable to locate package" in output
        or "was not found" in output
        or "has no installation candidate" in output
    ):
        raise NotFoundError(
            str(pin), f"the archive has no such package: {extract_error(output, count=2)}"
        )
    raise UnavailableError(str(pin), f"{Path(argv[0]).name} failed: {extract_error(output)}")


def select_packages(uris: str, names: list[str]) -> list[BinaryPackage]:
    """Select the requested packages and their libraries from `apt-get --print-uris` output."""
    requested_names = {name.partition("=")[0] for name in names}
    packages = [
        BinaryPackage(match["name"], unquote(match["version"])) for match in URI_LINE.finditer(uris)
    ]
    return [
        package
        for package in packages
        if package.name in requested_names
        or (
            LIBRARY_PACKAGE.fullmatch(package.name)
            and not EXCLUDED_LIBRARIES.fullmatch(package.name)
        )
    ]


def write_pinned_archive(tree: Path, destination: Path, sha256: str | None) -> None:
    """Write the complete archive, unless `sha256` pins the selection of Stead 0.2."""
    if sha256 is not None:
        write_archive(tree, destination, is_complete=False)
        if sha256_of(destination) == sha256:
            return
    write_archive(tree, destination)


def write_archive(tree: Path, destination: Path, *, is_complete: bool = True) -> None:
    """Write the files in `tree` to a sorted archive without timestamps or owners."""
    files = iter_files(tree) if is_complete else iter_former_files(tree)
    with tarfile.open(destination, "w", format=tarfile.PAX_FORMAT) as archive:
        for name, path, link_target in sorted(files):
            entry = archive.gettarinfo(path, arcname=name)
            entry.linkname = link_target or entry.linkname
            entry.mtime = 0
            entry.uid = entry.gid = 0
            entry.uname = entry.gname = ""
            entry.mode &= 0o755
            if entry.isreg():
                with path.open("rb") as stream:
                    archive.addfile(entry, stream)
            else:
                archive.addfile(entry)


def get_archive_name(path: str) -> str:
    """Return the name in the archive for a path relative to the root directory."""
    return path if path.partition("/")[0] == "usr" else f"usr/{path}"


def iter_files(tree: Path) -> Iterator[tuple[str, Path, str]]:
    """Yield the archive name, the path and any link target of each file and symlink.

    Symlinks become relative. Those that point to nothing in the packages are omitted.
    """
    entries = list(walk(tree))
    names = {get_archive_name(path) for path, _ in entries}
    for path, entry in entries:
        name, file = get_archive_name(path), tree / path
        if entry.is_symlink():
            target = posixpath.normpath(Path("/", path).parent / file.readlink())
            target_name = get_archive_name(target.lstrip("/"))
            # A link from /bin/NAME to /usr/bin/NAME would replace its own target.
            if target_name in names and target_name != name:
                yield name, file, posixpath.relpath(target_name, posixpath.dirname(name))
        elif entry.is_file():
            yield name, file, ""


def iter_former_files(tree: Path) -> Iterator[tuple[str, Path, str]]:
    """Yield the files and unchanged relative symlinks that Stead 0.2 selected."""
    for path, entry in walk(tree):
        name, file = get_archive_name(path), tree / path
        is_kept = not file.readlink().is_absolute() if entry.is_symlink() else entry.is_file()
        if is_kept and FORMER_PATHS.fullmatch(name):
            yield name, file, ""
