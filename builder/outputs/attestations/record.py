"""Write the attestations that record what a build used and what its package contains.

Attestations are signed documents: the software bill of materials (SBOM), the provenance and any
test results. The package's tree is examined before it is removed. The documents are signed later,
once the package's digests are known. A failed build produces no attestations.
"""

from __future__ import annotations

import hashlib
import json
import os
import tomllib
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from builder.build_state import Session
from builder.execution.host_tools.owners import read_os_release
from builder.outputs.attestations import host_files, lock_graph
from builder.outputs.attestations.conda_contents import list_conda_components
from builder.outputs.attestations.core import lock_files, provenance, sbom, sources
from builder.outputs.attestations.core.component import (
    Component,
    merge_components,
    package_url,
)
from builder.outputs.attestations.core.contents import detect_components
from builder.outputs.attestations.core.provenance import BuildFacts, Resource
from builder.outputs.attestations.core.sbom import PackageInfo
from builder.plan.lock_kinds import kind_of
from builder.plan.source import Pin
from builder.source.cache import sha256_of
from hart.evidence.bundle import BLAKE2B
from hart.evidence.envelope import Kind, Subject, sign
from hart.file_list import parse_checksums
from hart.installed.tree import InstalledPackage
from steadlib.files import read_text, translate_os_errors
from steadlib.git import run_git_command
from steadlib.limits import LOCK_FILE_MAX, METAFILE_MAX

LICENSE_PREFIX = "* __License__: "
# This placeholder is part of the MANIFEST format. Do not reword it.
NO_LICENSE = "No license provided"
FROM_HOST = "build dependency from the host"
# The number of lines at the start of a MANIFEST that are searched for the license.
MANIFEST_HEADER_LINES = 20
# Installed packages of these types always leave metadata in the built package, so all of them are
# detected.
DETECTABLE_TYPES: Final = ("pkg:pypi/", "pkg:gem/", "pkg:composer/")


class TreeInventory(Struct, frozen=True, kw_only=True):
    """The information that is collected before a package's tree is removed.

    `file_list_subject` holds the digest of FILES, the signed file list that remains available after
    installation.
    """

    file_list_subject: Subject
    components: tuple[Component, ...]


def take_inventory(session: Session, tree: Path, known: Iterable[Component] = ()) -> TreeInventory:
    """Collect the components and the FILES digest from the finished tree of a package."""
    with translate_os_errors(tree):
        file_list = (tree / "FILES").read_bytes()
    files = parse_checksums(file_list, str(session.ident))
    detected = [
        *detect_components(tree, files, list_java_repositories(session)),
        *host_files.find_copied_components(tree, files, session.inputs.add_host_file),
    ]
    digests = {"sha256": hashlib.sha256(file_list).hexdigest()}
    return TreeInventory(
        file_list_subject=Subject(name="FILES", digests=digests),
        components=tuple(
            merge_components(
                [
                    *(
                        sources.build_component(pin, filename)
                        for pin, filename in list_used_pins(session)
                    ),
                    *list_locked_components(session, detected),
                    *detected,
                    *known,
                    *iter_host_components(session),
                    *iter_conda_components(session, tree),
                ]
            )
        ),
    )


def list_locked_components(
    session: Session, detected: Collection[Component]
) -> Iterable[Component]:
    """Return the components that the plan's lock files list."""
    if not session.plan.locks:
        return ()
    return iter_locked_components(session, detected)


def list_java_repositories(session: Session) -> list[Path]:
    """Return the directories in which Maven and Gradle stored this build's libraries."""
    paths = session.host_paths
    caches = (
        [session.cache_dir / "maven", session.cache_dir / "gradle"] if session.cache_dir else []
    )
    return [
        paths.sources / "maven",
        *caches,
        paths.home / ".m2" / "repository",
        paths.home / ".gradle",
    ]


def iter_host_components(session: Session) -> Iterator[Component]:
    """Yield the host packages that were used to satisfy build dependencies."""
    os_release = read_os_release()
    for tool in session.dependencies.host_tools:
        if tool.owner is None:
            yield Component(
                name=tool.name, version=tool.version, detected_by=(FROM_HOST,), development=True
            )
        else:
            yield host_files.build_host_component(
                tool.owner, os_release, detected_by=FROM_HOST, development=True
            )


def iter_conda_components(session: Session, tree: Path) -> Iterator[Component]:
    """Yield the conda-forge packages in a tree and in its dependencies."""
    runtime_dirs = [tree, *(package.path for package in session.dependencies.run_closure)]
    build_dirs = [package.path for package in session.dependencies.build_closure]
    for directory in (*runtime_dirs, *build_dirs):
        yield from list_conda_components(directory, development=directory not in runtime_dirs)


def list_used_pins(session: Session) -> list[tuple[Pin, str | None]]:
    """Return the pin (location and checksum) that was used and the file name for each source."""

    @cache
    def compute_fetched_checksums() -> frozenset[str]:
        return frozenset(
            sha256_of(path)
            for path in session.host_paths.sources.iterdir()
            if path.is_file() and not path.is_symlink()
        )

    return [
        (sources.find_used_pin(source, compute_fetched_checksums), source.filename)
        for source in session.plan.sources
    ]


