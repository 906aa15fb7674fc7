"""Replace the paths of the build that linkers write into binaries, if a plan uses conda-forge.

Its compilers add their own library directory to every binary, which hosts do not have and which
disables LD_RUN_PATH. Absolute paths of the runtime libraries would tie the package to one root.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterator

from builder.build_state import Session
from builder.execution.reporter import Tee
from builder.runtimes.shared_libraries.base_system import LOADERS
from builder.runtimes.shared_libraries.bundle import add_host_libraries, make_writable, patch_rpaths
from builder.runtimes.shared_libraries.installed_view import InstalledView
from builder.runtimes.shared_libraries.missing import build_relative_rpath
from hart.metafiles import Metadata
from steadlib.linux.elf import Binary


def list_build_prefixes(session: Session) -> tuple[str, ...]:
    """Return the directories that binaries must not name, each with a trailing slash."""
    resolved = session.dependencies
    paths = [package.path for package in resolved.aliases.values()]
    paths += [
        tool.get_prefix(session.step_support_dir)
        for tool in resolved.host_tools
        if tool.is_base_system
    ]
    return tuple({f"{path}/" for path in paths})


def needs_library_step(session: Session) -> bool:
    return session.plan.build.host_libraries or bool(list_build_prefixes(session))


def run_library_step(session: Session, metadata: Metadata, log: Tee) -> None:
    """Make the binaries in `$out` find their libraries on other hosts."""
    replace_build_paths(session, metadata, log)
    if session.plan.build.host_libraries:
        add_host_libraries(session, metadata, log)


def replace_build_paths(session: Session, metadata: Metadata, log: Tee) -> None:
    if not (prefixes := list_build_prefixes(session)):
        return
    view = InstalledView(session, session.host_paths.out, metadata)
    patches = [
        (view.shorten(path), options)
        for path, binary in view.own_binaries.items()
        for options in _iter_patches(session, view, path, binary, prefixes)
    ]
    if patches:
        with make_writable(view.tree / name for name, _ in patches):
            step_tree = session.step_paths.out
            patch_rpaths(
                session, [[*options, str(step_tree / name)] for name, options in patches], log
            )


def _iter_patches(
    session: Session, view: InstalledView, path: str, binary: Binary, prefixes: tuple[str, ...]
) -> Iterator[list[str]]:
    """Yield the options for each call of patchelf that a binary needs."""
    if binary.interpreter.startswith(prefixes):  # Habitat plans name the loader of core/glibc.
        name = posixpath.basename(binary.interpreter)
        yield from (["--set-interpreter", loader] for loader in LOADERS if loader.endswith(name))
    if not any(entry.startswith(prefixes) for entry in binary.search_dirs):
        return
    prefix = session.step_paths.prefix
    directories = [
        *(
            entry
            for entry in binary.search_dirs
            if not entry.startswith(prefixes) or view.is_packaged(entry)
        ),
        *(str(prefix / entry) for entry in session.plan.lib_dirs or ()),
        *(entry for package in session.dependencies.run for entry in package.metadata.ld_run_path),
    ]
    installed_path = str(prefix / view.shorten(path))
    entries = dict.fromkeys(
        build_relative_rpath(installed_path, entry)
        if entry.startswith(f"{session.root.pkgs}/")
        else entry
        for entry in filter(None, directories)
    )
    # Only --set-rpath overwrites the old text, so it also precedes the removal.
    yield [*([] if binary.has_runpath else ["--force-rpath"]), "--set-rpath", ":".join(entries)]
    if not entries:
        yield ["--remove-rpath"]
