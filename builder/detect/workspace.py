"""Support applications that are workspace members or depend on sibling directories.

A package manager resolves all members of a workspace together, so dependency versions come from the
workspace's lock file. Dependencies between members must come from the repository and never from a
registry, where anyone could publish a package with the same name.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Collection, Iterator, Mapping
from pathlib import PurePosixPath
from typing import Any, Final

import yaml
from msgspec.structs import replace

from builder.detect.application import Application, Detected, Finding, Workspace
from builder.detect.docker_and_procfile import declared
from builder.detect.docker_and_procfile.yaml_text import load_documents
from builder.source import maven_project
from builder.source.uv_sources import normalize_name
from steadlib.errors import PlanError

# Maps each kind of workspace to a member's manifest and to the files that can list the members.
MANIFESTS: Final = {
    "node": ("package.json", ("package.json", "pnpm-workspace.yaml")),
    "python": ("pyproject.toml", ("pyproject.toml",)),
    "rust": ("Cargo.toml", ("Cargo.toml",)),
    "go": ("go.mod", ("go.work",)),
}
GRADLE_BUILDS: Final = ("build.gradle", "build.gradle.kts")
GRADLE_SETTINGS: Final = ("settings.gradle", "settings.gradle.kts")
KINDS: Final = (*MANIFESTS, "maven", "gradle")
# Maps each kind of workspace to its lock files and the commands that create them.
LOCKS: Final = {
    "node": {
        "package-lock.json": "npm install",
        "npm-shrinkwrap.json": "",
        "yarn.lock": "yarn install",
        "pnpm-lock.yaml": "pnpm install",
        "bun.lock": "bun install",
    },
    "python": {"uv.lock": "uv lock"},
    "rust": {"Cargo.lock": "cargo generate-lockfile"},
    "go": {"go.work.sum": "", "go.work": ""},
}
# Captures "./api" in the go.work line `use ./api`, or in a line of a `use (...)` block.
GO_WORK_USE: Final = re.compile(r"^\s*(?:use\s+)?(\.\.?(?:/[^\s)]*)?)\s*$", re.MULTILINE)
# Captures "../lib" in the go.mod line `replace example.com/lib => ../lib`.
GO_REPLACE: Final = re.compile(r"=>\s*\"?(\.\.?/[^\s\")]*)")


# Matches commands that start a workspace member, such as `pnpm --filter web start`.
MEMBER_COMMAND: Final = re.compile(
    r"\s(?:--cwd|--prefix|--dir|-C|--filter|-F|--workspace|-w)[= ]|^(?:turbo|nx|lerna)\b"
)


def find_member_declaration(
    application: Application, kind: str
) -> tuple[str, tuple[str, ...]] | None:
    """Return a workspace's defining file and member patterns, or None if it isn't one."""
    _, workspace_files = MANIFESTS[kind]
    for file in filter(application.has, workspace_files):
        if member_patterns := read_member_patterns(application, file):
            return file, member_patterns
    return None


def read_member_patterns(application: Application, file: str) -> tuple[str, ...]:
    """Return the member patterns in a workspace file. Exclusions start with `!`."""
    if file == "pnpm-workspace.yaml":
        return parse_pnpm_patterns(application.text(file))
    if file == "go.work":
        return tuple(GO_WORK_USE.findall(re.sub(r"//.*", "", application.text(file))))
    table = application.read_table(file)
    if file == "package.json":
        listed = table.get("workspaces") or ()
        return to_strings(listed.get("packages") if isinstance(listed, dict) else listed)
    if file == "pyproject.toml":
        table = table.get("tool", {}).get("uv", {})
    section = table.get("workspace") or {}
    return (
        *to_strings(section.get("members")),
        *(f"!{excluded}" for excluded in to_strings(section.get("exclude"))),
    )


def parse_pnpm_patterns(text: str) -> tuple[str, ...]:
    """Return the member patterns in a pnpm-workspace.yaml file."""
    try:
        table = next(iter(load_documents(text)), None)
    except (yaml.YAMLError, ValueError, RecursionError) as error:
        raise PlanError("pnpm-workspace.yaml", f"is not valid YAML: {error}") from None
    return to_strings(table.get("packages")) if isinstance(table, dict) else ()


def to_strings(value: Any) -> tuple[str, ...]:
    return tuple(map(str, value)) if isinstance(value, list) else ()


def is_member(directory: str, member_patterns: Collection[str]) -> bool:
    """Return whether a directory matches a workspace's member patterns."""
    includes = [pattern for pattern in member_patterns if not pattern.startswith("!")]
    excludes = [pattern[1:] for pattern in member_patterns if pattern.startswith("!")]
    is_included = any(matches(directory, pattern) for pattern in includes)
    return is_included and not any(matches(directory, pattern) for pattern in excludes)


