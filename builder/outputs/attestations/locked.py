"""List the packages in a plan's lock files, and mark those that the build does not ship."""

from __future__ import annotations

import json
import tomllib
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from builder.build_state import Session
from builder.outputs.attestations import lock_graph
from builder.outputs.attestations.core import lock_files
from builder.outputs.attestations.core.component import Component
from builder.plan.lock_kinds import kind_of
from steadlib.files import read_text, translate_os_errors
from steadlib.limits import LOCK_FILE_MAX

# Installed packages of these types always leave metadata in the built package, so all of them are
# detected.
DETECTABLE_TYPES: Final = ("pkg:pypi/", "pkg:gem/", "pkg:composer/")


def iter_locked_components(
    session: Session, detected: Collection[Component]
) -> Iterator[Component]:
    """Yield a component for each package in the plan's lock files.

    For Python, the list of fetched packages is read instead, because the lock file contains all
    alternatives. `detected` holds the components that were detected in the built package.
    """
    installed = {item.purl for item in detected}
    # Absence proves something only if the package contains others of the same type.
    detectable_types = tuple(
        kind for kind in DETECTABLE_TYPES if any(purl.startswith(kind) for purl in installed)
    )
    for lock in session.plan.locks:
        kind = kind_of(lock.path)
        kind_name = kind.name if kind else ""
        fetched_list = session.host_paths.sources / f"{kind_name}.txt"
        lock_file = session.plan_location.application / lock.path
        text = read_text(fetched_list if fetched_list.is_file() else lock_file, limit=LOCK_FILE_MAX)
        vendor_dir = session.host_paths.sources / "cargo" / "vendor"
        runtime_packages = find_runtime_packages(kind_name, text, lock_file.parent, vendor_dir)
        for component in lock_files.parse_lock_file(lock.path, text):
            is_detectable = component.purl.startswith(detectable_types)
            is_absent = is_detectable and component.purl not in installed
            is_unused = (
                runtime_packages is not None
                and f"{component.name}@{component.version}" not in runtime_packages
            )
            # The `development` flag marks a component as excluded from the built package.
            classified = replace(
                component, development=component.development or is_absent or is_unused
            )
            if kind_name == "cargo":
                manifest = read_crate_manifest(vendor_dir, component.name, component.version)
                classified = lock_files.with_license(classified, manifest)
            yield classified


def find_runtime_packages(
    kind: str, text: str, directory: Path, vendor_dir: Path
) -> set[str] | None:
    """Return the runtime packages according to a lock file's dependency graph.

    Return None if this kind of lock file needs no graph analysis, or if it cannot be parsed.
    """
    readers: Mapping[str, Callable[[], set[str] | None]] = {
        "pnpm": lambda: lock_graph.find_pnpm_packages(text),
        "bun": lambda: lock_graph.find_bun_packages(text),
        "yarn": lambda: lock_graph.find_yarn_packages(
            text, read_manifests(directory, "package.json", parse_npm_members)
        ),
        "cargo": lambda: lock_graph.find_cargo_crates(
            text,
            read_manifests(directory, "Cargo.toml", parse_cargo_members),
            lambda name, version: read_crate_manifest(vendor_dir, name, version),
        ),
    }
    # The build has accepted the lock file, so an error here only means that its layout is unusual.
    with suppress(ValueError, KeyError, TypeError, AttributeError, IndexError):
        return readers[kind]() if kind in readers else None
    return None


def read_crate_manifest(vendor_dir: Path, name: str, version: str) -> str:
    """Return the text of a vendored crate's Cargo.toml, or an empty string."""
    path = vendor_dir / f"{name}-{version}" / "Cargo.toml"
    return path.read_text("utf-8", "replace") if path.is_file() else ""


def read_manifests(
    directory: Path, name: str, parse_members: Callable[[str], Iterable[str]]
) -> list[str]:
    """Return the manifest texts of an application and its workspace members."""
    root_manifest = directory / name
    if not root_manifest.is_file():
        return []
    with translate_os_errors(directory):
        text = read_text(root_manifest, limit=LOCK_FILE_MAX)
        paths = {
            path
            for pattern in parse_members(text)
            if pattern.strip("./")
            for path in directory.glob(f"{pattern.strip('./')}/{name}")
        }
        return [
            text,
            *(read_text(path, limit=LOCK_FILE_MAX) for path in sorted(paths) if path.is_file()),
        ]


def parse_npm_members(text: str) -> Iterable[str]:
    """Return the glob patterns for workspace members in a package.json."""
    workspaces: Any = json.loads(text).get("workspaces") or []
    return list(workspaces.get("packages", []) if isinstance(workspaces, dict) else workspaces)


def parse_cargo_members(text: str) -> Iterable[str]:
    """Return the glob patterns for workspace members in a Cargo.toml."""
    return list(tomllib.loads(text).get("workspace", {}).get("members", []))
