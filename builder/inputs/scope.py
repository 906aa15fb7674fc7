"""Find the files and directories that a build may read, without running its steps.

These are the plan's own directories, the targets of their symlinks, and the paths that the steps
mention, either directly or in the scripts that they can reach. If a step runs a program with its
working directory in the project, that program may read any path that is mounted in the sandbox.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import astuple
from pathlib import Path
from typing import Final

from msgspec import Struct, field

from builder.execution.sandbox.host import find_home_dirs, find_project_root
from builder.execution.sandbox.view import SYSTEM_DIRS, is_under
from builder.inputs.core.commands import Commands, classify_commands
from builder.inputs.core.references import (
    ANCHORED,
    PLAN_VARIABLES,
    find_references,
    find_relative_paths,
)
from builder.plan.folder import NOT_OF_THE_PLAN, PlanPlace, read_text
from builder.plan.model import Plan
from builder.source.folder import PROJECT_FILE, FileFilter, list_git_files
from steadlib.errors import LimitError
from steadlib.limits import PLAN_FILES_MAX

SCRIPT_ENDINGS: Final = (
    ".sh", ".bash", ".mk", "akefile", ".cmake", "CMakeLists.txt", "meson.build", ".gradle", ".kts",
    "Cargo.toml", "go.mod", "go.work", "package.json", "pom.xml", "pyproject.toml", "Gemfile",
    "requirements.txt", "build.rs", "configure",
)  # fmt: skip
# Source code is searched only for relative paths, as in `#include "../lib/x.h"`.
CODE_ENDINGS: Final = (
    ".c", ".cc", ".cpp", ".h", ".hpp", ".js", ".jsx", ".mjs", ".cjs", ".ts", ".tsx", ".json",
    ".css", ".scss", ".php", ".pl", ".py", ".rb", ".rs",
)  # fmt: skip
SCRIPT_SIZE_MAX: Final = 256 * 1024  # Larger files are generated code or data.
HOST_DIRS: Final = (*SYSTEM_DIRS, "/dev", "/proc", "/sys")


class Scope(Struct, kw_only=True):
    """The paths that a build may read. They need not exist.

    - `own` is the plan's directory, and `named` holds the paths that the steps mention. Every file
      in them is an input.
    - `filtered` holds the source directories. Their files are inputs unless they are ignored.
    - `reads_project` is true if the steps may read any file in `project`.
    - `working_dirs` holds the project's directories in which the steps may run, and thus write.
    - `unknown` is the reason why the inputs cannot be determined, or "" if they can.
    """

    project: Path
    outputs: frozenset[Path]
    own: Path
    filtered: set[Path]
    named: set[Path] = field(default_factory=set)
    links: set[Path] = field(default_factory=set)  # The symlinks on the way to the named paths.
    working_dirs: set[Path] = field(default_factory=set)
    reads_project: bool = False
    reads_git: bool = False
    unknown: str = ""

    @property
    def paths(self) -> tuple[Path, ...]:
        """The paths in which a change may affect the package."""
        paths = {self.own, *self.filtered, *self.named, *self.links}
        if self.reads_project or self.reads_git or self.unknown:
            paths.add(self.project)
        return tuple(sorted(paths))


def resolve(path: Path) -> Path:
    """Resolve symlinks. Unlike `Path.resolve`, this function tolerates loops."""
    return Path(os.path.realpath(path))


def read_steps(place: PlanPlace, plan: Plan) -> str:
    return read_text(place.file) if place.is_shell else "\n".join(astuple(plan.steps))


def find_scope(place: PlanPlace, plan: Plan, outputs: Collection[Path]) -> Scope:
    application = resolve(place.application)
    own = resolve(place.directory if plan.folders or plan.image else place.context)
    locks = [application / lock.path for lock in plan.locks]
    # Package managers also read the manifests around a lock file.
    filtered = [application / source.path for source in plan.folders]
    filtered += [place.context, *(lock.parent for lock in locks)]
    scope = Scope(
        project=find_project_root(application, find_home_dirs([])),
        outputs=frozenset({own / "results", *map(resolve, outputs)}),
        own=own,
        filtered=set(map(resolve, filtered)) - {own},
        named=set(map(resolve, locks)),
        links={path for path in (*filtered, *locks) if path.is_symlink()},
    )
    if plan.image is not None:  # No step runs in the project.
        scope.filtered = set(map(resolve, filtered)) - {own} if plan.folders else set()
        scope.named = {resolve(application / plan.image.archive)} if plan.image.archive else set()
        scope.reads_git = ".git" in plan.image.include
        return scope
    try:
        _Search(scope, place, plan).run()
    except LimitError as error:
        scope.unknown = f"{error.thing} {error.cause}"
    return scope


def walk_tree(top: Path, skipped: Collection[Path]) -> Iterator[Path]:
    """Yield a path and everything below it, including directories, without following symlinks."""
    yield top
    count = 0
    for base, directories, files in os.walk(top):
        parent = Path(base)
        directories[:] = [
            name
            for name in directories
            if name not in NOT_OF_THE_PLAN and parent / name not in skipped
        ]
        count += len(files)
        if count > PLAN_FILES_MAX:
            raise LimitError(str(top), f"has more than {PLAN_FILES_MAX} files")
        yield from (parent / name for name in (*directories, *files) if name != ".git")


def walk_filtered(top: Path, skipped: Collection[Path]) -> Iterator[Path]:
    """Yield the files below a directory that are neither ignored, generated nor private."""
    file_filter = FileFilter(top)
    prefixes = [str(path) for path in (*skipped, top / PROJECT_FILE) if top in path.parents]
    files = list_git_files(top) or dict.fromkeys(file_filter.walk(), False)
    for path, is_tracked in files.items():
        if not is_under(str(path), prefixes) and (is_tracked or file_filter(path) is None):
            yield path


class _Search:
    """A search that extends a scope until its scripts mention no further paths."""

    def __init__(self, scope: Scope, place: PlanPlace, plan: Plan) -> None:
        self.scope = scope
        self.place = place
        self.plan = plan
        self.plan_dir = resolve(place.directory)
        self.context = resolve(place.context)
        self.pending: list[Path] = []
        self.commands: list[Commands] = []  # One entry for each script, starting with the steps.
        self.seen = {self.plan_dir / place.file.name}

    def run(self) -> None:
        scope = self.scope
        starts_in_project = self.place.is_shell and not self.plan.sources
        if starts_in_project:
            scope.working_dirs.add(self.context)
            self.pending.append(self.context)
        self.search_script(
            read_steps(self.place, self.plan), self.plan_dir if self.place.is_shell else None
        )
        for path in walk_tree(scope.own, scope.outputs):
            if path.is_symlink():
                self.add(path)
        self.search_folder_sources()
        direct_commands = list(self.commands)  # The search below adds those of other scripts.
        while self.pending:
            top = self.pending.pop()
            for path in sorted(walk_tree(top, scope.outputs)):
                self.search_file(path, is_named=path == top)
        # The other scripts matter only if a step runs a script, rather than merely copying it.
        runs_scripts = any(script.runs_script for script in direct_commands)
        commands = self.commands if runs_scripts else direct_commands
        is_in_project = starts_in_project or any(script.enters_project for script in commands)
        if is_in_project and any(script.runs_program for script in commands):
            self.add_visible_files()

    def search_folder_sources(self) -> None:
        """Search the scripts in the folder sources for references to the project.

        These scripts run from a copy in the build directory, so they can reach the project only
        through the variables `plan_dir` and `context_dir`.
        """
        scope = self.scope
        for source in self.plan.folders:
            for path in walk_filtered(resolve(self.place.application / source.path), scope.outputs):
                if path.is_symlink():
                    scope.links.add(resolve(path))
                if path.name.endswith((*SCRIPT_ENDINGS, *CODE_ENDINGS)) or not path.suffix:
                    script = _read_script(path)
                    if ("plan_dir" in script or "context_dir" in script) and ANCHORED.search(
                        script
                    ):
                        self.search_script(script, None)

    def add_visible_files(self) -> None:
        """Add the part of the project that the sandbox shows to the steps."""
        scope = self.scope
        application = resolve(self.place.application)
        if self.plan.build.network is None or application == scope.project:
            scope.reads_project = scope.reads_git = True
        else:
            scope.named.add(application)

    def search_file(self, path: Path, *, is_named: bool) -> None:
        if path in self.seen and not is_named:
            return
        self.seen.add(path)
        is_dependency = "node_modules" in path.parts or "site-packages" in path.parts
        if os.path.islink(path):  # noqa: PTH114  pathlib raises for a name that is too long
            self.add(path)
        elif is_dependency and not is_named:
            return
        elif path.name.endswith(CODE_ENDINGS) and not path.name.endswith(SCRIPT_ENDINGS):
            code = _read_script(path)
            for name in sorted(find_relative_paths(code) if "../" in code else ()):
                if name.strip("./"):
                    # An import may omit the file's extension.
                    target = path.parent / name
                    self.add(target if os.path.lexists(target) else target.parent, is_guess=True)
        elif is_named or _is_script(path):
            self.search_script(_read_script(path), path.parent, is_named=is_named)

    def search_script(self, script: str, directory: Path | None, *, is_named: bool = True) -> None:
        """Add the paths in a script. `directory` is None if it runs outside the project.

        Absolute paths outside the project are added only if `is_named` is true, which means that
        the plan mentions the script. Any other script may never run.
        """
        scope = self.scope
        references = find_references(script)
        self.commands.append(classify_commands(script))
        bases = {directory} if directory else set()
        has_download = self.place.is_shell and bool(self.plan.sources)
        for variable, name in sorted(references.anchored):
            if variable == "SRC_PATH" and (has_download or not self.place.is_shell):
                continue
            path = (self.plan_dir if variable in PLAN_VARIABLES else self.context) / name
            self.add(path)
            if os.path.isdir(path):  # noqa: PTH112
                scope.working_dirs.add(resolve(path))
        for name in sorted(references.absolute):
            path = Path(name)
            is_host_file = os.path.isfile(path) and not is_under(name, HOST_DIRS)  # noqa: PTH113
            if name and (
                (is_named and is_host_file) or resolve(path).is_relative_to(scope.project)
            ):
                self.add(path)
        bases |= scope.working_dirs
        if self.place.is_shell:
            bases.add(self.plan_dir)
        for name in sorted(references.relative):
            # After a download, a plain `cd ..` moves within the unpacked source.
            if name.strip("./") or scope.working_dirs or references.computes_sibling:
                for base in sorted(bases):
                    self.add(base / name, is_guess=True)
        if bases or references.anchored:
            scope.reads_git |= references.queries_git
            scope.reads_project |= references.computes_parent

    def add(self, path: Path, *, is_guess: bool = False) -> None:
        """Add a path to the scope.

        `is_guess` is true if the path was relative, and its base directory had to be guessed.
        """
        scope = self.scope
        target = resolve(path)
        is_in_project = target.is_relative_to(scope.project) or target.is_relative_to(scope.own)
        scope.links.update(
            resolve(part.parent) / part.name
            for part in (path, *path.parents)
            if os.path.islink(part)  # noqa: PTH114
        )
        if target in self.context.parents and (is_in_project or is_guess):
            scope.reads_project = True
        elif not is_in_project and os.path.isdir(target):  # noqa: PTH112
            is_system_dir = len(target.parts) <= 2 or is_under(str(target), HOST_DIRS)
            if not (is_guess and is_system_dir):
                scope.unknown = f"the steps may read {target}, which is outside the project"
        elif target not in scope.named:
            scope.named.add(target)
            if is_in_project or target.name.endswith(SCRIPT_ENDINGS):
                self.pending.append(target)


def _is_script(path: Path) -> bool:
    if path.parent.name == "hooks":  # Hooks do not run during the build.
        return False
    return path.name.endswith(SCRIPT_ENDINGS) or (not path.suffix and os.access(path, os.X_OK))


def _read_script(path: Path) -> str:
    """Return the text of a file, or "" if it cannot be a script."""
    with suppress(OSError):
        if path.is_file() and path.stat().st_size <= SCRIPT_SIZE_MAX:
            data = path.read_bytes()
            return "" if b"\0" in data else os.fsdecode(data)
    return ""