def matches(directory: str, pattern: str) -> bool:
    """Return whether a path matches a glob pattern, which may use `*`, `**` and `{a,b}`."""
    parts = re.split(r"(\*\*/?|\*|\?|\{[^{}]*\})", posixpath.normpath(pattern))
    wildcards = {"**": ".*", "**/": "(?:.*/)?", "*": "[^/]*", "?": "[^/]"}

    def to_regex(part: str) -> str:
        if part in wildcards:
            return wildcards[part]
        if part.startswith("{") and part.endswith("}"):
            choices = "|".join(map(re.escape, part[1:-1].split(",")))
            return f"(?:{choices})"
        return re.escape(part)

    return re.fullmatch("".join(map(to_regex, parts)), directory) is not None


def list_members(application: Application, kind: str) -> list[str]:
    """Return the directories of a workspace's members."""
    if kind == "maven":
        files = maven_project.list_related_poms(maven_project.POM, make_pom_reader(application))
        return [
            posixpath.dirname(file) for file in files if "/" in file and not file.startswith("..")
        ]
    if kind == "gradle":
        if not is_gradle(application):
            return []
        directories = [
            posixpath.dirname(path)
            for name in GRADLE_BUILDS
            for path in application.find_by_name(name)
        ]
        return [directory for directory in directories if directory not in ("", "buildSrc")]
    declaration = find_member_declaration(application, kind)
    if declaration is None:
        return []
    manifest, _ = MANIFESTS[kind]
    _, patterns = declaration
    directories = [str(PurePosixPath(path).parent) for path in application.find_by_name(manifest)]
    return [
        directory
        for directory in directories
        if directory != "." and is_member(directory, patterns)
    ]


def make_pom_reader(application: Application) -> maven_project.PomReader:
    return lambda path: maven_project.strip_comments(application.text(path))


def is_gradle(application: Application) -> bool:
    return application.find_first(*GRADLE_SETTINGS) is not None


def find_external_paths(application: Application, kind: str) -> list[str]:
    """Return the path dependencies that are outside the application's directory."""
    if kind == "go":
        paths = GO_REPLACE.findall(re.sub(r"//.*", "", application.text("go.mod")))
    elif kind == "rust" and application.has("Cargo.toml"):
        paths = [
            str(dependency["path"])
            for dependency in iter_cargo_dependencies(application.read_table("Cargo.toml"))
            if "path" in dependency
        ]
    else:
        return []
    return [path for path in map(posixpath.normpath, paths) if path.startswith("..")]


