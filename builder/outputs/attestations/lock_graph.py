"""Find an application's runtime packages in lock files that record only a dependency graph.

The runtime packages are those that are reachable without following development dependencies. A
dependency that cannot be interpreted is followed, because listing too many packages is safer than
missing one. Packages are returned as `NAME@VERSION`.
"""

from __future__ import annotations

import json
import re
import tomllib
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from builder.outputs.attestations.core.lock_files import YARN_VERSION
from hart.config import commented_json

RUNTIME_SECTIONS: Final = ("dependencies", "optionalDependencies", "peerDependencies")
# Optional dependencies are omitted because Yarn does not record which platforms they are for.
YARN_RUNTIME_SECTIONS: Final = ("dependencies", "peerDependencies")
# Matches an indented dependency such as `lodash "^4.17.0"` or `lodash: "npm:^4.17.0"`.
YARN_DEPENDENCY: Final = re.compile(r'    "?(?P<name>@?[^"\s:]+)"?:? "?(?:npm:)?(?P<range>[^"]+)"?')
# Matches each package name in a key such as "@babel/core/semver".
BUN_PATH_SEGMENT: Final = re.compile(r"(?:@[^/]+/)?[^/]+")
# These two patterns classify Cargo targets, such as `cfg(windows)` or `cfg(not(windows))`.
NON_LINUX_TARGET: Final = re.compile(
    r"windows|macos|darwin|ios|android|wasi|wasm|emscripten|redox|hermit|bsd|solaris|uefi|fuchsia|haiku|msvc"
)
POSSIBLE_LINUX_TARGET: Final = re.compile(r"\bnot\b|\bunix\b|linux|\bany\b")


def find_reachable(
    start_nodes: Iterable[str], get_dependencies: Callable[[str], Iterable[str]]
) -> set[str]:
    """Return all nodes of a graph that are reachable from the starting nodes."""
    visited: set[str] = set()
    pending = list(start_nodes)
    while pending:
        if (node := pending.pop()) not in visited:
            visited.add(node)
            pending += get_dependencies(node)
    return visited


def find_pnpm_packages(text: str) -> set[str] | None:
    """Return the runtime packages in a lock file of pnpm 9 or later.

    Return None for older lock files, which mark development dependencies explicitly.
    """
    if "\nsnapshots:" not in text:
        return None
    roots: list[str] = []
    dependencies: defaultdict[str, list[str]] = defaultdict(list)
    # The YAML keys that enclose the current line, by depth. Two paths are relevant:
    #   importers > PROJECT > dependencies > NAME > version: VERSION
    #   snapshots > PACKAGE > dependencies > NAME: VERSION
    name_depth, version_depth = 3, 4
    key_path = [""] * (version_depth + 1)
    for line in text.splitlines():
        depth = (len(line) - len(line.lstrip())) // 2
        key, _, value = line.strip().removesuffix(":").partition(": ")
        key, value = key.strip("'"), value.strip("'")
        if not key or depth > version_depth:
            continue
        key_path[depth] = key
        table, package, section, name, _ = key_path
        if section not in RUNTIME_SECTIONS:
            continue
        if table == "importers" and depth == version_depth and key == "version":
            roots.append(get_pnpm_snapshot_key(name, value))
        elif table == "snapshots" and depth == name_depth:
            dependencies[package].append(get_pnpm_snapshot_key(name, value))
    reachable = find_reachable(roots, lambda node: dependencies[node])
    return {node.partition("(")[0] for node in reachable}  # Peer dependencies follow in brackets.


def get_pnpm_snapshot_key(name: str, version: str) -> str:
    """Return a package's key in the `snapshots` section.

    If the dependency is an alias, its version already starts with the real package name.
    """
    bare_version = version.partition("(")[0]
    return version if "@" in bare_version[1:] and "://" not in bare_version else f"{name}@{version}"


def find_bun_packages(text: str) -> set[str]:
    """Return the runtime packages in a bun.lock, whose keys are paths in node_modules."""
    data = commented_json.loads(text, thing="bun.lock")
    # Each value is a list that starts with "NAME@VERSION" and may include a metadata object.
    packages: Mapping[str, Sequence[Any]] = data["packages"]

    def resolve_keys(parent_key: str, names: Iterable[str]) -> Iterator[str]:
        """Yield the key of each package, searching from the innermost node_modules outwards."""
        segments = BUN_PATH_SEGMENT.findall(parent_key)
        for name in names:
            candidates = (
                "/".join([*segments[:length], name]) for length in range(len(segments), -1, -1)
            )
            if (key := next((key for key in candidates if key in packages), None)) is not None:
                yield key

    def iter_dependencies(key: str) -> Iterator[str]:
        metadata = next((item for item in packages[key] if isinstance(item, dict)), {})
        return resolve_keys(
            key, (name for kind in RUNTIME_SECTIONS for name in metadata.get(kind, ()))
        )

    roots = data["workspaces"].values()
    root_keys = [
        key
        for root in roots
        for kind in RUNTIME_SECTIONS
        for key in resolve_keys(root.get("name", ""), root.get(kind, ()))
    ]
    return {str(packages[key][0]) for key in find_reachable(root_keys, iter_dependencies)}