def build_attestations(
    session: Session, inventory: TreeInventory, artifacts: tuple[Subject, ...]
) -> bytes:
    """Return the signed attestations of a build, one per line."""
    subjects = (*artifacts, inventory.file_list_subject)
    plan = session.plan
    resolved = session.dependencies
    package = PackageInfo(
        ident=session.ident,
        licenses=plan.license,
        dependencies=tuple(dependency.ident for dependency in resolved.run),
        description=plan.description.strip(),
        upstream_url=plan.upstream_url,
    )
    sbom_document = sbom.build_sbom(
        package,
        session.target,
        [describe_dependency(dependency) for dependency in resolved.run_closure],
        inventory.components,
    )
    signed = [
        sign(Kind.SBOM, subjects, sbom_document, session.signing_key),
        sign(
            Kind.PROVENANCE,
            subjects,
            provenance.build_predicate(collect_build_facts(session)),
            session.signing_key,
        ),
    ]
    if plan.steps.check.strip():
        # The plan's check step has passed, because the build would have failed otherwise.
        result = provenance.build_test_result(
            passed=["check"], failed=[], configuration=[describe_plan(session)]
        )
        signed.append(sign(Kind.TESTS, subjects, result, session.signing_key))
    return b"".join(signed)


def describe_dependency(package: InstalledPackage) -> PackageInfo:
    """Return an installed dependency's SBOM metadata, with the license from its MANIFEST."""
    with translate_os_errors(package.path):
        manifest = package.path / "MANIFEST"
        text = (
            manifest.read_bytes()[:METAFILE_MAX].decode("utf-8", "replace")
            if manifest.is_file()
            else ""
        )
    header = text.splitlines()[:MANIFEST_HEADER_LINES]
    license_line = next((line for line in header if line.startswith(LICENSE_PREFIX)), "")
    licenses = license_line.removeprefix(LICENSE_PREFIX).strip()
    return PackageInfo(
        ident=package.ident,
        licenses=() if licenses == NO_LICENSE else tuple(licenses.split()),
        dependencies=package.metadata.deps,
    )


def collect_build_facts(session: Session) -> BuildFacts:
    """Collect the details of a build for its provenance."""
    options = session.options
    parameters: dict[str, object] = {
        "formats": [str(package_format) for package_format in options.formats]
    }
    if options.compression is not None:
        parameters["compression"] = options.compression
    inputs = tuple(iter_build_inputs(session))
    host_tool_versions = {
        str(tool.declared_ident): tool.identity for tool in session.dependencies.host_tools
    }
    return BuildFacts(
        ident=session.ident,
        target=session.target,
        plan=os.path.relpath(session.plan_location.file, session.plan_location.application),
        parameters=parameters,
        inputs=inputs,
        isolation=session.isolation,
        tools=dict(session.inputs.description.tools) | host_tool_versions,
    )


def describe_plan(session: Session) -> Resource:
    data = session.plan_text.encode("utf-8", "surrogateescape")
    return Resource(
        name=session.plan_location.file.name, digests={"sha256": hashlib.sha256(data).hexdigest()}
    )


def iter_build_inputs(session: Session) -> Iterator[Resource]:
    """Yield the inputs of a build: the plan, its files, its sources and its dependencies."""
    yield describe_plan(session)
    plan_files = session.plan_files
    for kind, files in (
        ("hooks", plan_files.hooks),
        ("config", plan_files.config),
        ("config_install", plan_files.config_install),
    ):
        for name, data in sorted(files.items()):
            yield Resource(
                name=f"{kind}/{name}", digests={"sha256": hashlib.sha256(data).hexdigest()}
            )
    yield from (sources.build_resource(pin, filename) for pin, filename in list_used_pins(session))
    if session.image and session.plan.image:
        algorithm, _, digest = session.image.digest.partition(":")
        reference = session.plan.image.reference
        uri = f"docker://{reference}" if reference else ""
        yield Resource(name="image", uri=uri, digests={algorithm: digest})
    if session.plan.folders:  # The plan has local directories among its sources.
        yield describe_application(session)
    else:
        yield describe_files(session, "files", {})
    dependencies = {dependency.ident: dependency for dependency in list_all_dependencies(session)}
    for ident, package in dependencies.items():
        with translate_os_errors(package.path):
            file_list = package.path / "FILES"
            digests = (
                {"sha256": hashlib.sha256(file_list.read_bytes()).hexdigest()}
                if file_list.is_file()
                else {}
            )
        yield Resource(
            name=str(ident),
            uri=package_url("generic", str(ident.family), str(ident.version)),
            digests=digests,
            annotations={"digestOf": "FILES"} if digests else {},
        )


def describe_application(session: Session) -> Resource:
    """Return the provenance resource for the application's own files.

    The resource names the commit that was checked out, but its digest covers the files as they were
    when the build started.
    """
    app_dir = session.plan_location.application
    commit = query_git(app_dir, "rev-parse", "--verify", "HEAD")
    url = query_git(app_dir, "config", "--get", "remote.origin.url")
    notes = {"commit": commit, "repository": sources.strip_url_secrets(url)}
    return describe_files(session, "application", notes)


def describe_files(session: Session, name: str, notes: dict[str, str]) -> Resource:
    """Return a resource for the local files that the build's cache key covers."""
    description = session.inputs.description
    annotations: dict[str, object] = {key: value for key, value in notes.items() if value}
    if description.unknown:
        annotations["incomplete"] = True
    return Resource(
        name=name, digests={BLAKE2B: description.attested_digest}, annotations=annotations
    )


def query_git(directory: Path, *args: str) -> str:
    """Run Git in a directory and return its output, or an empty string if it fails."""
    result = run_git_command(directory, *args)
    return result.text.strip() if result.ok else ""


def list_all_dependencies(session: Session) -> tuple[InstalledPackage, ...]:
    resolved = session.dependencies
    return (*resolved.build, *resolved.run, *resolved.build_closure, *resolved.run_closure)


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