def iter_cargo_dependencies(manifest: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    """Yield the dependencies in a Cargo.toml that are written as tables."""
    target_sections = (manifest.get("target") or {}).values()
    for section in (manifest, *target_sections):
        for key in ("dependencies", "build-dependencies", "dev-dependencies"):
            yield from (
                dependency
                for dependency in (section.get(key) or {}).values()
                if isinstance(dependency, dict)
            )


def is_bare_root(application: Application, kind: str) -> bool:
    """Return whether the directory is only a workspace root and isn't runnable itself."""
    # An aggregator project has modules but no source code of its own.
    if kind in ("maven", "gradle"):
        return bool(list_members(application, kind)) and not any(
            path.startswith("src/main/") for path in application.files
        )
    if kind == "rust":
        return False  # All programs in a Cargo workspace are built from its root.
    if find_member_declaration(application, kind) is None or declared.read_processes(application):
        return False
    if kind == "node":
        package = application.read_table("package.json")
        start = str((package.get("scripts") or {}).get("start") or "")
        has_own_start = start and not MEMBER_COMMAND.search(start)
        return not (package.get("dependencies") or has_own_start)
    if kind == "python":
        return "project" not in application.read_table("pyproject.toml")
    return not application.has("go.mod")


def extract_member(application: Application, directory: str) -> Application:
    """Return a subdirectory of an application as an Application of its own."""
    prefix = f"{directory}/"

    def select_member_files(files: Mapping[str, Any]) -> dict[str, Any]:
        return {
            path.removeprefix(prefix): value
            for path, value in files.items()
            if path.startswith(prefix)
        }

    return Application(
        name=PurePosixPath(directory).name,
        files=tuple(
            path.removeprefix(prefix) for path in application.files if path.startswith(prefix)
        ),
        texts=select_member_files(application.texts),
        read_errors=select_member_files(application.read_errors),
        skip_reasons=select_member_files(application.skip_reasons),
    )


def require_lock_file(workspace: Workspace) -> str:
    """Return a workspace's lock file, or raise PlanError if it has none."""
    lock_commands = LOCKS[workspace.kind]
    lock = workspace.root.find_first(*lock_commands)
    if lock is None:
        command = next(iter(lock_commands.values()))
        cause = f"is a member of the workspace in {workspace.path_to_root}, which has no lock file"
        raise PlanError(workspace.member, cause, next=f"cd {workspace.path_to_root} && {command}")
    return lock


def find_required_members(workspace: Workspace) -> tuple[str, ...]:
    """Return the other members that this member depends on, in dependency order."""
    manifest, _ = MANIFESTS[workspace.kind]
    directories = {
        get_package_name(workspace.root.read_table(f"{directory}/{manifest}")): directory
        for directory in list_members(workspace.root, workspace.kind)
    }
    ordered: list[str] = []

    def add(directory: str, ancestors: tuple[str, ...]) -> None:
        for name in list_dependency_names(workspace.root.read_table(f"{directory}/{manifest}")):
            dependency = directories.get(name)
            if dependency is not None and dependency not in (*ordered, *ancestors):
                add(dependency, (*ancestors, dependency))
                ordered.append(dependency)

    add(workspace.member, (workspace.member,))
    return tuple(ordered)


def get_package_name(manifest: Mapping[str, Any]) -> str:
    return normalize_package_name(
        str(manifest.get("name") or manifest.get("project", {}).get("name") or "")
    )


def list_dependency_names(manifest: Mapping[str, Any]) -> list[str]:
    """Return the names of the dependencies in a package.json or pyproject.toml."""
    node_names = [
        name
        for key in ("dependencies", "devDependencies", "optionalDependencies")
        for name in manifest.get(key) or {}
    ]
    python_names = [
        re.split(r"[^\w.-]", str(text).strip(), maxsplit=1)[0]
        for text in manifest.get("project", {}).get("dependencies") or ()
    ]
    return list(map(normalize_package_name, (*node_names, *python_names)))


def normalize_package_name(name: str) -> str:
    """Normalize a package name for comparison, as package managers do."""
    return name if name.startswith("@") else normalize_name(name)


def enter_member(workspace: Workspace | None) -> tuple[str, ...]:
    """Return the step that changes into the application's directory, if it is in a workspace."""
    return (f"cd {shlex.quote(workspace.member)}",) if workspace else ()


def adapt_to_workspace(detected: Detected, workspace: Workspace) -> Detected:
    """Adapt a compiled program's steps and lock file to a build from the workspace root."""
    # Without a file that lists members, the program merely depends on sibling directories.
    is_declared_workspace = bool(workspace.file)
    if workspace.kind == "rust" and not is_declared_workspace and detected.lock_command:
        raise PlanError("Cargo.toml", "has no lock file", next=detected.lock_command)
    lock = detected.lock_file  # A Go module that has only local dependencies has no lock file.
    if is_declared_workspace:
        lock = require_lock_file(workspace)
    elif lock:
        lock = posixpath.join(workspace.member, lock)
    return replace(
        detected,
        lock_file=lock,
        build=(*enter_member(workspace), *detected.build),
        install=(*enter_member(workspace), *detected.install),
        workspace=workspace,
        lock_command="",
    )


def explain_workspace(workspace: Workspace, lock: str | None) -> Finding:
    """Return the finding that explains why the plan belongs to an ancestor directory."""
    used_members = find_required_members(workspace) if workspace.kind in ("node", "python") else ()
    uses = f", uses {', '.join(used_members)}" if used_members else ""
    packages = f", installs dependencies from {workspace.path_to_root}/{lock}" if lock else ""
    message = (
        f"belongs to the workspace in {workspace.path_to_root}"
        if workspace.file
        else f"uses directories in {workspace.path_to_root}"
    )
    return Finding(
        what=f"{message}{uses}{packages}, so the plan is placed there",
        file=f"{workspace.path_to_root}/{workspace.file}" if workspace.file else "",
    )