def find_yarn_packages(text: str, manifests: Collection[str]) -> set[str] | None:
    """Return the runtime packages in a yarn.lock of any Yarn version.

    `manifests` holds the contents of the application's package.json files. They are needed because
    the lock file does not mark development dependencies.
    """
    # Each block of the file is a node, identified by the first "NAME@RANGE" in its heading.
    packages_by_node: dict[str, str] = {}
    nodes_by_range: dict[str, str] = {}
    nodes_by_name: defaultdict[str, list[str]] = defaultdict(list)
    dependencies: dict[str, list[tuple[str, str]]] = {}
    for block in text.split("\n\n"):
        lines = [line for line in block.splitlines() if line and line[0] != "#"]
        version = YARN_VERSION.search(block)
        if not lines or "@" not in lines[0] or version is None:
            continue
        keys = [key.strip('" ').replace("@npm:", "@") for key in lines[0].rstrip(":").split(",")]
        node = keys[0]
        name = node[: node.index("@", 1)]  # A leading "@" belongs to the name.
        packages_by_node[node] = f"{name}@{version[1]}"
        nodes_by_name[name].append(node)
        nodes_by_range |= dict.fromkeys(keys, node)
        dependencies[node] = _parse_yarn_dependencies(lines[1:])

    def resolve_keys(requirements: Iterable[tuple[str, str]]) -> Iterator[str]:
        for name, version_range in requirements:
            exact = nodes_by_range.get(f"{name}@{version_range.removeprefix('npm:')}")
            # package.json may override the version, so all versions are followed if no range
            # matches.
            yield from [exact] if exact else nodes_by_name[name]

    parsed_manifests = [json.loads(manifest) for manifest in manifests]
    if not parsed_manifests:
        return None
    roots = [
        key
        for manifest in parsed_manifests
        for section in YARN_RUNTIME_SECTIONS
        for key in resolve_keys((manifest.get(section) or {}).items())
    ]
    reachable = find_reachable(roots, lambda node_key: resolve_keys(dependencies[node_key]))
    return {packages_by_node[key] for key in reachable}


def _parse_yarn_dependencies(lines: Iterable[str]) -> list[tuple[str, str]]:
    """Return the name and version range of each runtime dependency in a yarn.lock block."""
    dependencies: list[tuple[str, str]] = []
    section = ""
    for line in lines:
        if not line.startswith("    "):
            section = line.strip().rstrip(":")
        elif section in YARN_RUNTIME_SECTIONS and (match := YARN_DEPENDENCY.fullmatch(line)):
            dependencies.append((match["name"], match["range"]))
    return dependencies


def find_cargo_crates(
    text: str, app_manifests: Collection[str], read_manifest: Callable[[str, str], str]
) -> set[str]:
    """Return the crates that are compiled into a program.

    Crates that are used only during the build or on other platforms are excluded. `app_manifests`
    holds the contents of the application's manifests. `read_manifest` takes a crate's name and
    version and returns its manifest, or an empty string.
    """
    locked_crates = {
        f"{row['name']}@{row['version']}": row for row in tomllib.loads(text).get("package", [])
    }
    app_manifests_by_name = {
        table["package"]["name"]: table
        for table in map(tomllib.loads, app_manifests)
        if "package" in table
    }
    workspaces = [
        table["workspace"] for table in map(tomllib.loads, app_manifests) if "workspace" in table
    ]
    workspace_dependencies: Mapping[str, object] = (
        workspaces[0].get("dependencies", {}) if workspaces else {}
    )

    def load_manifest(key: str) -> Mapping[str, object]:
        row = locked_crates[key]
        if "source" in row:
            return tomllib.loads(read_manifest(row["name"], row["version"]))
        # A crate without a source belongs to the application.
        manifest: Mapping[str, object] = app_manifests_by_name.get(row["name"], {})
        return manifest

    def iter_dependencies(key: str) -> Iterator[str]:
        manifest = load_manifest(key)
        if is_macro(manifest):
            return
        # Cargo.lock does not mark build dependencies. Without a manifest, all of them are followed.
        runtime_names = list_runtime_crates(manifest, workspace_dependencies) if manifest else None
        for dependency in locked_crates[key].get("dependencies", ()):
            # The entry is "NAME", "NAME VERSION" or "NAME VERSION (SOURCE)".
            name, _, version = dependency.partition(" ")
            if runtime_names is None or name in runtime_names:
                version = version.partition(" ")[0]
                yield from (
                    crate_key
                    for crate_key, row in locked_crates.items()
                    if row["name"] == name and version in ("", row["version"])
                )

    reachable = find_reachable(
        (key for key, row in locked_crates.items() if "source" not in row), iter_dependencies
    )
    return {key for key in reachable if not is_macro(load_manifest(key))}


def is_macro(manifest: Mapping[str, Any]) -> bool:
    """Return whether a crate is a procedural macro, which runs only in the compiler."""
    library = manifest.get("lib", {})
    return bool(library.get("proc-macro") or library.get("proc_macro"))


def list_runtime_crates(
    manifest: Mapping[str, Any], workspace_dependencies: Mapping[str, Any]
) -> set[str]:
    """Return the names of a manifest's runtime dependencies on Linux."""
    target_tables = [
        target_table
        for system, target_table in manifest.get("target", {}).items()
        if not NON_LINUX_TARGET.search(system) or POSSIBLE_LINUX_TARGET.search(system)
    ]
    names = set[str]()
    for section in (manifest, *target_tables):
        for name, spec in section.get("dependencies", {}).items():
            if isinstance(spec, dict) and spec.get("workspace"):  # Inherited from the workspace.
                spec = workspace_dependencies.get(name, {})
            # A renamed dependency has the crate's real name under `package`.
            names.add(spec.get("package", name) if isinstance(spec, dict) else name)
    return names
