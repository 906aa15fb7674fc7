"""Turn the installed files into a signed artifact. This is the last step of every build.

The step adds the plan's hooks and templates, removes timestamp-based Python bytecode and checks for
files that embed build paths. It then writes the metadata files, including the signed FILES list and
MANIFEST, and packs and signs the archive.

The artifact is added to the artifact cache and the results directory atomically, and it never
replaces a different artifact with the same name.

Metafiles are the package's metadata files, such as IDENT and MANIFEST. The root is the directory
in which packages are installed. A package is relocatable if it works under any root.
"""

from __future__ import annotations

import filecmp
import os
import stat
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from types import MappingProxyType

from msgspec import Struct

from builder.build_state import Session
from builder.execution.builddir import remove
from builder.execution.cross_compilation.binaries import describe_foreign_binaries
from builder.execution.environment import release_to_epoch
from builder.execution.options import Options
from builder.execution.reporter import ADVICE_PREFIX, WARNING_PREFIX
from builder.outputs.archive import find_parts_offset, write_package
from builder.outputs.attestations import record
from builder.outputs.attestations.checksums import Checksums, compute_checksums
from builder.outputs.attestations.core.component import Component
from builder.outputs.bytecode import find_timestamped_bytecode
from builder.outputs.examined_files import FileScanner
from builder.outputs.metadata import build_metadata, with_manifest
from builder.outputs.root_paths import publish_root_paths
from builder.plan.data_links import link_data
from builder.plan.folder import Folder
from builder.runtimes.shared_libraries.check import check_can_run
from builder.runtimes.shared_libraries.intermediate import remove_intermediate
from builder.runtimes.shared_libraries.needed_c_library import (
    find_minimum_glibc,
    find_minimum_glibcxx,
    select_solved_versions,
)
from builder.runtimes.shared_libraries.programs import MACHINES
from builder.source.file_copy import copy_file
from builder.steps.build_paths import check_build_path
from builder.steps.conda_warnings import (
    iter_tool_warnings,
    list_server_warnings,
    may_need_directory,
)
from builder.steps.hook_shell import adapt_hooks
from builder.steps.secret_removal.private_files import remove_private_files
from builder.steps.secret_removal.redact_copies import redact_copies
from builder.steps.secret_removal.root_env_file import check_untracked_copy, list_stripped_files
from builder.steps.step_cache import StepCache
from builder.steps.template_aliases import resolve_template_aliases
from hart.archive.compressed_parts import CompressedParts
from hart.archive.members import DEFAULT as INSTALL_LIMITS
from hart.archive.members import service_of
from hart.archive.package_format import PackageFormat, format_of, locate_dependency, other_format
from hart.archive.workers import pool
from hart.artifact import checksum, sign_bytes
from hart.evidence.bundle import BLAKE2B
from hart.evidence.bundle import beside as get_attestations_path
from hart.evidence.envelope import Subject
from hart.file_list import files_list
from hart.ident import Ident
from hart.metafiles import METAFILES, Metadata, for_any_root, render
from hart.root import DEFAULT_ROOT
from hart.target import Target, host_target
from steadlib.errors import BuildError, ConflictError, LimitError
from steadlib.files import (
    choose_temporary_path,
    fsync_dir,
    make_dirs,
    translate_os_errors,
    walk,
    write_atomic,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class ExtraArtifact:
    """An additional artifact that contains the same package in another format."""

    format: PackageFormat
    result: Path
    blake2b: str
    size: int
    sha256: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class BuiltArtifact:
    """The artifact of a build.

    `path` is in the artifact cache, and `result` is its copy in the results directory.
    `extra_artifacts` holds the same package in the additional formats that were requested.
    """

    path: Path
    result: Path
    relocatable: bool
    sha256: str
    blake2b: str
    size: int
    extra_artifacts: tuple[ExtraArtifact, ...] = ()


class TreeSize(Struct, frozen=True, kw_only=True):
    """The size of a directory tree. `content_bytes` is in bytes and counts hard links once."""

    member_count: int
    content_bytes: int


def prepare_tree(session: Session, tree: Path, report: Callable[[str], None]) -> None:
    """Add the plan's files to the installed tree, and remove what must not be packaged."""
    check_size_limits(tree, make_accessible(tree), f"package {session.ident}")
    # A plan.sh build has already copied these files in a separate step.
    if not session.plan_location.is_shell:
        add_plan_files(session, tree, report)
    elif session.dependencies.aliases:  # Habitat's own packages also run on hosts without Bash.
        adapt_hooks(session, tree)
    for warning in list_server_warnings(session, tree):
        report(f"{ADVICE_PREFIX}{warning}")
    remove_secrets(session, tree)
    if session.plan.service is not None:
        link_data(tree, session.plan.service.data, session.root.service(session.plan.name))
    remove_build_leftovers(tree, report)
    if session.target != host_target() and (
        foreign_warning := describe_foreign_binaries(tree, session.target)
    ):
        report(f"{WARNING_PREFIX}{foreign_warning}")


def record_cached_output(session: Session, tree: Path) -> None:
    """Let builds with the same inputs reuse the output in the plan's cached directories."""
    if session.cache_dir is not None and not session.inputs.list_edits():
        StepCache(session.cache_dir, session.plan.build.cache).record_success(
            session.inputs.description,
            session.steps_text,
            str(session.ident.release),
            src=session.host_paths.src,
            package=tree,
        )


def assemble(session: Session, tree: Path, report: Callable[[str], None]) -> BuiltArtifact:
    """Add the templates and metadata to the installed tree and create the artifact."""
    prepare_tree(session, tree, report)
    check_can_run(session, tree, build_metadata(session, tree), report)
    record_cached_output(session, tree)
    return pack_tree(session, tree, report)


def pack_tree(
    session: Session,
    tree: Path,
    report: Callable[[str], None],
    *,
    has_relocations: bool = False,
    components: Sequence[Component] = (),
) -> BuiltArtifact:
    """Add the metadata to a finished tree, and create the artifact and its attestations.

    `components` lists software that the tree holds inside an archive.
    """
    rewrites_root = _publish_root_paths(session, tree)
    initial_metadata = replace(
        build_metadata(session, tree), has_relocations=has_relocations, rewrites_root=rewrites_root
    )
    # Write the configuration files before the scan, because they may contain the root's path.
    write_metafiles(
        tree,
        {name: data for name, data in render(initial_metadata).items() if name not in METAFILES},
    )
    resolve_template_aliases(tree, session.dependencies)
    tool_paths = [os.fsencode(tool.path) for tool in session.dependencies.conda_tools]
    paths = [*tool_paths, *list_build_paths(session)]
    scanner = FileScanner(tree, session.ident, paths, MACHINES[session.target])
    # `finalize_metadata` sets these two while the tree is being packed.
    relocatable = False
    contents = None

    def finalize_metadata() -> None:
        """Write the final metadata. This runs while the last blocks are being compressed."""
        nonlocal relocatable, contents
        scan = scanner.finish(
            skip=METAFILES, service=service_of(session.ident, str(session.root.path))
        )
        _check_build_paths(session, tree, scan.files_by_build_path)
        for warning in iter_tool_warnings(session, tree, scan.files_by_build_path):
            report(f"{ADVICE_PREFIX}{warning}")
        relocatable = (
            has_relocations
            or rewrites_root
            or is_relocatable(session.root.path, scan.files_by_build_path, report)
        )
        dependencies = session.dependencies.run_closure
        manifests = (package.metadata.manifest for package in dependencies)
        package_dirs = [tree, *(package.path for package in dependencies)]
        versions = (
            select_solved_versions(scan.libc_versions) if has_relocations else scan.libc_versions
        )
        full_metadata = with_manifest(
            session,
            initial_metadata,
            c_library=find_minimum_glibc(versions, manifests),
            cxx_library=find_minimum_glibcxx(versions, package_dirs),
        )
        final = for_any_root(full_metadata) if relocatable else full_metadata
        write_final_metafiles(session, tree, final, scanner)
        contents = record.take_inventory(session, tree, components)

    # Remove the tree in the background, because that takes as long as signing and hashing the
    # package.
    with pool(1) as executor:
        path, checksums = write_artifacts(
            session,
            tree,
            scanner,
            finalize_metadata,
            report,
            on_tree_read=partial(executor.submit, remove, tree),
        )
    assert contents is not None
    artifact = copy_to_results(
        path,
        session.ident,
        session.target,
        session.options,
        relocatable=relocatable,
        known_checksums=checksums,
    )
    write_atomic(
        get_attestations_path(path),
        record.build_attestations(session, contents, list_subjects(artifact)),
    )
    link_into_results(get_attestations_path(path), session.options.results)
    return artifact


def _check_build_paths(session: Session, tree: Path, mentions: Sequence[Sequence[str]]) -> None:
    """`mentions` lists the files that name each tool first, and the staging directory last."""
    for tool, names in zip(session.dependencies.conda_tools, mentions, strict=False):
        check_build_path(tree, tool.path, names, session.reporter)
    check_build_path(tree, session.host_paths.destdir, mentions[-1], session.reporter)


def _publish_root_paths(session: Session, tree: Path) -> bool:
    """Let a deployment's hosts install a plan.sh's package, although they have another root."""
    root = session.root
    if not (session.plan_location.is_shell and session.options.is_for_other_root):
        return False
    return root.path != DEFAULT_ROOT and publish_root_paths(
        tree, session.ident, root, lambda path: not may_need_directory(path, root.path)
    )


def write_final_metafiles(
    session: Session, tree: Path, final: Metadata, scanner: FileScanner
) -> None:
    """Write all metafiles. MANIFEST is written after the signed FILES list has been computed."""
    files = render(final)
    write_metafiles(
        tree, {name: data for name, data in files.items() if name in METAFILES - {"MANIFEST"}}
    )
    file_list = files_list(tree, final.prefix, scanner.digests)
    write_metafiles(
        tree, {"FILES": sign_bytes(file_list, session.signing_key), "MANIFEST": files["MANIFEST"]}
    )


def write_artifacts(
    session: Session,
    tree: Path,
    scanner: FileScanner,
    finalize_metadata: Callable[[], None],
    report: Callable[[str], None],
    *,
    on_tree_read: Callable[[], object],
) -> tuple[Path, dict[Path, tuple[str, str]]]:
    """Pack and sign the tree in each format and add the artifacts to the cache.

    Return the path of the first format's artifact, and a mapping from each artifact's path to its
    SHA-256 and BLAKE2b checksums.

    `on_tree_read` is called once the tree has been read for the last time. It is not called if the
    cache already has this release, because the tree may then help to explain a difference.
    """
    ident = session.ident
    target = session.target
    formats = session.options.formats
    path = session.root.artifacts / ident.archive_name(target)
    cache_paths = {
        format_: path if format_ is formats[0] else other_format(path, format_)
        for format_ in formats
    }
    signed_paths = {
        format_: session.directory.path / f"{format_}-{path.name}" for format_ in formats
    }
    # Images and Habitat's format reuse data that was already compressed for the previous release.
    cached_format = PackageFormat.STEAD if session.image else PackageFormat.HABITAT
    compression_cache = CompressedParts(
        session.root.path / "cache" / "builds" / f"{ident.origin}-{ident.name}-{target}.parts"
    )
    checksums: dict[Path, tuple[str, str]] = {}
    try:
        # Stead's own format is packed first. The first pass also scans the files as it reads them.
        packing_order = sorted(formats, key=lambda candidate: candidate is not PackageFormat.STEAD)
        for index, format_ in enumerate(packing_order):
            is_first = index == 0
            is_last = index == len(formats) - 1
            is_last_read = is_last and not any(map(Path.exists, cache_paths.values()))
            with Checksums() as sums:
                mode_warning = write_package(
                    tree,
                    ident,
                    signed_paths[format_],
                    session.signing_key,
                    format_,
                    mtime=release_to_epoch(str(ident.release)),
                    level=session.options.compression,
                    root=str(session.root.path),
                    examine=scanner.examine,
                    examine_part=scanner.examine_part,
                    write_metafiles=finalize_metadata if is_first else lambda: None,
                    previous_parts=compression_cache if format_ is cached_format else None,
                    packed=on_tree_read if is_last_read else lambda: None,
                    on_chunk=sums.add,
                )
            checksums[cache_paths[format_]] = sums.result()
            if mode_warning and is_first:
                report(f"{ADVICE_PREFIX}{mode_warning}")
        for format_ in formats:
            # This fails if the release already exists with different content.
            add_to_cache(signed_paths[format_], cache_paths[format_])
        report(f"artifact {path}")
    finally:  # Remove the temporary files to free space in case the disk is full.
        for file in signed_paths.values():
            file.unlink(missing_ok=True)
    # Record this release's compressed data for the next build.
    if (artifact := cache_paths.get(cached_format)) is not None:
        compression_cache.keep(artifact, find_parts_offset(artifact))
    return path, checksums


def list_subjects(artifact: BuiltArtifact) -> tuple[Subject, ...]:
    """Return an attestation subject for each format of the package."""
    first = Subject(
        name=artifact.path.name, digests={"sha256": artifact.sha256, BLAKE2B: artifact.blake2b}
    )
    others = [
        Subject(
            name=f"{other.format}/{other.result.name}",
            digests={"sha256": other.sha256, BLAKE2B: other.blake2b},
        )
        for other in artifact.extra_artifacts
    ]
    return (first, *others)


def copy_to_results(
    path: Path,
    ident: Ident,
    target: Target,
    options: Options,
    *,
    relocatable: bool,
    known_checksums: Mapping[Path, tuple[str, str]] = MappingProxyType({}),
) -> BuiltArtifact:
    """Copy every format of an artifact to the results directory and write last_build.env.

    `known_checksums` maps paths to checksums that have already been computed.
    """
    results = options.results
    others: list[ExtraArtifact] = []
    for format_ in options.formats[1:]:
        other = other_format(path, format_)
        copy = link_into_results(other, results / format_)
        other_sha256, other_blake2b = known_checksums.get(other) or compute_checksums(other)
        others.append(
            ExtraArtifact(
                format=format_,
                result=copy,
                blake2b=other_blake2b,
                size=other.stat().st_size,
                sha256=other_sha256,
            )
        )
    link_dependencies(path, target, options)
    result = link_into_results(path, results)
    # Include the attestations of an earlier build that produced the same artifact.
    if get_attestations_path(path).is_file():
        link_into_results(get_attestations_path(path), results)
    sha256, blake2b = known_checksums.get(path) or compute_checksums(path)
    artifact = BuiltArtifact(
        path=path,
        result=result,
        relocatable=relocatable,
        sha256=sha256,
        blake2b=blake2b,
        size=path.stat().st_size,
        extra_artifacts=tuple(others),
    )
    write_atomic(
        results / "last_build.env", render_last_build_env(ident, target, artifact).encode()
    )
    return artifact


def remove_secrets(session: Session, tree: Path) -> None:
    """Remove secrets that a step copied into the package as part of a directory.

    The plan's configuration templates are kept, even if their names suggest secrets. The exception
    is a plan stored directly in the application's directory. Its `config` directory then also
    belongs to the application and may contain private keys.
    """
    location = session.plan_location
    plan = session.plan
    folder = session.plan_files
    templates = [
        *(f"config/{name}" for name in folder.config),
        *(f"config_install/{name}" for name in folder.config_install),
    ]
    kept_templates = (
        () if plan.folders and location.directory == location.application else templates
    )
    build_outputs = session.options.output_dirs
    kept_files = {tree / name for name in kept_templates}
    note, warning = remove_private_files(
        tree,
        location.application,
        plan.folders,
        session.plan_text,
        excluded_dirs=build_outputs,
        kept_files=kept_files,
    )
    if note:
        session.reporter.note(note)
    redaction = redact_copies(
        tree,
        location.application,
        plan.folders,
        session.steps_text,
        excluded_dirs=build_outputs,
        kept_files=kept_files,
        stripped=list_stripped_files(session, tree),
    )
    check_untracked_copy(session, tree)
    if warning:
        session.reporter.warning(warning)
    if omissions := redaction.format_warning(plan.folders):
        from builder.steps.secret_removal import needed_secrets  # This import is slow.

        if not needed_secrets.report_needed_secrets(session, redaction):
            session.reporter.advise(omissions)


def add_plan_files(session: Session, tree: Path, report: Callable[[str], None]) -> None:
    """Copy the hooks and configuration templates from the plan directory into the tree."""
    for name in METAFILES:
        if (tree / name).exists():
            raise BuildError(
                f"package {session.ident}",
                f"the steps wrote a file named {name}, which is reserved for a metafile",
            )
    write_templates(tree, session.plan_files)
    if session.plan_files.hooks:
        report(f"hooks: {', '.join(sorted(session.plan_files.hooks))}")


def write_templates(tree: Path, folder: Folder) -> None:
    for kind, files in (
        ("hooks", folder.hooks),
        ("config", folder.config),
        ("config_install", folder.config_install),
    ):
        write_files(tree, {f"{kind}/{name}": data for name, data in files.items()})
    if folder.checks is not None:
        write_files(tree, {"checks.toml": folder.checks.encode()})


def check_size_limits(tree: Path, size: TreeSize, subject: str) -> None:
    """Raise LimitError if the package would be too large to install.

    This early check avoids the slow packing step, which enforces the limits exactly.
    """
    if size.member_count > INSTALL_LIMITS.members:
        cause = (
            f"has more than {INSTALL_LIMITS.members} files and directories, "
            "the limit for installation"
        )
        raise LimitError(
            subject,
            cause,
            next=(
                "put small files into archives, or build several packages: "
                f"du --inodes -S {tree} | sort -n"
            ),
            reason="too_many_files",
        )
    if size.content_bytes > INSTALL_LIMITS.output:
        cause = (
            f"has {size.content_bytes} bytes, more than the limit of {INSTALL_LIMITS.output} "
            "for installation"
        )
        raise LimitError(
            subject,
            cause,
            next=f"remove files that are not needed at run time: du -ah {tree} | sort -h",
            reason="too_large",
        )


def make_accessible(tree: Path) -> TreeSize:
    """Make all files readable and all directories writable, and return the tree's size.

    The final file modes are set later, when the tree is packed.
    """
    members = size_bytes = 0
    seen: set[tuple[int, int]] = set()
    with translate_os_errors(tree):
        tree.chmod(0o755)
        for _, entry in walk(tree):
            status = entry.stat(follow_symlinks=False)
            is_directory = stat.S_ISDIR(status.st_mode)
            required_bits = 0o700 if is_directory else 0o400
            # This is never true for a symlink, whose mode is always 0777.
            if status.st_mode & required_bits != required_bits:
                os.chmod(entry.path, stat.S_IMODE(status.st_mode) | required_bits)  # noqa: PTH101
            members += 1
            if not is_directory and (key := (status.st_dev, status.st_ino)) not in seen:
                size_bytes += status.st_size
                if status.st_nlink > 1:
                    seen.add(key)
    return TreeSize(member_count=members, content_bytes=size_bytes)


def write_files(tree: Path, files: Mapping[str, bytes]) -> None:
    """Write files from the plan directory into the tree, replacing existing files.

    Symlinks to directories are never followed.
    """
    for name, data in files.items():
        path = tree / name
        with translate_os_errors(path):
            # Check the parents from the top down, skipping the tree itself.
            for parent in reversed(path.relative_to(tree).parents[:-1]):
                directory = tree / parent
                if directory.is_symlink() or (directory.exists() and not directory.is_dir()):
                    raise BuildError(
                        f"{parent} in the package",
                        f"is a link or a file, but must be a directory for the plan's {name}",
                    )
            if path.is_dir() and not path.is_symlink():
                raise BuildError(
                    f"{name} in the package", "is a directory, but the plan has a file of this name"
                )
            make_dirs(path.parent, mode=0o755)
            path.unlink(missing_ok=True)
            path.write_bytes(data)
            path.chmod(0o644)


def write_metafiles(tree: Path, files: Mapping[str, bytes]) -> None:
    """Write metadata files, replacing any existing files or symlinks."""
    for name, data in files.items():
        path = tree / name
        with translate_os_errors(path):
            if path.is_symlink() or path.is_file():
                path.unlink()
            path.write_bytes(data)
            path.chmod(0o644)


def remove_build_leftovers(tree: Path, report: Callable[[str], None]) -> None:
    """Remove timestamp-based bytecode, emptied __pycache__ directories and compiler leftovers."""
    removed = 0
    with translate_os_errors(tree):
        entries = [entry for _, entry in walk(tree)]
        for path, _ in find_timestamped_bytecode(entries):
            path.unlink()
            removed += 1
            if path.parent.name == "__pycache__" and not any(path.parent.iterdir()):
                path.parent.rmdir()
    if removed:
        report(f"removed {removed} timestamp-based bytecode files")
    if cleared := remove_intermediate(tree, entries):
        report(f"removed the object files and makefiles in {', '.join(cleared)}")


def list_build_paths(session: Session) -> list[bytes]:
    """Return the paths that tie a file to this root, followed by the staging directory."""
    root = session.root.path
    roots = {str(root).rstrip("/"), str(root.resolve()).rstrip("/")}
    root_paths = [
        os.fsencode(f"{root}/{kind}/") for root in sorted(roots) for kind in ("pkgs", "svc")
    ]
    # Sandboxed steps never see the staging directory's host path.
    return [*root_paths, os.fsencode(session.host_paths.destdir)]


def is_relocatable(
    root: Path, matches: Sequence[Sequence[str]], report: Callable[[str], None]
) -> bool:
    """Report and return whether the package is free of references to the root's path.

    `matches` lists, for each path from `list_build_paths`, the files that contain it.
    """
    *root_matches, staging_matches = matches
    if staging_matches:
        report(
            f"{ADVICE_PREFIX}these files contain the path of the temporary build directory: "
            f"{', '.join(staging_matches)}"
        )
    referencing_files = sorted({file for hits in root_matches for file in hits})
    if referencing_files:
        listing = ", ".join(referencing_files[:5])
        if len(referencing_files) > 5:
            listing += " …"
        report(f"not relocatable: the path {root} appears in {listing}")
        return False
    report("relocatable: no file contains the root's path")
    return True


def add_to_cache(signed: Path, cache_path: Path) -> Path:
    """Hard-link the artifact into the cache.

    Raise ConflictError if the cache already has this release with different content.
    """
    make_dirs(cache_path.parent)
    with translate_os_errors(cache_path):
        try:
            os.link(signed, cache_path)
        except FileExistsError:
            if checksum(cache_path) != checksum(signed):
                existing_format = format_of(cache_path)
                if existing_format is format_of(signed):
                    difference = "with different content"
                else:
                    difference = f"with --format {existing_format}"
                raise ConflictError(
                    cache_path.name,
                    f"already exists {difference}, and releases are immutable",
                    next="rebuild with another --release, or omit that option",
                    before=checksum(cache_path),
                    now=checksum(signed),
                ) from None
        fsync_dir(cache_path.parent)
    return cache_path


def link_dependencies(artifact: Path, target: Target, options: Options) -> None:
    """Add the cached dependencies of the same origin, which a depot may lack, to the results."""
    from hart.package import read_artifact  # This keeps the build worker's start short.

    metadata = read_artifact(artifact).metadata
    for ident in metadata.tdeps:
        if ident.origin != metadata.ident.origin:
            continue
        archive = options.root.artifacts / ident.archive_name(target)
        directory = locate_dependency(options.results, archive.name).parent
        other_formats = (other_format(archive, format_) for format_ in PackageFormat)
        for file in (archive, get_attestations_path(archive), *other_formats):
            destination = directory / file.relative_to(archive.parent)
            if file.is_file() and not (destination.is_file() and filecmp.cmp(file, destination)):
                link_into_results(file, destination.parent)


def link_into_results(artifact: Path, results: Path) -> Path:
    """Hard-link or copy an artifact into the results directory and return its path.

    Another build may deliver the same artifact concurrently.
    """
    make_dirs(results)
    destination = results / artifact.name
    temporary = choose_temporary_path(destination)
    with translate_os_errors(destination):
        try:
            try:
                os.link(artifact, temporary)
            except OSError:  # The artifact is on another file system or belongs to another user.
                copy_file(artifact, temporary)
            temporary.replace(destination)
        finally:
            # A partial copy could keep the disk full. rename() also leaves the temporary name in
            # place if both names refer to the same file.
            temporary.unlink(missing_ok=True)
        fsync_dir(results)
    return destination


def render_last_build_env(ident: Ident, target: Target, artifact: BuiltArtifact) -> str:
    """Return the contents of results/last_build.env in Habitat's format."""
    variables = {
        "pkg_origin": ident.origin,
        "pkg_name": ident.name,
        "pkg_version": ident.version,
        "pkg_release": ident.release,
        "pkg_target": target,
        "pkg_ident": ident,
        "pkg_artifact": artifact.path.name,
        "pkg_sha256sum": artifact.sha256,
        "pkg_blake2bsum": artifact.blake2b,
    }
    return "".join(f"{name}={value}\n" for name, value in variables.items())
