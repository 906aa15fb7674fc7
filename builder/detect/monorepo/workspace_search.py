"""Find the enclosing workspaces and sibling directories that an application depends on.

The search stops at the repository root. An application with its own lock file is built on its own
if the workspace has no lock file.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from pathlib import Path

from msgspec.structs import replace

from builder.detect import workspace
from builder.detect.application import Application, Workspace
from builder.detect.reader import read_snapshot
from builder.source import maven_project
from steadlib.files import is_visible_file, is_visible_path, read_text
from steadlib.limits import LOCK_FILE_MAX


def read_application(app_dir: Path, *, without: Collection[Path] = ()) -> Application:
    """Read the application in a directory, along with the workspaces that it belongs to."""
    application = read_snapshot(app_dir, without=without)
    return replace(application, workspaces=find_workspaces(app_dir, application))


def find_workspaces(app_dir: Path, application: Application) -> dict[str, Workspace]:
    """Return the application's enclosing workspaces, keyed by the kind of package manager."""
    app_dir = app_dir.absolute()
    by_kind: dict[str, Workspace] = {}
    ancestors = list_ancestors(app_dir)
    for kind, (manifest, _) in workspace.MANIFESTS.items():
        if application.has(manifest) and (
            enclosing := find_package_workspace(kind, app_dir, application, ancestors)
        ):
            by_kind[kind] = enclosing
    if application.has("pom.xml") and (enclosing := find_maven_workspace(app_dir, ancestors)):
        by_kind["maven"] = enclosing
    if application.find_first(*workspace.GRADLE_BUILDS) and (
        enclosing := find_gradle_workspace(app_dir, application, ancestors)
    ):
        by_kind["gradle"] = enclosing
    return by_kind


def list_ancestors(app_dir: Path) -> list[Path]:
    """Return the ancestors of a directory up to the repository root, nearest first."""
    if is_visible_path(app_dir / ".git"):
        return []
    ancestors: list[Path] = []
    for ancestor in app_dir.parents:
        ancestors.append(ancestor)
        if is_visible_path(ancestor / ".git"):
            break
    return ancestors


def find_package_workspace(
    kind: str, app_dir: Path, application: Application, ancestors: list[Path]
) -> Workspace | None:
    """Return the workspace whose member patterns match the directory.

    Failing that, use the common ancestor of the application and its local path dependencies. Return
    None if it has no such dependencies.
    """
    _, workspace_files = workspace.MANIFESTS[kind]
    for ancestor in ancestors:
        texts = {
            name: read_text(ancestor / name, limit=LOCK_FILE_MAX)
            for name in workspace_files
            if is_visible_file(ancestor / name)
        }
        declaration = workspace.find_member_declaration(
            Application(name=ancestor.name, files=tuple(texts), texts=texts), kind
        )
        member = app_dir.relative_to(ancestor).as_posix()
        if declaration is None:
            continue
        declaring_file, patterns = declaration
        if workspace.is_member(member, patterns):
            root = read_snapshot(ancestor)
            locks = workspace.LOCKS[kind]
            # If only the application has a lock file, it is built on its own.
            if root.find_first(*locks) or not application.find_first(*locks):
                return Workspace(kind=kind, root=root, member=member, file=declaring_file)
            break
    dependencies = [
        os.path.normpath(app_dir / path)
        for path in workspace.find_external_paths(application, kind)
    ]
    if not dependencies:
        return None
    ancestor = Path(os.path.commonpath([app_dir, *dependencies]))
    return Workspace(
        kind=kind, root=read_snapshot(ancestor), member=app_dir.relative_to(ancestor).as_posix()
    )


def find_maven_workspace(app_dir: Path, ancestors: list[Path]) -> Workspace | None:
    """Return the workspace that holds a Maven project's parents and the modules built with it."""

    def read_pom(path: str) -> str:
        is_in_repository = not ancestors or Path(path).is_relative_to(ancestors[-1])
        if not is_in_repository or not is_visible_file(Path(path)):
            return ""
        return maven_project.strip_comments(read_text(Path(path), limit=LOCK_FILE_MAX))

    file = str(app_dir / maven_project.POM)
    # The reactor is Maven's term for the set of modules that are built together.
    reactor = maven_project.find_reactor(file, map(str, ancestors), read_pom)
    root = Path(reactor.root_dir)
    if root == app_dir:
        return None
    aggregator_file = (
        "" if reactor.file == file else Path(reactor.file).relative_to(root).as_posix()
    )
    return Workspace(
        kind="maven",
        root=read_snapshot(root),
        member=app_dir.relative_to(root).as_posix(),
        file=aggregator_file,
    )


def find_gradle_workspace(
    app_dir: Path, application: Application, ancestors: list[Path]
) -> Workspace | None:
    """Return the nearest ancestor that has a Gradle settings file, as a workspace.

    Gradle treats every subdirectory as part of that build unless it has its own settings file.
    """
    if application.find_first(*workspace.GRADLE_SETTINGS):
        return None
    for ancestor in ancestors:
        if file := next(
            (name for name in workspace.GRADLE_SETTINGS if is_visible_file(ancestor / name)), None
        ):
            return Workspace(
                kind="gradle",
                root=read_snapshot(ancestor),
                member=app_dir.relative_to(ancestor).as_posix(),
                file=file,
            )
    return None
