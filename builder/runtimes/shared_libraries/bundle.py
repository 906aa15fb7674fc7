"""Copy shared libraries from the build host into a package.

A plan enables this with `host_libraries = true` in its `[build]` table. The libraries are copied to
a dedicated directory. Binaries find them through a relative RPATH, so the package remains
relocatable. patchelf runs in the sandbox because it modifies files that build steps produced.
"""

from __future__ import annotations

import os
import shlex
import shutil
import struct
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from stat import S_IMODE, S_IWUSR
from typing import Final

from builder.build_state import Session
from builder.execution import process
from builder.execution.environment import HOST_PATH
from builder.execution.reporter import Tee
from builder.inputs.host_files import LINKER_CACHE
from builder.runtimes.packaged_python.c_library import lower_symbol_versions
from builder.runtimes.packaged_python.patchelf import extract_patchelf, fetch_patchelf
from builder.runtimes.shared_libraries.installed_view import InstalledView
from builder.runtimes.shared_libraries.loader import expand_search_dirs
from builder.runtimes.shared_libraries.missing import (
    MissingLibraries,
    build_relative_rpath,
    collect_missing_libraries,
)
from builder.runtimes.shared_libraries.programs import iter_elf_files
from hart.metafiles import Metadata
from steadlib.errors import BuildError, UnavailableError
from steadlib.files import make_dirs, translate_os_errors, write_atomic
from steadlib.linux.elf import Binary

LIBRARY_DIR: Final = "host-libraries"  # Relative to the package directory.


def add_host_libraries(session: Session, metadata: Metadata, log: Tee) -> None:
    """Make the package's binaries find their libraries, and copy those that no package has.

    check.py reports the libraries that cannot be found.
    """
    tree = session.host_paths.out
    view = InstalledView(session, tree, metadata)
    libraries = find_missing_libraries(session, view)
    if libraries.not_found:  # Installing such a library changes the next build.
        session.inputs.add_host_file(LINKER_CACHE)
    if libraries.to_copy:
        copy_libraries(libraries, tree)
        log.line(f"libraries copied from this host: {', '.join(sorted(libraries.to_copy))}")
    if libraries.search_dirs:
        with make_writable(tree / view.shorten(path) for path in libraries.search_dirs):
            patch_rpaths(session, list_patches(libraries, view, session.step_paths.out), log)
    # Let the package run on older hosts by requiring older glibc symbols where they are equivalent.
    for path, data in iter_elf_files(tree):
        # These errors mean that the file is corrupt or only starts like an ELF file.
        with suppress(struct.error, ValueError):
            if (patched := lower_symbol_versions(data)) != data:
                with make_writable([tree / path]):
                    (tree / path).write_bytes(patched)


@contextmanager
def make_writable(files: Iterable[Path]) -> Iterator[None]:
    """Make files temporarily writable, and restore their modes on exit.

    Some files, such as libpython, are installed read-only.
    """
    modes = {file: S_IMODE(file.stat().st_mode) for file in files}
    for file, mode in modes.items():
        file.chmod(mode | S_IWUSR)
    try:
        yield
    finally:
        for file, mode in modes.items():
            file.chmod(mode)


def find_missing_libraries(session: Session, view: InstalledView) -> MissingLibraries:
    """Find the libraries that the package lacks, and record the host's files as build inputs."""
    work_dir = session.directory.work.resolve()
    source_libraries = list_source_libraries(session.host_paths.src.resolve())

    def locate(name: str, dependent: str) -> tuple[str, Binary] | None:
        binary = view.read_binary(dependent)
        directories = expand_search_dirs(dependent, binary) if binary else []
        candidates = [
            f"{view.resolve(path)}/{name}" for path in directories if path.startswith("/")
        ]
        if name in source_libraries:
            candidates.append(source_libraries[name])
        for path in (*candidates, *view.list_system_paths(name)):
            if not view.is_own(path) and not Path(path).is_relative_to(work_dir):
                session.inputs.add_host_file(path)
            if library := view.read_binary(path):
                return view.locate(path), library
        return None

    links = [
        link
        for file_links in view.find_unpackaged().values()
        for link in file_links
        if view.is_own(link.dependent)
    ]
    copies_dir = f"{view.prefix}/{LIBRARY_DIR}"
    return collect_missing_libraries(links, copies_dir, view.find_packaged_dir, locate)


def list_source_libraries(sources: Path) -> dict[str, str]:
    """Map the names of libraries in downloaded Debian packages to their paths.

    These libraries take precedence over the host's own.
    """
    return {
        path.name: str(path)
        for directory in ("lib", "usr/lib")
        for path in sources.glob(f"{directory}/*-linux-gnu/*.so*")
    }


def copy_libraries(libraries: MissingLibraries, tree: Path) -> None:
    directory = tree / LIBRARY_DIR
    make_dirs(directory)
    with translate_os_errors(directory):
        for name, path in libraries.to_copy.items():
            shutil.copyfile(path, directory / name)
            (directory / name).chmod(0o755)


def obtain_patchelf(session: Session, log: Tee) -> str:
    """Return the path of patchelf as steps see it, downloading it from PyPI if necessary."""
    if host_patchelf := shutil.which("patchelf", path=HOST_PATH):
        return host_patchelf
    destination = session.directory.support_dir / "patchelf"
    try:
        wheel = fetch_patchelf(session.fetch_context, log.line)
    except UnavailableError as error:
        raise UnavailableError(
            error.thing,
            error.cause,
            next="install patchelf, for example with: apt-get install patchelf",
        ) from error
    extract_patchelf(wheel.path, destination)
    return str(session.step_support_dir / "patchelf")


def list_patches(
    libraries: MissingLibraries, view: InstalledView, step_tree: Path
) -> Iterator[list[str]]:
    """Yield the arguments of patchelf for each file whose search path must change."""
    for path, directories in libraries.search_dirs.items():
        rpath = ":".join(sorted(build_relative_rpath(path, entry) for entry in directories))
        binary = view.own_binaries.get(path)
        if binary is None:  # This is a copy, whose search path refers to the build machine.
            options = ["--set-rpath"]
        elif binary.has_runpath or (binary.interpreter and not binary.search_dirs):
            options = ["--add-rpath"]
        else:  # A RUNPATH would disable the RPATH that this file inherits or passes on.
            options = ["--force-rpath", "--add-rpath"]
        yield [*options, rpath, str(step_tree / view.shorten(path))]


def patch_rpaths(session: Session, patches: Iterable[list[str]], log: Tee) -> None:
    """Run patchelf in the sandbox, once for each list of arguments."""
    program = obtain_patchelf(session, log)
    # The commands can exceed the kernel's limit for one argument, so they are passed in a file.
    script = "".join(f"{shlex.join([program, *arguments])}\n" for arguments in patches)
    write_atomic(session.directory.support_dir / "rpaths.sh", os.fsencode(script), durable=False)
    result = process.run(
        ["/bin/sh", "-e", str(session.step_support_dir / "rpaths.sh")],
        cwd=session.step_paths.src,
        environ=session.step_environment(),
        log=log,
        deadline_s=session.plan.build.limits.time_s,
        holding=(session.directory.lock_fd,),
        sandbox=session.sandbox,
    )
    if result.code != 0:
        raise BuildError(
            f"package {session.ident}",
            f"cannot set the RPATH of its binaries: patchelf {result.description}",
            next=f"see which file it refused in {session.directory.logs}",
        )
