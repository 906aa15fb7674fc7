"""Find what a finished package wrongly expects from its conda-forge dependencies."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

from builder.build_state import Session
from builder.conda.core.habitat_defaults import iter_server_warnings
from builder.outputs.attestations.core.contents import GO_BUILD_INFO_MAGIC
from builder.runtimes.shared_libraries.programs import map_elf_file
from steadlib.files import translate_os_errors
from steadlib.linux import elf


def list_server_warnings(session: Session, tree: Path) -> list[str]:
    """Return what the service must configure for the replacements of `core` servers."""
    dependencies, service = session.dependencies, session.plan.service
    replaced = [
        name.removeprefix("core/")
        for name, package in dependencies.aliases.items()
        if name.startswith("core/") and package in dependencies.run
    ]
    if service is None or not replaced:
        return []
    with translate_os_errors(tree):
        scripts = [tree / "run", *tree.glob("hooks/run*")]  # The first holds pkg_svc_run.
        run_command = "\n".join([service.run or "", *_read_texts(scripts)])
    return list(iter_server_warnings(replaced, run_command))


def _read_texts(paths: Iterable[Path]) -> list[str]:
    return [
        path.read_text("utf-8", "replace")
        for path in paths
        if path.is_file() and not path.is_symlink()
    ]


def iter_tool_warnings(
    session: Session, tree: Path, mentions: Iterable[Iterable[str]]
) -> Iterator[str]:
    """Warn about files that need build_deps. `mentions` lists the files that name each tool."""
    for tool, files in zip(session.dependencies.conda_tools, mentions, strict=False):
        if names := [name for name in files if may_need_directory(tree / name, tool.path)]:
            yield (
                "these files refer to build_deps, which hosts do not get: "
                f"{', '.join(names[:5])}; next: move what they need at run time to deps"
            )


def may_need_directory(path: Path, directory: Path) -> bool:
    """Return whether a file that mentions a directory may need it at run time.

    A Go program mentions the compiler's directory for its stack traces.
    """
    if path.is_symlink():
        return True
    with map_elf_file(str(path)) as data:
        if data.find(GO_BUILD_INFO_MAGIC) < 0:
            return True
        binary = elf.parse_binary(data)
    loaded = (binary.interpreter, *binary.search_dirs, *binary.needed) if binary else ()
    return any(str(directory) in name for name in loaded)
