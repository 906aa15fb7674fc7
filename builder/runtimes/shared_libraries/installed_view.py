"""Read the build machine's files as if the package being built were already installed.

Only the package's own tree is walked. Dependencies can be huge, so their files are opened by name.
"""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Sequence
from functools import cached_property
from pathlib import Path
from typing import Final

from builder.build_state import Session
from builder.runtimes.shared_libraries.loader import Link, find_unpackaged, is_foreign
from builder.runtimes.shared_libraries.programs import MACHINES, map_elf_file, may_be_elf_file
from hart.metafiles import Metadata
from steadlib.files import translate_os_errors, walk
from steadlib.linux.elf import Binary, parse_binary
from steadlib.linux.program import run_program

# Matches a line of `ldconfig -p`, such as "libz.so.1 (libc6,x86-64) => /lib/libz.so.1".
LDCONFIG_LINE: Final = re.compile(
    r"(?m)^\s+(\S+) \(libc6,(?:x86-64|AArch64)(?![^)]*hwcap)[^)]*\) => (/\S+)$"
)
STANDARD_LIBRARY_DIRS: Final = ("/usr/lib64", "/usr/lib", "/lib64", "/lib", "/usr/local/lib")
SYMLINKS_MAX: Final = 40  # The kernel's limit for one path.


class InstalledView:
    """The file system in which the directory `tree` appears at the package's prefix."""

    def __init__(self, session: Session, tree: Path, metadata: Metadata) -> None:
        self.tree = tree
        self._machine = MACHINES[session.target]
        self.metadata = metadata
        self.prefix = os.path.realpath(session.root.package(session.ident))
        self._dependencies = session.dependencies.run_closure
        package_dirs = (os.path.realpath(package.path) for package in self._dependencies)
        self._package_prefixes = tuple(f"{path}/" for path in (self.prefix, *package_dirs))
        self._resolved = {"": "", "/": "/"}
        self._binaries: dict[str, Binary | None] = {}

    def is_own(self, path: str) -> bool:
        return self.resolve(path).startswith(f"{self.prefix}/")

    def is_packaged(self, path: str) -> bool:
        return self.resolve(path).startswith(self._package_prefixes)

    def shorten(self, path: str) -> str:
        """Return a path relative to the package if it lies in the package."""
        return path.removeprefix(f"{self.prefix}/")

    def locate(self, path: str) -> str:
        """Return the place at which a file can be opened during the build."""
        return self._translate(self.resolve(path))

    def _translate(self, path: str) -> str:
        if f"{path}/".startswith(f"{self.prefix}/"):
            return f"{self.tree}{path.removeprefix(self.prefix)}"
        return path

    def resolve(self, path: str, depth: int = 0) -> str:
        if path not in self._resolved:
            parent, _, name = path.rpartition("/")
            parent = self.resolve(parent or "/", depth)
            resolved = posixpath.normpath(posixpath.join(parent, name))
            file = self._translate(resolved)
            if depth < SYMLINKS_MAX and posixpath.islink(file):
                target = os.readlink(file)  # noqa: PTH115  pathlib is slower
                resolved = self.resolve(posixpath.join(parent, target), depth + 1)
            self._resolved[path] = resolved
        return self._resolved[path]

    def read_binary(self, path: str) -> Binary | None:
        file = self.locate(path)
        if file not in self._binaries:
            with map_elf_file(file) as data:
                binary = parse_binary(data)
            is_for_target = binary is not None and binary.machine == self._machine
            self._binaries[file] = binary if is_for_target else None
        return self._binaries[file]

    def list_system_paths(self, name: str) -> Sequence[str]:
        standard_paths = (f"{directory}/{name}" for directory in STANDARD_LIBRARY_DIRS)
        return [*self.linker_cache.get(name, ()), *standard_paths]

    @cached_property
    def linker_cache(self) -> dict[str, list[str]]:
        """The paths of the build machine's libraries, by name."""
        paths: dict[str, list[str]] = {}
        listing = run_program(["/sbin/ldconfig", "-p"], timeout_s=10.0).text
        for name, path in LDCONFIG_LINE.findall(listing):
            paths.setdefault(name, []).append(path)
        return paths

    @cached_property
    def _own_paths(self) -> dict[str, list[str]]:
        """The package's possible programs and libraries, including symlinks, by file name."""
        paths: dict[str, list[str]] = {}
        with translate_os_errors(self.tree):
            for name, entry in walk(self.tree):
                is_file = entry.is_file(follow_symlinks=False)
                if ".so" in entry.name or (is_file and may_be_elf_file(name, entry)):
                    paths.setdefault(entry.name, []).append(f"{self.prefix}/{name}")
        return paths

    @cached_property
    def own_binaries(self) -> dict[str, Binary]:
        return {
            self.resolve(path): binary
            for paths in self._own_paths.values()
            for path in paths
            if self.is_own(path) and (binary := self.read_binary(path))
        }

    def find_unpackaged(self) -> dict[str, list[Link]]:
        """Map the package's programs and plugins to the libraries that no package supplies."""
        library_path = self.metadata.runtime_environment.get("LD_LIBRARY_PATH", "").split(":")
        return find_unpackaged(self.own_binaries, self, [*filter(None, library_path)])

    def find_packaged_dir(self, name: str, dependent: str) -> str:
        """Return a directory of the package or a dependency that has a library, or "".

        The loader may not search there. Of several copies, the nearest to `dependent` is chosen.
        """
        candidates = sorted(
            self._own_paths.get(name, ()),
            key=lambda path: -len(posixpath.commonpath([path, dependent])),
        )
        for package in self._dependencies:
            directories = (*package.metadata.ld_run_path, f"{package.path}/lib")
            candidates += [f"{directory}/{name}" for directory in directories]
        for path in candidates:
            library = self.read_binary(path)
            if library and not is_foreign(library) and self.is_packaged(path):
                return self.resolve(posixpath.dirname(path))
        return ""
